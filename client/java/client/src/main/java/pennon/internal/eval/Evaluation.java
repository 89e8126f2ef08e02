package pennon.internal.eval;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.LongSupplier;
import pennon.internal.usage.Counter;
import pennon.internal.usage.Result;

/** The evaluation of one flag for one subject. It belongs to one thread and never fails. */
public final class Evaluation {
  /** A prerequisite whose experiment gave the subject a bucket. */
  public record Randomized(Node flag, Outcome outcome) {}

  final Attributes subject;
  int bucket = Bucketing.NONE;

  private final Snapshot snapshot;
  private final LongSupplier clock;
  private Double nowMillis;
  private Map<Node, Object> memo;
  private List<Randomized> randomized;
  private Counter.Problem problem;
  private Set<Counter.Problem> allProblems;

  /** The clock gives Unix milliseconds. It is read at most once, and only for {@code $now}. */
  public Evaluation(Snapshot snapshot, Attributes subject, LongSupplier clock) {
    this.snapshot = snapshot;
    this.subject = subject;
    this.clock = clock;
  }

  public Outcome decide(Node node) {
    if (node.constant != null) {
      return node.constant;
    }
    if (node.needsMemo()) {
      memo = new IdentityHashMap<>();
    }
    return node.flag.decide(this);
  }

  public Attributes subject() {
    return subject;
  }

  /** The bucket in the rollout that decided, or -1. */
  public int bucket() {
    return bucket;
  }

  /** Null if there are none. */
  public List<Randomized> randomizedPrerequisites() {
    return randomized;
  }

  /** The first attribute that the evaluation could not use, or null. */
  public Counter.Problem problem() {
    return problem;
  }

  /** Returns a set to which {@link #decide} then adds every attribute that it cannot use. */
  public Set<Counter.Problem> collectProblems() {
    allProblems = new HashSet<>();
    return allProblems;
  }

  void note(Result result, Operand attribute) {
    if (problem == null) {
      problem = attribute.problem(result);
    }
    if (allProblems != null) {
      allProblems.add(attribute.problem(result));
    }
  }

  /** Null if the prerequisite is missing or off. */
  String variantOf(String prerequisite) {
    Node node = snapshot.flag(prerequisite);
    if (node == null || node.constant != null) {
      return null;
    }
    if (memo != null && memo.get(node) instanceof String known) {
      return known;
    }
    Outcome outcome = node.flag.decide(this);
    bucket = Bucketing.NONE;
    if (outcome.randomizedBy() != null) {
      if (randomized == null) {
        randomized = new ArrayList<>();
      }
      randomized.add(new Randomized(node, outcome));
    }
    return remember(node, outcome.variant());
  }

  /** Null if the segment is missing. */
  Boolean isInSegment(String key) {
    Node node = snapshot.segment(key);
    if (node == null) {
      return null;
    }
    if (memo != null && memo.get(node) instanceof Boolean known) {
      return known;
    }
    return remember(node, node.state.segment().contains(this));
  }

  private <T> T remember(Node node, T result) {
    if (memo != null) {
      memo.put(node, result);
    }
    return result;
  }

  Double nowMillis() {
    if (nowMillis == null) {
      nowMillis = (double) clock.getAsLong();
    }
    return nowMillis;
  }
}
