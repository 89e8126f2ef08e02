package pennon.internal.events;

import java.util.Arrays;
import java.util.StringJoiner;
import java.util.concurrent.atomic.LongAdder;

/** Counts lost events by cause, and words the warning about them. */
public final class Losses {
  public enum Cause {
    FULL("did not fit in the queue (raise the exposure capacity)"),
    INVALID("had an invalid subject key, metric or value"),
    CLOSED("were not sent before the client stopped"),
    REJECTED("were rejected by a node"),
    UNDELIVERED("were not accepted by any node");

    private final String explanation;

    Cause(String explanation) {
      this.explanation = explanation;
    }
  }

  private final LongAdder[] counts = new LongAdder[Cause.values().length];
  private final long[] logged = new long[counts.length];
  private long reported;
  private volatile String lastRejection;

  Losses() {
    Arrays.setAll(counts, n -> new LongAdder());
  }

  void add(Cause cause, long count) {
    counts[cause.ordinal()].add(count);
  }

  void rejectedBecause(String detail) {
    lastRejection = detail;
  }

  public long rejected() {
    return counts[Cause.REJECTED.ordinal()].sum();
  }

  public long dropped() {
    return Arrays.stream(Cause.values())
        .filter(cause -> cause != Cause.REJECTED)
        .mapToLong(cause -> counts[cause.ordinal()].sum())
        .sum();
  }

  /** The events that were dropped or rejected since the last call. */
  public synchronized long take() {
    long before = reported;
    reported = dropped() + rejected();
    return reported - before;
  }

  /** A warning about the losses since the last one, or null. */
  public synchronized String warning() {
    StringJoiner causes = new StringJoiner("; ");
    long total = 0;
    for (Cause cause : Cause.values()) {
      long count = counts[cause.ordinal()].sum() - logged[cause.ordinal()];
      if (count > 0) {
        logged[cause.ordinal()] += count;
        total += count;
        causes.add(
            count
                + " "
                + cause.explanation
                + (cause == Cause.REJECTED ? " (" + lastRejection + ")" : ""));
      }
    }
    return total == 0 ? null : "dropped " + total + " exposures or outcomes: " + causes;
  }
}
