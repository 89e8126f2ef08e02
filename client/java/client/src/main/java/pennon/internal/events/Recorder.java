package pennon.internal.events;

import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import pennon.Exposure;
import pennon.ExposureMode;
import pennon.OutcomeEvent;
import pennon.internal.eval.Attributes;
import pennon.internal.eval.Evaluation;
import pennon.internal.eval.Exposures;
import pennon.internal.eval.Node;
import pennon.internal.eval.Outcome;
import pennon.internal.operators.Texts;
import pennon.internal.review.Proposals;
import pennon.internal.usage.Counts;

/**
 * Takes exposures, outcomes and counts from evaluating threads, without a lock. Outcomes share the
 * queue with exposures, so none overtakes the exposure before it.
 */
public final class Recorder {
  public static final int CAPACITY_DEFAULT = 250_000;
  public static final int CAPACITY_MAX = 10_000_000;

  private static final int SUBJECT_KEY_BYTES_MAX = 1_024;
  private static final int METRIC_LENGTH_MAX = 256;
  private static final int CHARS_PER_EVENT = 128;
  private static final int CHARS_MIN = 1 << 20;

  /** An {@link Exposure} or an {@link OutcomeEvent}, and the length of its own texts. */
  public record Queued(Object event, long unixMillis, int chars) {}

  private final ExposureMode mode;
  private final String host;
  private final int capacity;
  private final long charsMax;
  private final int fillingSize;
  private final Queue<Queued> queue = new ConcurrentLinkedQueue<>();
  private final AtomicInteger size = new AtomicInteger();
  private final AtomicLong chars = new AtomicLong();
  private final AtomicLong recorded = new AtomicLong();
  private final AtomicReference<RecentExposures> recent = new AtomicReference<>();
  private final Counts counts = new Counts();
  private final Proposals proposals = new Proposals();
  private final Losses losses = new Losses();
  private volatile Thread consumer;
  private volatile boolean isClosed;

  /** Whether the consumer has been woken since it last went to sleep. */
  private volatile boolean isWoken;

  public Recorder(ExposureMode mode, int capacity) {
    this(mode, capacity, null);
  }

  public Recorder(ExposureMode mode, int capacity, String host) {
    this.host = host;
    this.mode = mode;
    this.capacity = capacity;
    charsMax = Math.max(CHARS_MIN, (long) capacity * CHARS_PER_EVENT);
    fillingSize = Math.max(1, Math.min(Uploads.BATCH_EVENTS_MAX, capacity / 2));
  }

  /** The value of {@code $host} for subjects without one, or null. */
  public String host() {
    return host;
  }

  /** Records the exposures that an evaluation asks for, or with {@code isForced} in any case. */
  public void expose(
      long version, Node flag, Outcome outcome, Evaluation evaluation, boolean isForced) {
    Attributes subject = evaluation.subject();
    if (mode == ExposureMode.OFF || (mode == ExposureMode.EXPLICIT && !isForced)) {
      return;
    }
    if (evaluation.randomizedPrerequisites() != null) {
      for (Evaluation.Randomized prerequisite : evaluation.randomizedPrerequisites()) {
        exposeOne(version, prerequisite.flag(), prerequisite.outcome(), subject);
      }
    }
    if (outcome.exposureDue() || (isForced && outcome.variant() != null)) {
      exposeOne(version, flag, outcome, subject);
    }
  }

  private void exposeOne(long version, Node flag, Outcome outcome, Attributes subject) {
    if (subject.key().isEmpty()) {
      return;
    }
    if (recent.get() == null) {
      recent.compareAndSet(null, new RecentExposures());
    }
    long hash = Exposures.hash(flag, outcome, subject);
    long now = System.currentTimeMillis();
    if (recent.get().contains(hash, now / 1_000)) {
      return;
    }
    Exposure exposure = Exposures.of(version, flag, outcome, subject);
    int length = subject.key().length() + (exposure.unit() == null ? 0 : exposure.unit().length());
    for (String value : exposure.attributes().values()) {
      length += value.length();
    }
    // Room first: a dropped exposure is not remembered, so the next evaluation tries again.
    if (!reserve(Texts.fits(subject.key(), SUBJECT_KEY_BYTES_MAX), length)) {
      return;
    }
    if (recent.get().add(hash, now / 1_000)) {
      enqueue(new Queued(exposure, now, length));
    } else {
      release(length);
    }
  }

  public void track(
      String metric, String subjectKey, Double value, Map<String, ?> given, Object givenId) {
    boolean isValid =
        metric != null
            && metric.length() <= METRIC_LENGTH_MAX
            && !subjectKey.isEmpty()
            && Texts.fits(subjectKey, SUBJECT_KEY_BYTES_MAX)
            && (value == null || Double.isFinite(value));
    Map<String, String> attributes = OutcomeAttributes.asText(given);
    String id = EventIds.asText(givenId);
    int length = OutcomeAttributes.length(attributes) + (id == null ? 0 : id.length());
    length += isValid ? metric.length() + subjectKey.length() : 0;
    if (reserve(isValid, length)) {
      // A lone surrogate would make the node reject the whole batch.
      enqueue(
          new Queued(
              new OutcomeEvent(Texts.wellFormed(metric), subjectKey, value, attributes, id),
              System.currentTimeMillis(),
              length));
    }
  }

  private boolean reserve(boolean isValid, int length) {
    if (!isValid || isClosed) {
      losses.add(isValid ? Losses.Cause.CLOSED : Losses.Cause.INVALID, 1);
      return false;
    }
    int newSize = size.incrementAndGet();
    if (chars.addAndGet(length) > charsMax || newSize > capacity) {
      release(length);
      losses.add(Losses.Cause.FULL, 1);
      return false;
    }
    return true;
  }

  private void release(int length) {
    size.decrementAndGet();
    chars.addAndGet(-length);
  }

  private void enqueue(Queued event) {
    recorded.incrementAndGet();
    queue.add(event);
    if (!isWoken && isFilling()) {
      isWoken = true;
      LockSupport.unpark(consumer);
    }
  }

  /** Sleeps until the queue is filling, the thread is unparked, or the time has passed. */
  public void awaitFilling(long timeout) {
    consumer = Thread.currentThread();
    isWoken = false;
    LockSupport.parkNanos(timeout);
  }

  public boolean isFilling() {
    return size.get() >= fillingSize;
  }

  /** Null if the queue is empty. */
  public Queued poll() {
    Queued event = queue.poll();
    if (event != null) {
      release(event.chars);
    }
    return event;
  }

  /** Counts what is queued, and what comes later, as lost. */
  public void close() {
    isClosed = true;
    while (poll() != null) {
      losses.add(Losses.Cause.CLOSED, 1);
    }
  }

  public long recorded() {
    return recorded.get();
  }

  public Losses losses() {
    return losses;
  }

  public Counts counts() {
    return counts;
  }

  public Proposals proposals() {
    return proposals;
  }
}
