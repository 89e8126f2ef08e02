package pennon.internal.eval;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.SortedMap;
import java.util.TreeMap;
import pennon.Reason;

/** The flags and segments of a snapshot, linked. Evaluation ends whatever they contain. */
final class Graph {
  private static final int DEPTH_MAX = 20;

  final Map<String, Node> flags = new HashMap<>();
  final Map<String, Node> segments = new HashMap<>();

  /** Why each blocked flag is blocked. */
  final SortedMap<String, String> blocked = new TreeMap<>();

  Graph(Collection<State> states) {
    List<Node> nodes = new ArrayList<>(states.size());
    for (State state : states) {
      Map<String, Node> ofKind = ofKind(state.key());
      if (ofKind != null) {
        Node node = new Node(state);
        ofKind.put(state.key().key(), node);
        nodes.add(node);
      }
    }
    link(nodes);
    block(nodes);
    for (Node node : flags.values()) {
      if (node.blockedBy != null) {
        node.constant = Outcome.NEEDS_UPGRADE;
        node.fingerprint++;
        blocked.put(node.key(), node.blockedBy.key() + ": " + node.blockedBy.problem());
      } else if (!node.flag.isOn()) {
        node.constant = node.flag.off();
      } else if (node.depth < 0) {
        node.constant = node.flag.off().because(Reason.PREREQUISITE_FAILED, "GRAPH_UNSOUND");
      }
    }
  }

  private Map<String, Node> ofKind(StateKey key) {
    return switch (key.kind()) {
      case StateKey.FLAG -> flags;
      case StateKey.SEGMENT -> segments;
      default -> null;
    };
  }

  Node find(StateKey key) {
    return ofKind(key).get(key.key());
  }

  /** Round n links the states of depth n. What remains has a cycle or is too deep. */
  private void link(List<Node> nodes) {
    List<Node> waiting = nodes;
    for (int depth = 0; depth <= DEPTH_MAX && !waiting.isEmpty(); depth++) {
      List<Node> deeper = new ArrayList<>();
      for (Node node : waiting) {
        if (!tryLink(node, depth)) {
          deeper.add(node);
        }
      }
      waiting = deeper;
    }
  }

  private boolean tryLink(Node node, int depth) {
    for (StateKey key : node.state.uses()) {
      Node used = find(key);
      int usedDepth = used == null ? 0 : used.depth;
      if (usedDepth < 0 || usedDepth >= depth) {
        return false;
      }
    }
    for (StateKey key : node.state.uses()) {
      Node used = find(key);
      if (used != null) {
        node.addDependency(used);
      }
    }
    node.depth = depth;
    return true;
  }

  /** Blocks the unreadable states and their users. A flag that is off is never blocked. */
  private void block(List<Node> nodes) {
    Deque<Node> found = new ArrayDeque<>();
    for (Node node : nodes) {
      if (node.state.problem() != null && canBeBlocked(node)) {
        node.blockedBy = node.state;
        found.add(node);
      }
    }
    if (found.isEmpty()) {
      return;
    }
    Map<StateKey, List<Node>> users = new HashMap<>();
    for (Node node : nodes) {
      for (StateKey used : node.state.uses()) {
        users.computeIfAbsent(used, unused -> new ArrayList<>()).add(node);
      }
    }
    for (Node cause = found.poll(); cause != null; cause = found.poll()) {
      for (Node user : users.getOrDefault(cause.state.key(), List.of())) {
        if (canBeBlocked(user)) {
          user.blockedBy = cause.blockedBy;
          found.add(user);
        }
      }
    }
  }

  private static boolean canBeBlocked(Node node) {
    return node.blockedBy == null && (node.flag == null || node.flag.isOn());
  }
}
