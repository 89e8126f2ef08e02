package pennon.internal.review;

import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.LongSupplier;
import pennon.internal.eval.Attributes;
import pennon.internal.eval.Evaluation;
import pennon.internal.eval.Node;
import pennon.internal.eval.Outcome;
import pennon.internal.eval.Snapshot;
import pennon.internal.usage.Counter;

/** Counts either the single or the bulk reads of one flag, for one proposal. */
public final class Comparison {
  /** A report omits the fields that are null. */
  private record Key(String result, String before, String after, String attribute) {}

  private record Tally(long reads, long weight) {
    Tally plus(Tally other) {
      return new Tally(reads + other.reads, weight + other.weight);
    }
  }

  private final String flag;
  private final Snapshot held;
  private final Snapshot proposed;
  private final AtomicLong reads = new AtomicLong();
  private final Map<Key, Tally> tallies = new ConcurrentHashMap<>();

  Comparison(String flag, Snapshot held, Snapshot proposed) {
    this.flag = flag;
    this.held = held;
    this.proposed = proposed;
  }

  /** How many reads the read with this number stands for, or 0 if it is skipped. */
  public static long weight(long read) {
    if (read >= 1L << 32) {
      return 0;
    }
    // One read of each block is evaluated. A hash picks it, so that periodic traffic does not bias
    // the sample.
    int shift = Math.max(Long.SIZE - Long.numberOfLeadingZeros(read) - 10, 0);
    long blockLength = 1L << shift;
    long picked = (((read >> shift) * 0x9E3779B1L) & 0xFFFFFFFFL) >> (32 - shift);
    return read % blockLength == picked ? blockLength : 0;
  }

  void read(Attributes subject, LongSupplier wallMillis) {
    long weight = weight(reads.getAndIncrement());
    if (weight == 0) {
      return;
    }
    try {
      compare(subject, wallMillis.getAsLong(), new Tally(1, weight));
    } catch (RuntimeException | AssertionError e) {
      // A fault in a proposal loses this count, not the application's read.
    }
  }

  private void compare(Attributes subject, long unixMillis, Tally read) {
    Outcome before = decide(held.flag(flag), new Evaluation(held, subject, () -> unixMillis));
    Evaluation evaluation = new Evaluation(proposed, subject, () -> unixMillis);
    Set<Counter.Problem> problems = evaluation.collectProblems();
    Outcome after = decide(proposed.flag(flag), evaluation);

    boolean isSame =
        Objects.equals(before.variant(), after.variant())
            && Objects.equals(before.value(), after.value());
    Key variants = new Key(isSame ? "same" : "moved", before.variant(), after.variant(), null);
    tallies.merge(variants, read, Tally::plus);
    for (Counter.Problem problem : problems) {
      String result = problem.result().name().toLowerCase(Locale.ROOT);
      tallies.merge(new Key(result, null, null, problem.attribute()), read, Tally::plus);
    }
  }

  /** All outcomes that give no value count alike, without a variant. */
  private static Outcome decide(Node node, Evaluation evaluation) {
    Outcome outcome = node == null ? Outcome.NOT_FOUND : evaluation.decide(node);
    return outcome.value() == null ? Outcome.NOT_FOUND : outcome;
  }

  void take(String id, boolean isBulk, List<Map<String, Object>> into) {
    reads.set(0);
    for (Key key : Set.copyOf(tallies.keySet())) {
      Tally tally = tallies.remove(key);
      Map<String, Object> entry = new HashMap<>(Map.of("id", id, "flag", flag, "bulk", isBulk));
      entry.put("result", key.result);
      entry.put("before", key.before);
      entry.put("after", key.after);
      entry.put("attribute", key.attribute);
      entry.put("reads", tally.reads);
      entry.put("weight", tally.weight);
      entry.values().removeIf(Objects::isNull);
      into.add(entry);
    }
  }
}
