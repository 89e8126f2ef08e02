package pennon;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import pennon.internal.Backend;
import pennon.internal.Current;
import pennon.internal.Log;
import pennon.internal.eval.Snapshot;
import pennon.internal.events.Recorder;
import pennon.internal.session.Clock;
import pennon.internal.session.Held;
import pennon.internal.session.Link;
import pennon.internal.session.Nanos;

/**
 * Streams a snapshot on background threads, and evaluates flags on the calling thread. Create one
 * per process and share it.
 *
 * <pre>{@code
 * try (Client flags = Client.builder("http://127.0.0.1:7400").environment("production").connect()) {
 *   boolean isNew = flags.isEnabled("checkout.new-ui", Subject.of("user-42", Map.of("country", "DE")));
 * }
 * }</pre>
 */
public class Client extends Flags implements AutoCloseable {
  private static final Duration FLUSH_TIMEOUT = Duration.ofSeconds(5);

  /** How long a client that starts from a cache waits for a node. */
  private static final long SETTLE_MAX = Nanos.SECOND;

  /** Responses that retrying is unlikely to change. */
  private static final Set<Integer> FINAL_STATUSES = Set.of(401, 403, 404, 407);

  final Current current;
  private final String environment;
  private final Backend backend;

  Client(
      String environment,
      Clock clock,
      StalePolicy stalePolicy,
      Recorder recorder,
      Current current,
      Backend backend,
      ReadLog readLog) {
    super(clock, stalePolicy, recorder, new StaleReads(stalePolicy), readLog);
    this.environment = environment;
    this.current = current;
    this.backend = backend;
  }

  /** Starts configuring a client. Each argument is a node's URL, or several separated by commas. */
  public static ClientBuilder builder(String... urls) {
    return builder(List.of(urls));
  }

  /** As {@link #builder(String...)}. */
  public static ClientBuilder builder(List<String> urls) {
    return new ClientBuilder(urls);
  }

  /**
   * Starts configuring a client from {@code PENNON_URL}, {@code PENNON_FALLBACK_URL}, {@code
   * PENNON_ENV}, {@code PENNON_TOKEN} or {@code PENNON_TOKEN_FILE}, {@code PENNON_CA_FILE}, {@code
   * PENNON_PROXY}, {@code PENNON_ON_DEMAND} and {@code PENNON_LIVE_REVIEW}.
   *
   * @throws IllegalArgumentException if {@code PENNON_URL} is not set
   */
  public static ClientBuilder fromEnv() {
    return ClientBuilder.fromVariables(System.getenv());
  }

  @Override
  final Held held() {
    return current.held();
  }

  /** The key of the environment; {@code test} in a {@link TestClient}. */
  public String environment() {
    return environment;
  }

  /**
   * The current snapshot, so that one request sees one version. Make a new pin for each request.
   *
   * <p>Past the staleness bound, a pin logs a warning and follows kill switches: if a flag or one
   * of its prerequisites was disabled since, it returns what the client returns for that flag. No
   * other change reaches it.
   */
  public Flags pin() {
    return new Pin(this, null);
  }

  /** A {@link #pin} with this subject, which can also track its outcomes. One for each request. */
  public SubjectFlags forSubject(Subject subject) {
    return new SubjectFlags(this, subject);
  }

  /** As {@link #forSubject(Subject)}, for a subject without attributes. */
  public SubjectFlags forSubject(String subjectKey) {
    return forSubject(Subject.of(subjectKey));
  }

  /** Queues an outcome for experiments. An invalid one counts as dropped. */
  public void track(String metric, Subject subject) {
    recorder.track(metric, attributes(subject).key(), null, null, null);
  }

  /** As {@link #track(String, Subject)}, with the value for a sum metric. */
  public void track(String metric, Subject subject, double value) {
    recorder.track(metric, attributes(subject).key(), value, null, null);
  }

  /**
   * As {@link #track(String, Subject)}, with attributes. Only those that a metric's filter or an
   * experiment's unit names are sent.
   */
  public void track(String metric, Subject subject, Map<String, ?> attributes) {
    recorder.track(metric, attributes(subject).key(), null, attributes, null);
  }

  /** As {@link #track(String, Subject, Map)}, with the value for a sum metric. */
  public void track(String metric, Subject subject, double value, Map<String, ?> attributes) {
    recorder.track(metric, attributes(subject).key(), value, attributes, null);
  }

  /**
   * As {@link #track(String, Subject, Map)}, with an id, such as an order's. An outcome counts once
   * for each metric and id, even if another process or a page tracks it too.
   *
   * @param id text, a number, or an object with its own {@code toString}, such as a UUID. With null
   *     or empty text, each call counts.
   */
  public void track(String metric, Subject subject, Map<String, ?> attributes, Object id) {
    recorder.track(metric, attributes(subject).key(), null, attributes, id);
  }

  /** As {@link #track(String, Subject, Map, Object)}, with the value for a sum metric. */
  public void track(
      String metric, Subject subject, double value, Map<String, ?> attributes, Object id) {
    recorder.track(metric, attributes(subject).key(), value, attributes, id);
  }

  /**
   * Calls back on a background thread when flags change. A slow callback gets fewer, larger changes
   * and delays nothing else. Exceptions are logged.
   */
  public Subscription onChange(Consumer<Change> callback) {
    Objects.requireNonNull(callback, "callback");
    record Seen(Snapshot snapshot, boolean hasHost) {}
    Seen none = new Seen(Snapshot.empty(), true);

    return current.watch(
        () ->
            Optional.ofNullable(held())
                .map(held -> new Seen(held.snapshot(), held.isConfirmed()))
                .orElse(none),
        (before, after) -> {
          Set<String> flags = new TreeSet<>(after.snapshot.changedSince(before.snapshot));
          if (after.hasHost && !before.hasHost) {
            flags.addAll(after.snapshot.flagsNaming("$host"));
          }
          if (!flags.isEmpty()) {
            callback.accept(new Change(after.snapshot.version(), List.copyOf(flags)));
          }
        });
  }

  /** As {@link #onChange}, when the snapshot becomes fresh (true) or stale (false). */
  public Subscription onFreshness(Consumer<Boolean> callback) {
    Objects.requireNonNull(callback, "callback");
    return current.watch(this::isFresh, (before, after) -> callback.accept(after));
  }

  /** As {@link #onChange}, when {@link Status#health} changes. */
  public Subscription onHealth(Consumer<Health> callback) {
    Objects.requireNonNull(callback, "callback");
    return current.watch(
        () -> Status.health(current.isClosed(), current.link(), held(), clock.now()),
        (before, after) -> callback.accept(after));
  }

  /** The state of the connection, the cache and event uploads. */
  public Status status() {
    return new Status(current, clock.now(), recorder, backend);
  }

  /**
   * Waits until this version or a later one is applied.
   *
   * @throws TimeoutException after the timeout, or at once if the client is closed
   */
  public void waitFor(long version, Duration timeout)
      throws InterruptedException, TimeoutException {
    if (!current.await(() -> held() != null && held().version() >= version, Nanos.of(timeout))) {
      throw new TimeoutException(
          "version "
              + version
              + " did not arrive within "
              + timeout.toMillis()
              + " ms: "
              + status());
    }
  }

  /**
   * Waits until the snapshot is fresh.
   *
   * @throws TimeoutException after the timeout, or at once if the client is closed
   */
  public void waitUntilFresh(Duration timeout) throws InterruptedException, TimeoutException {
    if (!current.await(this::isFresh, Nanos.of(timeout))) {
      throw new TimeoutException(
          "no fresh snapshot within " + timeout.toMillis() + " ms: " + status());
    }
  }

  /** As {@link #flush(Duration)}, for up to five seconds. */
  public long flush() throws InterruptedException, TimeoutException {
    return flush(FLUSH_TIMEOUT);
  }

  /**
   * Waits until the queued events are sent. An on-demand client also sends its counts; a failed
   * report is no error.
   *
   * @return the number of events that were dropped or rejected since the last flush
   * @throws TimeoutException if some are still queued; the client keeps sending them
   */
  public long flush(Duration timeout) throws InterruptedException, TimeoutException {
    backend.flush(Nanos.of(timeout));
    String warning = recorder.losses().warning();
    if (warning != null) {
      Log.warn(warning);
    }
    return recorder.losses().take();
  }

  /**
   * Disconnects, writes the cache and sends the remaining events and counts. It gives up on events
   * after five seconds without progress, or a minute in all. Evaluations go on with the last
   * snapshot, and the first stale one logs a warning.
   */
  @Override
  public void close() {
    staleReads.markClosed();
    backend.close();
  }

  /**
   * Waits for the first snapshot, or until every endpoint has refused the client or its thread has
   * failed.
   */
  final void awaitStart(Duration timeout, int endpoints) throws IOException, InterruptedException {
    boolean isRestored = held() != null;
    current.await(
        () -> held() != null || isRefusedBy(endpoints) || current.crash() != null,
        Nanos.of(timeout));
    Throwable crash = current.crash();
    if (held() == null && crash != null) {
      throw new IOException(
          "cannot get flags from Pennon: the client's thread failed: " + crash, crash);
    }
    if (held() == null) {
      String why =
          status()
              .lastError()
              .orElse(
                  "no response within " + timeout.toMillis() + " ms [" + status().endpoint() + "]");
      throw new IOException("cannot get flags from Pennon: " + why);
    }
    if (isRestored) {
      long wait = Math.min(Nanos.of(timeout), SETTLE_MAX);
      current.await(() -> isFresh() || current.link().failures() > 0, wait);
    }
  }

  private boolean isRefusedBy(int endpoints) {
    Link link = current.link();
    return link.failures() >= endpoints && FINAL_STATUSES.contains(link.lastFailure().status());
  }

  private boolean isFresh() {
    Held held = held();
    return held != null && held.isFresh(clock.now());
  }
}
