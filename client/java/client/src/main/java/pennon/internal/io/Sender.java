package pennon.internal.io;

import static pennon.internal.session.Nanos.SECOND;

import java.net.http.HttpRequest;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import pennon.internal.Log;
import pennon.internal.Signal;
import pennon.internal.Threads;
import pennon.internal.events.EventIds;
import pennon.internal.events.Recorder;
import pennon.internal.events.Uploads;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.json.Json;
import pennon.internal.session.Clock;
import pennon.internal.session.Failure;

/** Uploads events and periodic usage reports on one thread, one request at a time. */
final class Sender {
  private static final long UPLOAD_MAX = 10 * SECOND;
  private static final long STOP_MAX = 3 * SECOND;
  private static final long WARNING_INTERVAL = 10 * SECOND;
  private static final int RESPONSE_BYTES_MAX = 8 << 20;

  private final Clock clock;
  private final Http http;
  private final Requests requests;
  private final Recorder recorder;
  private final Uploads uploads;
  private final int endpoints;
  private final boolean hasFallbacks;
  private final boolean isOnDemand;
  private final Signal progress = new Signal();
  private final Thread thread = Threads.named("events").newThread(this::run);
  private final AtomicBoolean isHurried = new AtomicBoolean();

  /** Events up to this count are sent without waiting for more. */
  private final AtomicLong flushUpTo = new AtomicLong();

  private final AtomicLong reportsRequested = new AtomicLong();
  private volatile long reportsDone;

  private Connection connection;
  private UsageReporter usage;
  private long quietUntil;
  private boolean isFailing;
  private volatile boolean isStopping;
  private volatile boolean isStopped;
  private volatile String lastFailure;

  Sender(Config config, Clock clock, Http http, Requests requests, Recorder recorder) {
    this.clock = clock;
    this.http = http;
    this.requests = requests;
    this.recorder = recorder;
    endpoints = config.session().endpoints().size();
    hasFallbacks = config.session().fallbacks() > 0;
    isOnDemand = config.isOnDemand();
    uploads =
        new Uploads(
            EventIds::randomPrefix,
            endpoints,
            () -> ThreadLocalRandom.current().nextDouble(),
            recorder.losses());
  }

  void start(Connection given) {
    connection = given;
    usage = new UsageReporter(clock, requests, connection, recorder.counts(), this::send);
    thread.start();
  }

  long sent() {
    return uploads.sent();
  }

  long unsent() {
    return isStopped ? 0 : recorder.recorded() - uploads.settled();
  }

  /** Why the last upload failed, or null. */
  String lastFailure() {
    return lastFailure;
  }

  /** Ends a pause after a failure. */
  void hurry() {
    isHurried.set(true);
    LockSupport.unpark(thread);
  }

  /** Returns whether everything that was recorded before is settled. */
  boolean flush(long timeout) throws InterruptedException {
    long report = isOnDemand ? reportsRequested.incrementAndGet() : 0;
    long target = requestFlush();
    progress.await(() -> isStopped || (isSettled(target) && reportsDone >= report), timeout);
    return isSettled(target);
  }

  /** Says goodbye on the caller's thread, and flushes while there is progress. */
  void drain(long idleMax, long totalMax) throws InterruptedException {
    long settled = uploads.settled();
    long target = requestFlush();
    long progressAt = clock.now();
    long deadline = progressAt + totalMax;
    usage.sayGoodbye(endpoints);
    while (!isSettled(target)) {
      long before = settled;
      long timeout = Math.max(0, Math.min(progressAt + idleMax, deadline) - clock.now());
      if (clock.now() >= deadline
          || !progress.await(() -> isSettled(target) || uploads.settled() > before, timeout)) {
        return;
      }
      settled = uploads.settled();
      progressAt = clock.now();
    }
  }

  /** Counts what is left as lost. */
  void stop() throws InterruptedException {
    isStopping = true;
    thread.interrupt();
    progress.await(() -> isStopped, STOP_MAX);
  }

  private long requestFlush() {
    long target = recorder.recorded();
    flushUpTo.accumulateAndGet(target, Math::max);
    hurry();
    return target;
  }

  private boolean isSettled(long target) {
    return isStopped || uploads.settled() >= target;
  }

  private void run() {
    while (!isStopping) {
      try {
        step();
      } catch (InterruptedException e) {
        // Only stop() means it, and the loop checks for that.
      } catch (RuntimeException | Error e) {
        Log.error("the thread that uploads events failed, and will retry", e);
        LockSupport.parkNanos(SECOND);
      }
    }
    recorder.close();
    uploads.abandon();
    isStopped = true;
    progress.changed();
  }

  private void step() throws InterruptedException {
    long now = clock.now();
    if (isHurried.getAndSet(false)) {
      uploads.hurry();
    }
    if (recorder.isFilling() || uploads.settled() < flushUpTo.get()) {
      uploads.stopGathering();
    }
    Recorder.Queued event;
    while (uploads.haveRoom() && (event = recorder.poll()) != null) {
      uploads.add(event, now);
    }
    if (hasFallbacks) {
      uploads.prefer(connection.endpoint());
    }
    Uploads.Upload upload = uploads.next(now);
    if (upload != null) {
      upload(upload);
    }
    long requested = reportsRequested.get();
    if (requested > reportsDone) {
      usage.reportAll();
      reportsDone = requested;
    }
    progress.changed();
    usage.reportIfDue();
    warn(now);
    // Waiting for a response can consume the unpark of hurry().
    if (upload == null && !isHurried.get()) {
      recorder.awaitFilling(Math.min(uploads.wakeAt() - clock.now(), SECOND));
      if (Thread.interrupted()) {
        throw new InterruptedException();
      }
    }
  }

  private void upload(Uploads.Upload upload) throws InterruptedException {
    Fetch.Response response = send(requests.upload(upload), UPLOAD_MAX);
    Failure failure = response.failure();
    if (failure == null) {
      try {
        uploads.onResponse(Fields.of(Json.read(response.body())), clock.now());
        lastFailure = null;
        isFailing = false;
        return;
      } catch (InvalidDataException e) {
        failure = http.failure(e);
      }
    }
    // A 429 is flow control. Other failures are logged once per outage.
    if (!isFailing && failure.status() != 429) {
      isFailing = true;
      Log.warn("cannot upload events: " + failure.message());
    }
    lastFailure = failure.message();
    uploads.onFailure(failure, clock.now());
  }

  private void warn(long now) {
    String warning = now < quietUntil ? null : recorder.losses().warning();
    if (warning != null) {
      quietUntil = now + WARNING_INTERVAL;
      Log.warn(warning);
    }
  }

  private Fetch.Response send(HttpRequest request, long timeout) throws InterruptedException {
    BlockingQueue<Fetch.Response> result = new ArrayBlockingQueue<>(1);
    Fetch fetch = new Fetch(http, Runnable::run, RESPONSE_BYTES_MAX, result::add);
    try {
      fetch.start(http.forRequests(), request);
      Fetch.Response response = result.poll(timeout, TimeUnit.NANOSECONDS);
      if (response == null) {
        return new Fetch.Response(
            Failure.of(Failure.Kind.TIMEOUT, "the node took too long to answer"), 0, null, null);
      }
      if (response.failure() != null && response.failure().isDenied()) {
        connection.reloadToken();
      }
      return response;
    } finally {
      fetch.cancel();
    }
  }
}
