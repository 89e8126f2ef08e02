package pennon.internal.io;

import static pennon.internal.session.Nanos.SECOND;

import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import pennon.internal.Backend;
import pennon.internal.Current;
import pennon.internal.Log;
import pennon.internal.Threads;
import pennon.internal.events.Recorder;
import pennon.internal.session.Clock;
import pennon.internal.session.Event;

/** Starts and stops the threads of a connected client. */
public final class LiveBackend implements Backend {
  private static final long CACHE_MAX = 5 * SECOND;
  private static final long DRAIN_IDLE_MAX = 5 * SECOND;
  private static final long DRAIN_MAX = 60 * SECOND;

  private final Current current;
  private final Recorder recorder;
  private final Http http;
  private final Sender sender;
  private final Connection connection;
  private final CacheFile cache;

  /** All use of the cache file, so that a slow disk delays nothing else. */
  private final ExecutorService disk = Executors.newSingleThreadExecutor(Threads.named("cache"));

  private final Thread exitHook = Threads.named("exit").newThread(this::flushAtExit);
  private boolean isClosed;
  private volatile String cacheTimeout;

  public LiveBackend(Config config, Clock clock, Current current, Recorder recorder) {
    this.current = current;
    this.recorder = recorder;
    http = new Http(config);
    Requests requests = new Requests(config);
    sender = new Sender(config, clock, http, requests, recorder);
    CacheFile file =
        config.cacheFile() == null
            ? null
            : new CacheFile(
                config.cacheFile(), new CacheFormat(config.environment(), config.application()));
    cache = file;
    connection =
        new Connection(
            config,
            clock,
            current,
            http,
            requests,
            recorder.proposals(),
            held -> CompletableFuture.supplyAsync(() -> file.save(held), disk),
            sender::hurry);
  }

  /** {@code bootstrap} can be null. */
  public void start(Event.Restored bootstrap) {
    List<Event> first = new ArrayList<>(cache == null ? List.of() : loadCache());
    if (bootstrap != null) {
      first.add(bootstrap);
    }
    connection.start(first);
    if (current.held() != null && current.held().snapshot().hasSubstitutes()) {
      Log.warn(
          "the restored snapshot lacks some flags, which return their defaults until a node responds; request it with the header Pennon-State-Format: 3");
    }
    sender.start(connection);
    try {
      Runtime.getRuntime().addShutdownHook(exitHook);
    } catch (IllegalStateException e) {
      Log.warn("the JVM is exiting, so this client sends its last events only if it is closed");
    }
  }

  private List<Event> loadCache() {
    List<Event> events =
        await(
            CompletableFuture.supplyAsync(
                () -> {
                  List<Event> found = new ArrayList<>();
                  Optional.ofNullable(cache.load()).ifPresent(found::add);
                  if (cache.isWritable()) {
                    found.add(new Event.Caching());
                  }
                  return found;
                },
                disk),
            CACHE_MAX);
    if (events != null) {
      return events;
    }
    // The file may be newer than what a node sends, so it is not replaced either.
    cacheTimeout = "unreadable: timed out reading the cache file";
    Log.warn("the flag cache is not used: " + cacheTimeout);
    return List.of();
  }

  @Override
  public long eventsSent() {
    return sender.sent();
  }

  @Override
  public String cacheWarning() {
    return cache == null || cacheTimeout != null ? cacheTimeout : cache.warning();
  }

  @Override
  public void flush(long timeout) throws InterruptedException, TimeoutException {
    if (!sender.flush(timeout)) {
      throw new TimeoutException(
          sender.unsent()
              + " events were not sent in time and stay queued: "
              + Objects.requireNonNullElse(sender.lastFailure(), "no response yet"));
    }
  }

  @Override
  public synchronized void close() {
    if (isClosed) {
      return;
    }
    isClosed = true;
    boolean isExiting = !removeExitHook();
    CompletableFuture<Void> stopped = connection.stop();
    current.close();
    // An interrupt ends the wait for the nodes, but the rest must still happen.
    boolean isInterrupted = false;
    try {
      await(stopped, DRAIN_IDLE_MAX);
      drain();
    } catch (InterruptedException e) {
      isInterrupted = true;
    }
    if (cache != null) {
      disk.execute(cache::close);
    }
    disk.shutdown();
    try {
      sender.stop();
      disk.awaitTermination(CACHE_MAX, TimeUnit.NANOSECONDS);
    } catch (InterruptedException e) {
      isInterrupted = true;
    }
    http.close();
    report(recorder.losses().warning(), isExiting);
    if (isInterrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private boolean removeExitHook() {
    try {
      Runtime.getRuntime().removeShutdownHook(exitHook);
      return true;
    } catch (IllegalStateException e) {
      return false;
    }
  }

  /** Leaves the client running, because the application's own hooks may still serve requests. */
  private synchronized void flushAtExit() {
    if (isClosed) {
      return;
    }
    try {
      drain();
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
    report(recorder.losses().warning(), true);
    if (sender.unsent() > 0) {
      report(
          sender.unsent() + " exposures or outcomes were not sent before the JVM began to exit",
          true);
    }
  }

  private void drain() throws InterruptedException {
    CompletableFuture<Void> saved = CompletableFuture.completedFuture(null);
    if (cache != null && cacheTimeout == null) {
      saved = CompletableFuture.runAsync(() -> cache.saveIfNewer(current.held()), disk);
    }
    sender.drain(DRAIN_IDLE_MAX, DRAIN_MAX);
    await(saved, CACHE_MAX);
  }

  /**
   * Null after the timeout. An interrupt does not end the wait. {@code completeOnTimeout} would
   * start a thread that never ends.
   */
  private static <T> T await(CompletableFuture<T> future, long timeout) {
    long deadline = System.nanoTime() + timeout;
    try {
      return future.get(timeout, TimeUnit.NANOSECONDS);
    } catch (InterruptedException e) {
      T result = await(future, deadline - System.nanoTime());
      Thread.currentThread().interrupt();
      return result;
    } catch (ExecutionException e) {
      throw new CompletionException(e.getCause());
    } catch (TimeoutException e) {
      return null;
    }
  }

  /** Logging frameworks shut down in their own hooks, so a warning at exit goes to stderr. */
  private static void report(String warning, boolean isExiting) {
    if (warning != null && isExiting) {
      System.err.println("pennon: " + Log.oneLine(warning));
    } else if (warning != null) {
      Log.warn(warning);
    }
  }
}
