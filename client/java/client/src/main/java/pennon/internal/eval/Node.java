package pennon.internal.eval;

import pennon.internal.usage.Counter;

/** A state in one snapshot, with what follows from the states that it uses. */
public final class Node {
  /** With more visits than this, an evaluation remembers the states that it has decided. */
  private static final long VISITS_MAX = 64;

  final State state;
  final Flag flag;

  /** Only {@link Graph} writes these, before the snapshot is published. */
  long configVersion;

  /** Changes whenever this state or one that it uses does. */
  long fingerprint;

  /** The longest chain of dependencies; -1 for a cycle or a chain that is too long. */
  int depth = -1;

  long visits = 1;

  /** The unreadable state that blocks this one, or null. */
  State blockedBy;

  /** The result for every subject, or null. */
  Outcome constant;

  Node(State state) {
    this.state = state;
    flag = state.flag();
    configVersion = state.changedAt();
    fingerprint = state.hash().low();
  }

  void addDependency(Node used) {
    configVersion = Math.max(configVersion, used.configVersion);
    fingerprint = fingerprint * 0x9e3779b97f4a7c15L + used.fingerprint;
    visits = Math.min(visits + used.visits, VISITS_MAX + 1);
  }

  boolean needsMemo() {
    return visits > VISITS_MAX;
  }

  public String key() {
    return state.key().key();
  }

  public long configVersion() {
    return configVersion;
  }

  public boolean isEnabled() {
    return blockedBy == null && flag.isOn();
  }

  public boolean isArchived() {
    return flag != null && flag.isArchived();
  }

  public boolean isDefaultWhenStale() {
    return blockedBy == null && flag.isDefaultWhenStale() && !flag.isArchived();
  }

  /** Counts the reads that got no variant. */
  public Counter reads() {
    return state.reads();
  }
}
