package pennon;

import java.util.OptionalLong;
import java.util.SortedMap;
import java.util.TreeMap;
import pennon.internal.eval.Attributes;
import pennon.internal.eval.Evaluation;
import pennon.internal.eval.Node;
import pennon.internal.eval.Outcome;
import pennon.internal.events.Recorder;
import pennon.internal.operators.Numbers;
import pennon.internal.session.Clock;
import pennon.internal.session.Held;

/**
 * Evaluates flags: a {@link Client}, or one version of it from {@link Client#pin}. No method takes
 * a lock, does IO or throws. A getter returns its default if the flag is missing, has another type,
 * or must not be served while stale.
 */
public abstract class Flags {
  final Clock clock;
  final StalePolicy stalePolicy;
  final Recorder recorder;

  Flags(Clock clock, StalePolicy stalePolicy, Recorder recorder) {
    this.clock = clock;
    this.stalePolicy = stalePolicy;
    this.recorder = recorder;
  }

  /** Null before the first snapshot. */
  abstract Held held();

  /** Whether a boolean flag is true for the subject. */
  public boolean isEnabled(String flag, Subject subject) {
    return getBoolean(flag, subject, false);
  }

  /** Whether a boolean flag is true for a subject without attributes. */
  public boolean isEnabled(String flag, String subjectKey) {
    return isEnabled(flag, Subject.of(subjectKey));
  }

  /** The value of a boolean flag. */
  public boolean getBoolean(String flag, Subject subject, boolean defaultValue) {
    return value(flag, subject) instanceof Boolean value ? value : defaultValue;
  }

  /** The value of a string flag. */
  public String getString(String flag, Subject subject, String defaultValue) {
    return value(flag, subject) instanceof String value ? value : defaultValue;
  }

  /** The value of a number flag, if it is a whole number that fits. */
  public int getInt(String flag, Subject subject, int defaultValue) {
    long value = getLong(flag, subject, defaultValue);
    return value == (int) value ? (int) value : defaultValue;
  }

  /** The value of a number flag, if it is a whole number that fits. All 64 bits are exact. */
  public long getLong(String flag, Subject subject, long defaultValue) {
    Object value = value(flag, subject);
    if (value instanceof Double number && Numbers.isExactInteger(number)) {
      return number.longValue();
    }
    return value instanceof Long integer ? integer : defaultValue;
  }

  /** The value of a number flag. */
  public double getDouble(String flag, Subject subject, double defaultValue) {
    return value(flag, subject) instanceof Number value ? value.doubleValue() : defaultValue;
  }

  /** The value of a flag of any type, as in {@link Details#value}. */
  public Object getJson(String flag, Subject subject, Object defaultValue) {
    Object value = value(flag, subject);
    return value == null ? defaultValue : value;
  }

  /** The value with its variant, reason, version and freshness. */
  public Details details(String flag, Subject subject) {
    return details(flag, subject, false);
  }

  /** As {@link #details}, and records an exposure even if the flag asks for none. */
  public Details recordExposure(String flag, Subject subject) {
    return details(flag, subject, true);
  }

  /**
   * Evaluates every flag that is not archived, at one version. It records no exposures and no
   * usage. Empty before the first snapshot.
   */
  public SortedMap<String, Details> allFlags(Subject subject) {
    SortedMap<String, Details> all = new TreeMap<>();
    long now = clock.now();
    Held held = held();
    if (held == null) {
      return all;
    }
    long unixMillis = clock.wallMillis().getAsLong();
    for (Node node : held.snapshot().flags()) {
      if (!node.isArchived()) {
        Evaluation evaluation =
            new Evaluation(held.snapshot(), attributes(subject), () -> unixMillis);
        Outcome outcome =
            isDefaultWhenStale(node) && !held.isFresh(now)
                ? Outcome.STALE
                : evaluation.decide(node);
        all.put(node.key(), new Details(outcome, evaluation.bucket(), node, held, now));
      }
    }
    return all;
  }

  /** The version of the snapshot; empty before the first one. */
  public OptionalLong version() {
    Held held = held();
    return held == null ? OptionalLong.empty() : OptionalLong.of(held.version());
  }

  /** Reads the clock only if the result depends on it. */
  private Object value(String flag, Subject subject) {
    Held held = held();
    Node node = held == null ? null : held.snapshot().flag(flag);
    if (node == null) {
      return null;
    }
    recorder.use(node);
    if (isDefaultWhenStale(node) && !held.isFresh(clock.now())) {
      return null;
    }
    return decide(
            held,
            node,
            new Evaluation(held.snapshot(), attributes(subject), clock.wallMillis()),
            false)
        .value();
  }

  private Details details(String flag, Subject subject, boolean isExposureForced) {
    Held held = held();
    if (held == null) {
      return new Details(Outcome.NOT_READY, -1, null, null, 0);
    }
    long now = clock.now();
    Node node = held.snapshot().flag(flag);
    if (node != null) {
      recorder.use(node);
    }
    if (isDefaultWhenStale(node) && !held.isFresh(now)) {
      return new Details(Outcome.STALE, -1, node, held, now);
    }
    if (node == null) {
      return new Details(Outcome.NOT_FOUND, -1, null, held, now);
    }
    Evaluation evaluation =
        new Evaluation(held.snapshot(), attributes(subject), clock.wallMillis());
    Outcome outcome = decide(held, node, evaluation, isExposureForced);
    return new Details(outcome, evaluation.bucket(), node, held, now);
  }

  private Outcome decide(Held held, Node node, Evaluation evaluation, boolean isExposureForced) {
    Outcome outcome = evaluation.decide(node);
    if (isExposureForced || outcome.exposureDue() || evaluation.randomizedPrerequisites() != null) {
      recorder.expose(held.version(), node, outcome, evaluation, isExposureForced);
    }
    return outcome;
  }

  private boolean isDefaultWhenStale(Node node) {
    return stalePolicy == StalePolicy.RETURN_DEFAULT || (node != null && node.isDefaultWhenStale());
  }

  static Attributes attributes(Subject subject) {
    return (subject == null ? Subject.of(null) : subject).attributes;
  }
}
