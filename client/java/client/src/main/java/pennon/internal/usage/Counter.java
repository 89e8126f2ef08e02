package pennon.internal.usage;

import java.util.Objects;
import java.util.concurrent.atomic.LongAdder;

/** The reads of a flag with the same result, default and problem, so that a read is one write. */
public final class Counter {
  /** An attribute that an evaluation needed but could not use. */
  public record Problem(Result result, String attribute) {}

  final Pending.Key key;
  final Problem problem;
  final LongAdder reads = new LongAdder();
  volatile boolean isQueued;

  /** The same flag with another result, default or problem. */
  private volatile Counter sibling;

  /** The variant can be null. */
  public Counter(String flag, Result result, String variant, CallerDefault callerDefault) {
    this(new Pending.Key(flag, result, variant, callerDefault), null);
  }

  private Counter(Pending.Key key, Problem problem) {
    this.key = key;
    this.problem = problem;
  }

  /** The counter for this result, default and problem, which can be null. */
  public Counter with(Result result, CallerDefault callerDefault, Problem wanted) {
    if (wanted == problem && counts(result, callerDefault)) {
      return this;
    }
    // A flag that is always read with the default true is counted here.
    Counter second = sibling;
    if (second != null && wanted == second.problem && second.counts(result, callerDefault)) {
      return second;
    }
    return findSibling(result, callerDefault, wanted);
  }

  private boolean counts(Result result, CallerDefault callerDefault) {
    return result == key.result() && callerDefault == key.callerDefault();
  }

  private Counter findSibling(Result result, CallerDefault callerDefault, Problem wanted) {
    Counter last = this;
    for (Counter next = this; next != null; next = next.sibling) {
      if (next.counts(result, callerDefault) && Objects.equals(next.problem, wanted)) {
        return next;
      }
      last = next;
    }
    String variant = result == Result.VARIANT ? key.name() : null;
    Counter added =
        new Counter(new Pending.Key(key.flag(), result, variant, callerDefault), wanted);
    // Another thread may overwrite this link. That loses no read, because Counts queues the
    // counter.
    last.sibling = added;
    return added;
  }
}
