package pennon;

import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.function.Function;
import java.util.function.Predicate;
import pennon.internal.eval.Attributes;
import pennon.internal.eval.Evaluation;
import pennon.internal.eval.Node;
import pennon.internal.eval.Outcome;
import pennon.internal.events.Recorder;
import pennon.internal.operators.Numbers;
import pennon.internal.review.Proposals;
import pennon.internal.session.Clock;
import pennon.internal.session.Held;
import pennon.internal.usage.CallerDefault;
import pennon.internal.usage.Counter;
import pennon.internal.usage.Result;

/**
 * Evaluates flags: a {@link Client}, or one version of it from {@link Client#pin}. No method does
 * IO or throws, and none takes a lock except to count a sampled read during a live review. A getter
 * returns its default if the flag is missing, has another type, or must not be served while stale.
 * The first two are logged once per flag, and record no exposure.
 */
public abstract class Flags {
  private static final Predicate<Object> ANY = value -> true;
  private static final Predicate<Object> IS_BOOLEAN = value -> value instanceof Boolean;

  final Clock clock;
  final StalePolicy stalePolicy;
  final Recorder recorder;
  final StaleReads staleReads;
  private final Proposals proposals;

  /** Null except in a {@link TestClient} and its pins. */
  final ReadLog readLog;

  Flags(Clock clock, StalePolicy stalePolicy, Recorder recorder) {
    this(clock, stalePolicy, recorder, new StaleReads(stalePolicy), null);
  }

  Flags(
      Clock clock,
      StalePolicy stalePolicy,
      Recorder recorder,
      StaleReads staleReads,
      ReadLog readLog) {
    this.readLog = readLog;
    this.staleReads = staleReads;
    this.clock = clock;
    this.stalePolicy = stalePolicy;
    this.recorder = recorder;
    proposals = recorder.proposals();
  }

  /** Null before the first snapshot. */
  abstract Held held();

  /** As {@link #held}, except for a flag of a stale pin that a kill switch affects. */
  Held heldFor(String flag) {
    return held();
  }

  /** The client's snapshot if this is a pin past the staleness bound, and otherwise null. */
  Held currentIfStalePin() {
    return null;
  }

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
    return value(flag, subject, IS_BOOLEAN, CallerDefault.of(defaultValue)) instanceof Boolean value
        ? value
        : defaultValue;
  }

  /** The value of a string flag. */
  public String getString(String flag, Subject subject, String defaultValue) {
    return value(flag, subject, found -> found instanceof String) instanceof String value
        ? value
        : defaultValue;
  }

  /** The value of a number flag, if it is a whole number that fits. */
  public int getInt(String flag, Subject subject, int defaultValue) {
    return value(flag, subject, Flags::isInt) instanceof Number value
        ? value.intValue()
        : defaultValue;
  }

  /** The value of a number flag, if it is a whole number that fits. All 64 bits are exact. */
  public long getLong(String flag, Subject subject, long defaultValue) {
    return value(flag, subject, Flags::isLong) instanceof Number value
        ? value.longValue()
        : defaultValue;
  }

  private static boolean isInt(Object value) {
    return isLong(value) && ((Number) value).longValue() == ((Number) value).intValue();
  }

  private static boolean isLong(Object value) {
    return value instanceof Long
        || (value instanceof Double number && Numbers.isExactInteger(number));
  }

  /** The value of a number flag. */
  public double getDouble(String flag, Subject subject, double defaultValue) {
    return value(flag, subject, found -> found instanceof Number) instanceof Number value
        ? value.doubleValue()
        : defaultValue;
  }

  /** The value of a flag of any type, as in {@link Details#value}. */
  public Object getJson(String flag, Subject subject, Object defaultValue) {
    Object value = value(flag, subject, ANY);
    return value == null ? defaultValue : value;
  }

  /**
   * The value of a flag as one of your types. The client uses no reflection for this, so it needs
   * no configuration in a native image.
   *
   * <pre>{@code
   * Limits limits = flags.getJson("limits", user, fallback, json -> mapper.convertValue(json, Limits.class));
   * }</pre>
   *
   * @param convert gets the value as in {@link Details#value}, on each read. If it throws an
   *     exception or returns null, the read returns the default and counts as a wrong type.
   */
  public <T> T getJson(
      String flag, Subject subject, T defaultValue, Function<Object, ? extends T> convert) {
    Conversion<T> conversion = new Conversion<>(flag, convert, recorder.counts());
    return value(flag, subject, conversion) == null ? defaultValue : conversion.result();
  }

  /** The value with its variant, reason, version and freshness. */
  public Details details(String flag, Subject subject) {
    return details(flag, subject, ANY, CallerDefault.NONE, false);
  }

  /**
   * As {@link #details}, for a caller that can use only some values. If {@code fits} refuses the
   * value, the result has no value and the detail {@code TYPE_MISMATCH}, and is logged and counted
   * as a wrong type instead of recording an exposure.
   */
  public Details typedDetails(String flag, Subject subject, Predicate<Object> fits) {
    return details(flag, subject, fits, CallerDefault.NONE, false);
  }

  /**
   * As {@link #typedDetails}, for a boolean flag. Usage reports carry the default, as they do for
   * {@link #getBoolean}. The result has no value if the default applies.
   */
  public Details booleanDetails(String flag, Subject subject, boolean defaultValue) {
    return details(flag, subject, IS_BOOLEAN, CallerDefault.of(defaultValue), false);
  }

  /** As {@link #details}, and records an exposure even if the flag asks for none. */
  public Details recordExposure(String flag, Subject subject) {
    return details(flag, subject, ANY, CallerDefault.NONE, true);
  }

  /**
   * Evaluates every flag that is not archived, at one version. It records no exposures, and counts
   * as one bulk read instead of a read of each flag. Empty before the first snapshot. It includes
   * server-only flags, so use {@link #browserFlags} for a page.
   */
  public SortedMap<String, Details> allFlags(Subject subject) {
    recorder.counts().addBulk();
    SortedMap<String, Details> all = new TreeMap<>();
    long now = clock.now();
    Held held = held();
    Held newest = currentIfStalePin();
    if (held == null || !held.isFresh(now)) {
      staleReads.warnIfClosed();
    }
    if (held == null) {
      return all;
    }
    long unixMillis = clock.wallMillis().getAsLong();
    proposals.readAll(attributes(subject, held), () -> unixMillis);
    for (Node listed : held.snapshot().flags()) {
      Held source = Pin.sourceOf(listed.key(), held, newest);
      Node node = source == held ? listed : source.snapshot().flag(listed.key());
      if (node != null && !node.isArchived()) {
        Evaluation evaluation =
            new Evaluation(source.snapshot(), attributes(subject, source), () -> unixMillis);
        Outcome outcome =
            isDefaultWhenStale(node) && !source.isFresh(now)
                ? Outcome.STALE
                : evaluation.decide(node);
        all.put(node.key(), new Details(outcome, evaluation.bucket(), node, source, now));
      }
    }
    return all;
  }

  /** As {@link #browserFlags(Subject, String)}, for a browser token without an application. */
  public String browserFlags(Subject subject) {
    return browserFlags(subject, null);
  }

  /**
   * What a node would give this subject's browser, as JSON that is safe inside a script element. It
   * is the text {@code null} until a node has said which flags browsers may see. It records no
   * exposures and counts no reads, because the page reports its own.
   *
   * @param application that of the page's browser token, or null
   */
  public String browserFlags(Subject subject, String application) {
    Held held = held();
    Held newest = currentIfStalePin();
    long now = clock.now();
    if (held == null || !held.isFresh(now)) {
      staleReads.warnIfClosed();
    }
    if (held == null || held.visibility() == null) {
      return "null";
    }
    if (!held.visibility().knows(application)) {
      BrowserFlags.warnOfUnknown(application);
    }
    long unixMillis = clock.wallMillis().getAsLong();
    Attributes attributes = attributes(subject).inBrowser();
    SortedMap<String, Map<String, Object>> items = new TreeMap<>();
    for (Node listed : held.snapshot().flags()) {
      Held source = Pin.sourceOf(listed.key(), held, newest);
      Node node = source == held ? listed : source.snapshot().flag(listed.key());
      // In a later snapshot, the flag may have become server-only.
      if (node == null || !shows(held, node, application) || !shows(source, node, application)) {
        continue;
      }
      Outcome outcome =
          new Evaluation(source.snapshot(), attributes, () -> unixMillis).decide(node);
      if (outcome.reason() != Reason.FLAG_NOT_FOUND) {
        boolean isFresh = source.isFresh(now);
        boolean isServed = isFresh || !isDefaultWhenStale(node);
        items.put(node.key(), BrowserFlags.item(node, outcome, isFresh, isServed));
      }
    }
    return BrowserFlags.text(held.version(), attributes.key(), List.copyOf(items.values()));
  }

  private static boolean shows(Held held, Node flag, String application) {
    return held.visibility() != null && held.visibility().shows(flag.key(), application);
  }

  /** The version of the snapshot; empty before the first one. */
  public OptionalLong version() {
    Held held = held();
    return held == null ? OptionalLong.empty() : OptionalLong.of(held.version());
  }

  private Object value(String flag, Subject subject, Predicate<Object> fits) {
    return value(flag, subject, fits, CallerDefault.NONE);
  }

  /** Reads the clock only if the result depends on it. */
  private Object value(
      String flag, Subject subject, Predicate<Object> fits, CallerDefault callerDefault) {
    Held held = heldFor(flag);
    if (held == null) {
      staleReads.warnIfClosed();
      countDefault(flag, null, callerDefault);
      return null;
    }
    Node node = held.snapshot().flag(flag);
    observe(flag, subject, held);
    if (checksAge(node) && !held.isFresh(clock.now())) {
      staleReads.warnIfClosed();
      if (isDefaultWhenStale(node)) {
        countDefault(flag, node, callerDefault);
        return null;
      }
    }
    if (node == null) {
      recorder.counts().addUnknown(flag, Result.NOT_FOUND, callerDefault);
      return null;
    }
    Evaluation evaluation =
        new Evaluation(held.snapshot(), attributes(subject, held), clock.wallMillis());
    return read(held, node, evaluation, fits, callerDefault, false).value();
  }

  private Details details(
      String flag,
      Subject subject,
      Predicate<Object> fits,
      CallerDefault callerDefault,
      boolean isExposureForced) {
    Held held = heldFor(flag);
    if (held == null) {
      staleReads.warnIfClosed();
      countDefault(flag, null, callerDefault);
      return new Details(Outcome.NOT_READY, -1, null, null, 0);
    }
    observe(flag, subject, held);
    long now = clock.now();
    Node node = held.snapshot().flag(flag);
    if (checksAge(node) && !held.isFresh(now)) {
      staleReads.warnIfClosed();
      if (isDefaultWhenStale(node)) {
        countDefault(flag, node, callerDefault);
        return new Details(Outcome.STALE, -1, node, held, now);
      }
    }
    if (node == null) {
      recorder.counts().addUnknown(flag, Result.NOT_FOUND, callerDefault);
      return new Details(Outcome.NOT_FOUND, -1, null, held, now);
    }
    Evaluation evaluation =
        new Evaluation(held.snapshot(), attributes(subject, held), clock.wallMillis());
    Outcome outcome = read(held, node, evaluation, fits, callerDefault, isExposureForced);
    return new Details(outcome, evaluation.bucket(), node, held, now);
  }

  /** Shows a read to a test and to live reviews. */
  private void observe(String flag, Subject subject, Held held) {
    if (readLog != null) {
      readLog.add(flag, attributes(subject));
    }
    if (proposals.any()) {
      proposals.read(flag, attributes(subject, held), clock.wallMillis());
    }
  }

  private void countDefault(String flag, Node node, CallerDefault callerDefault) {
    if (node == null) {
      recorder.counts().addUnknown(flag, Result.DEFAULT, callerDefault);
    } else {
      recorder.counts().add(node.reads().with(Result.DEFAULT, callerDefault, null));
    }
  }

  /** Evaluates a flag, counts the result, and records the exposures unless it is an error. */
  private Outcome read(
      Held held,
      Node node,
      Evaluation evaluation,
      Predicate<Object> fits,
      CallerDefault callerDefault,
      boolean isExposureForced) {
    Outcome outcome = evaluation.decide(node);
    Result result = resultOf(outcome, fits);
    Counter reads = result == Result.NOT_FOUND ? node.reads() : outcome.reads();
    recorder.counts().add(reads.with(result, callerDefault, evaluation.problem()));
    if (result.isError()) {
      return result == Result.WRONG_TYPE ? outcome.mismatched() : outcome;
    }
    if (isExposureForced || outcome.exposureDue() || evaluation.randomizedPrerequisites() != null) {
      recorder.expose(held.version(), node, outcome, evaluation, isExposureForced);
    }
    return outcome;
  }

  private static Result resultOf(Outcome outcome, Predicate<Object> fits) {
    if (outcome.value() == null) {
      return outcome.variant() == null ? Result.NOT_FOUND : Result.DEFAULT;
    }
    return fits.test(outcome.value()) ? Result.VARIANT : Result.WRONG_TYPE;
  }

  private boolean checksAge(Node node) {
    return staleReads.checksAge() || (node != null && node.isDefaultWhenStale());
  }

  private boolean isDefaultWhenStale(Node node) {
    return stalePolicy == StalePolicy.RETURN_DEFAULT || (node != null && node.isDefaultWhenStale());
  }

  /** A cached snapshot gets no host: its canary rule may be what crashed the previous process. */
  Attributes attributes(Subject subject, Held held) {
    return attributes(subject).on(held.isConfirmed() ? recorder.host() : null);
  }

  static Attributes attributes(Subject subject) {
    return (subject == null ? Subject.of(null) : subject).attributes;
  }
}
