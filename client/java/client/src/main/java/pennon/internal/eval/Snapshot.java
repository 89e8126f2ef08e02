package pennon.internal.eval;

import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Collection;
import java.util.Collections;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.TreeSet;
import pennon.internal.json.InvalidDataException;

/** All states of an environment at one version. Immutable, apart from its usage counters. */
public final class Snapshot {
  private final long version;
  private final Digest digest;
  private final Map<StateKey, State> states;
  private final Graph graph;

  private Snapshot(long version, Digest digest, Map<StateKey, State> states, Graph graph) {
    this.version = version;
    this.digest = digest;
    this.states = states;
    this.graph = graph;
  }

  public static Snapshot empty() {
    return new Snapshot(0, Digest.ZERO, Map.of(), new Graph(List.of()));
  }

  /** Throws {@link InvalidDataException} unless the states add up to the digest. */
  public static Snapshot load(long version, List<State> states, Digest digest) {
    return empty().apply(version, states, List.of(), digest);
  }

  /** Applies a delta, or throws {@link InvalidDataException}. Unchanged states are shared. */
  public Snapshot apply(
      long to, List<? extends Upsert> upserts, List<StateKey> removals, Digest expected) {
    Snapshot next = withChanges(upserts, removals);
    if (!next.digest.equals(expected)) {
      throw new InvalidDataException("the digest is " + next.digest + ", not " + expected);
    }
    return next.withVersion(to);
  }

  /** As {@link #apply}, at the same version and without checking a digest. */
  public Snapshot withChanges(List<? extends Upsert> upserts, List<StateKey> removals) {
    Map<StateKey, State> next = new HashMap<>(states);
    Set<StateKey> changed = new HashSet<>();
    for (Upsert upsert : upserts) {
      next.put(upsert.key(), upsert.applyTo(states.get(upsert.key())));
      changed.add(upsert.key());
    }
    for (StateKey removal : removals) {
      next.remove(removal);
      changed.add(removal);
    }
    if (changed.size() != upserts.size() + removals.size()) {
      throw new InvalidDataException("a state is listed twice");
    }
    Digest sum = Digest.ZERO;
    for (State state : next.values()) {
      sum = sum.plus(state.hash());
    }
    return changed.isEmpty() ? this : new Snapshot(version, sum, next, new Graph(next.values()));
  }

  public Snapshot withVersion(long newVersion) {
    return new Snapshot(newVersion, digest, states, graph);
  }

  public long version() {
    return version;
  }

  public Digest digest() {
    return digest;
  }

  public Collection<State> states() {
    return Collections.unmodifiableCollection(states.values());
  }

  /** Null for an unknown flag. */
  public Node flag(String key) {
    return graph.flags.get(key);
  }

  /**
   * Whether a flag, or one that it now needs as a prerequisite, was disabled after an earlier
   * snapshot. A flag that was archived or deleted counts too. Otherwise, cleaning up after a kill
   * switch would turn it on again.
   */
  public boolean isDisabledSince(Snapshot earlier, String key) {
    if (key == null || digest.equals(earlier.digest)) {
      return false;
    }
    // Flags can share prerequisites, so a walk without this set could take exponential time.
    Set<String> seen = new HashSet<>();
    Deque<String> waiting = new ArrayDeque<>(List.of(key));
    for (String next = waiting.poll(); next != null; next = waiting.poll()) {
      PolicyState before = earlier.policyState(next);
      PolicyState now = policyState(next);
      boolean isAlwaysAbsent = before == PolicyState.ABSENT && now == PolicyState.ABSENT;
      if (before == PolicyState.DISABLED || isAlwaysAbsent) {
        continue;
      }
      if (now != PolicyState.ENABLED) {
        return true;
      }
      for (String prerequisite : flag(next).flag.prerequisites()) {
        if (seen.add(prerequisite)) {
          waiting.add(prerequisite);
        }
      }
    }
    return false;
  }

  private enum PolicyState {
    /** The flag is unknown, archived or blocked. */
    ABSENT,
    DISABLED,
    ENABLED
  }

  private PolicyState policyState(String key) {
    Node node = flag(key);
    if (node == null || node.blockedBy != null || node.isArchived()) {
      return PolicyState.ABSENT;
    }
    return node.isEnabled() ? PolicyState.ENABLED : PolicyState.DISABLED;
  }

  Node segment(String key) {
    return graph.segments.get(key);
  }

  public Collection<Node> flags() {
    return Collections.unmodifiableCollection(graph.flags.values());
  }

  /** The flags that need an upgrade, each with the reason. */
  public SortedMap<String, String> blocked() {
    return Collections.unmodifiableSortedMap(graph.blocked);
  }

  /** Whether a flag is a substitute, which stored caches and bootstrap data can hold. */
  public boolean hasSubstitutes() {
    return graph.flags.values().stream()
        .anyMatch(node -> node.flag != null && node.flag.isSubstitute());
  }

  /** The flags that have a text in their state, or in one that they use. */
  public List<String> flagsNaming(String text) {
    Map<Node, Boolean> known = new HashMap<>();
    return graph.flags.values().stream()
        .filter(node -> names(node, text, known))
        .map(Node::key)
        .toList();
  }

  private boolean names(Node node, String text, Map<Node, Boolean> known) {
    if (node == null || node.depth < 0) {
      return false;
    }
    if (!known.containsKey(node)) {
      known.put(
          node,
          new String(node.state.json(), StandardCharsets.UTF_8).contains(text)
              || node.state.uses().stream().anyMatch(key -> names(graph.find(key), text, known)));
    }
    return known.get(node);
  }

  /** The flags that are new, gone or changed, or use something that is; sorted. */
  public List<String> changedSince(Snapshot before) {
    if (graph == before.graph) {
      return List.of();
    }
    SortedSet<String> changed = new TreeSet<>();
    for (Node node : graph.flags.values()) {
      Node old = before.flag(node.key());
      if (old == null || old.fingerprint != node.fingerprint) {
        changed.add(node.key());
      }
    }
    for (String key : before.graph.flags.keySet()) {
      if (flag(key) == null) {
        changed.add(key);
      }
    }
    return List.copyOf(changed);
  }
}
