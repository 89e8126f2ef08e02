package pennon.internal.io;

import java.util.List;
import java.util.Map;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import pennon.internal.Log;
import pennon.internal.Threads;
import pennon.internal.review.Proposals;
import pennon.internal.session.Clock;
import pennon.internal.session.Effect;
import pennon.internal.session.Nanos;

/**
 * Loads proposals and reports their counts. It has its own thread from the first proposal on, so
 * that a kill switch never waits for one to load.
 */
final class Reviewer {
  private static final long INTERVAL = 500 * Nanos.MILLISECOND;
  private static final int QUEUED_MAX = 32;

  private final Clock clock;
  private final Proposals proposals;
  private final Consumer<List<Map<String, Object>>> report;
  private final BlockingQueue<Effect.Review> queue = new ArrayBlockingQueue<>(QUEUED_MAX);
  private Thread thread;

  /** {@code report} must not block. */
  Reviewer(Clock clock, Proposals proposals, Consumer<List<Map<String, Object>>> report) {
    this.clock = clock;
    this.proposals = proposals;
    this.report = report;
  }

  /** Only the connection's thread calls this and {@link #stop}. */
  void offer(Effect.Review review) {
    if (!queue.offer(review)) {
      Log.warn("ignoring a proposal: too many are waiting to be loaded");
    }
    if (thread == null) {
      thread = Threads.named("review").newThread(this::run);
      thread.start();
    }
  }

  void stop() {
    if (thread != null) {
      thread.interrupt();
    }
  }

  private void run() {
    try {
      while (true) {
        load(queue.take());
        while (proposals.any()) {
          runInterval();
        }
      }
    } catch (InterruptedException e) {
      // The client is closed.
    } finally {
      proposals.expire(Long.MAX_VALUE);
    }
  }

  private void runInterval() throws InterruptedException {
    long dueAt = clock.now() + INTERVAL;
    while (proposals.any() && clock.now() < dueAt) {
      Effect.Review review = queue.poll(dueAt - clock.now(), TimeUnit.NANOSECONDS);
      if (review != null) {
        load(review);
      }
    }
    proposals.expire(clock.now());
    List<Map<String, Object>> counts = proposals.takeCounts();
    if (!counts.isEmpty()) {
      report.accept(counts);
    }
  }

  private void load(Effect.Review review) {
    try {
      proposals.receive(review.data(), review.held(), clock.now());
    } catch (RuntimeException | Error e) {
      Log.warn("ignoring an invalid proposal: " + e);
    }
  }
}
