package pennon;

import pennon.internal.Current;
import pennon.internal.eval.Attributes;
import pennon.internal.eval.Snapshot;
import pennon.internal.session.Held;

/** One snapshot of a client. Past the staleness bound, it follows the client's kill switches. */
final class Pin extends Flags {
  private final Current current;

  /** Null if it was pinned before the first snapshot. */
  private final Held pinned;

  /** The subject of every read with the host added, so that no read copies it. Or null. */
  private final Attributes onlySubject;

  /** The subject is null unless every read will be for it. */
  Pin(Client client, Subject subject) {
    super(client.clock, client.stalePolicy, client.recorder, client.staleReads, client.readLog);
    current = client.current;
    pinned = client.held();
    onlySubject = subject == null || pinned == null ? null : client.attributes(subject, pinned);
  }

  @Override
  Held held() {
    return pinned;
  }

  @Override
  Attributes attributes(Subject subject, Held held) {
    return onlySubject != null && held == pinned ? onlySubject : super.attributes(subject, held);
  }

  @Override
  Held heldFor(String flag) {
    return sourceOf(flag, pinned, currentIfStalePin());
  }

  @Override
  Held currentIfStalePin() {
    Held newest = current.held();
    // Until the client receives anything, a pin reads as its client does, and needs no clock.
    if (newest == pinned || newest == null) {
      return null;
    }
    long now = clock.now();
    if (pinned != null && pinned.isFresh(now)) {
      return null;
    }
    // A stale client has its own warning.
    if (newest.isFresh(now)) {
      staleReads.warnOfStalePin();
    }
    return newest;
  }

  /** The snapshot from which to read a flag. {@code newest} is from {@link #currentIfStalePin}. */
  static Held sourceOf(String flag, Held held, Held newest) {
    if (newest == null) {
      return held;
    }
    Snapshot earlier = held == null ? Snapshot.empty() : held.snapshot();
    return newest.snapshot().isDisabledSince(earlier, flag) ? newest : held;
  }
}
