package pennon.internal.usage;

import java.util.Objects;
import java.util.concurrent.atomic.LongAdder;

/** The reads of a flag that have the same result and problem, so that a read is one write. */
public final class Counter {
  /** An attribute that an evaluation needed but could not use. */
  public record Problem(Result result, String attribute) {}

  final Pending.Key key;
  final Problem problem;
  final LongAdder reads = new LongAdder();
  volatile boolean isQueued;

  /** The same flag with another result or problem. */
  private volatile Counter sibling;

  /** The variant can be null. */
  public Counter(String flag, Result result, String variant) {
    this(new Pending.Key(flag, result, variant), null);
  }

  private Counter(Pending.Key key, Problem problem) {
    this.key = key;
    this.problem = problem;
  }

  /** The counter for this result and problem, which can be null. */
  public Counter with(Result result, Problem wanted) {
    return wanted == problem && result == key.result() ? this : findSibling(result, wanted);
  }

  private Counter findSibling(Result result, Problem wanted) {
    Counter last = this;
    for (Counter next = this; next != null; next = next.sibling) {
      if (next.key.result() == result && Objects.equals(next.problem, wanted)) {
        return next;
      }
      last = next;
    }
    String variant = result == Result.VARIANT ? key.name() : null;
    Counter added = new Counter(new Pending.Key(key.flag(), result, variant), wanted);
    // Another thread may overwrite this link. That loses no read, because Counts queues the
    // counter.
    last.sibling = added;
    return added;
  }
}
