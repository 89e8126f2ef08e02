package pennon.internal.io;

import java.net.http.HttpHeaders;
import java.net.http.HttpRequest;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.IntStream;
import pennon.internal.Current;
import pennon.internal.Log;
import pennon.internal.Threads;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.review.Proposals;
import pennon.internal.session.Clock;
import pennon.internal.session.Effect;
import pennon.internal.session.Event;
import pennon.internal.session.Held;
import pennon.internal.session.Link;
import pennon.internal.session.Message;
import pennon.internal.session.Messages;
import pennon.internal.session.Nanos;
import pennon.internal.session.Probes;
import pennon.internal.session.Proof;
import pennon.internal.session.Session;
import pennon.internal.session.Visibility;

/** Runs a session on one thread: passes it events, and carries out its effects. */
final class Connection {
  private static final int RESPONSE_BYTES_MAX = 64 << 10;
  private static final int LOGGED_MAX = 256;
  private static final int BLOCKED_LISTED_MAX = 5;

  private final Config config;
  private final Clock clock;
  private final Current current;
  private final Http http;
  private final Requests requests;
  private final Session session;
  private final Reviewer reviewer;

  /** Writes the cache elsewhere, and completes with whether that worked. */
  private final Function<Held, CompletableFuture<Boolean>> saver;

  private final Runnable onNewToken;
  private final ScheduledThreadPoolExecutor thread =
      new ScheduledThreadPoolExecutor(
          1, Threads.named("stream"), new ThreadPoolExecutor.DiscardPolicy());
  private final Set<String> loggedFailures = new HashSet<>();
  private Set<String> loggedBlocked = Set.of();

  private Proof provedBefore;
  private boolean wasFresh;
  private boolean isStaleLogged;

  /** Null once the session has started. */
  private Probes probes;

  private final List<Exchange> probeRequests = new ArrayList<>();
  private final List<Exchange> proposalReports = new ArrayList<>();

  private ScheduledFuture<?> timer;
  private long timerAt;
  private long tokenReadAt;
  private Exchange attempt;
  private Exchange receipt;
  private boolean isStopped;

  /** Null unless the node that last responded accepts usage reports. */
  private volatile Integer usageEndpoint;

  Connection(
      Config config,
      Clock clock,
      Current current,
      Http http,
      Requests requests,
      Proposals proposals,
      Function<Held, CompletableFuture<Boolean>> saver,
      Runnable onNewToken) {
    this.config = config;
    this.clock = clock;
    this.current = current;
    this.http = http;
    this.requests = requests;
    this.saver = saver;
    this.onNewToken = onNewToken;
    session = new Session(config.session(), () -> ThreadLocalRandom.current().nextDouble());
    reviewer = new Reviewer(clock, proposals, counts -> execute(() -> reportProposals(counts)));
    current.publish(session.link());
    thread.setRemoveOnCancelPolicy(true);
  }

  /** Applies the first events on the caller's thread, so that evaluations see them at once. */
  void start(List<Event> first) {
    for (Event event : first) {
      session.onEvent(event, clock.now()).forEach(this::perform);
    }
    // Loading the HTTP classes and the trust store must not count against any deadline.
    http.forStreams();
    probes = session.probes(clock.now());
    execute(this::probe);
  }

  /** Sends the probes that are due, or starts the session at the best endpoint. */
  private void probe() {
    if (probes.areDone(clock.now())) {
      session.startAt(probes.best());
      probes = null;
      cancelProbes();
      tell(new Event.Start());
      return;
    }
    for (int endpoint : probes.due(clock.now())) {
      sendProbe(
          endpoint,
          result -> {
            probes.onResult(endpoint, result, clock.now());
            probe();
          });
    }
    setTimer();
  }

  private void probeFirstChoice(int endpoint) {
    sendProbe(
        endpoint,
        result -> {
          if (result == Probes.Result.FRESH) {
            tell(new Event.ProbedFresh(endpoint));
          }
        });
  }

  private void sendProbe(int endpoint, Consumer<Probes.Result> onResult) {
    Exchange request =
        new Fetch(
            http,
            this::execute,
            RESPONSE_BYTES_MAX,
            response -> onResult.accept(resultOf(response)));
    probeRequests.add(request);
    request.start(http.forRequests(), requests.probe(endpoint));
  }

  private static Probes.Result resultOf(Fetch.Response response) {
    if (response.headers() == null) {
      return Probes.Result.FAILED;
    }
    return Probes.Result.of(
        response.status(), response.headers().firstValue("Pennon-Version").isPresent());
  }

  private void cancelProbes() {
    probeRequests.forEach(Exchange::cancel);
    probeRequests.clear();
  }

  CompletableFuture<Void> stop() {
    CompletableFuture<Void> stopped = new CompletableFuture<>();
    execute(
        () -> {
          isStopped = true;
          reviewer.stop();
          proposalReports.forEach(Exchange::cancel);
          cancelProbes();
          perform(new Effect.Disconnect());
          Link link = session.link();
          current.publish(
              new Link(
                  link.endpoint(),
                  false,
                  false,
                  link.tokenRejected(),
                  link.acknowledged(),
                  link.failures(),
                  link.lastFailure()));
          thread.shutdownNow();
          stopped.complete(null);
        });
    return stopped;
  }

  /** The session's endpoint. Any thread may ask. */
  int endpoint() {
    return config.session().endpoints().indexOf(current.link().endpoint());
  }

  Integer usageEndpoint() {
    return usageEndpoint;
  }

  boolean hasFlag(String key) {
    Held held = current.held();
    return held != null && held.snapshot().flag(key) != null;
  }

  /** Call it after any 401 or 403, on any thread. */
  void reloadToken() {
    if (config.token().reload()) {
      onNewToken.run();
      execute(
          () -> {
            session.tokenChanged(clock.now());
            setTimer();
          });
    }
  }

  private void reloadTokenHere() {
    tokenReadAt = clock.now();
    if (config.token().reload()) {
      onNewToken.run();
      session.tokenChanged(clock.now());
    }
  }

  private void execute(Runnable task) {
    thread.execute(() -> guarded(task));
  }

  /** The executor would swallow a failure. The session's deadlines recover from it. */
  private void guarded(Runnable task) {
    if (isStopped) {
      return;
    }
    try {
      task.run();
    } catch (RuntimeException | Error e) {
      current.crashed(e);
      Log.error("the connection's thread failed, and will retry", e);
      // Bytes may have been lost, so the stream must not continue.
      perform(new Effect.Disconnect());
      schedule(clock.now(), Nanos.SECOND);
    }
  }

  private void tell(Event event) {
    tell(event, clock.now());
  }

  private void tell(Event event, long now) {
    if (event instanceof Event.Failed failed && failed.failure().isDenied()) {
      reloadTokenHere();
    }
    session.onEvent(event, now).forEach(this::perform);
    if (!session.isAtFallback()) {
      cancelProbes();
    }
    Link link = session.link();
    logFailure(link);
    logFreshness();
    current.publish(link);
    if (!(event instanceof Event.Bytes)) {
      current.announce();
    }
    setTimer();
  }

  private void tick() {
    timer = null;
    if (probes != null) {
      probe();
      return;
    }
    if (session.link().tokenRejected() && clock.now() - tokenReadAt >= Nanos.SECOND) {
      reloadTokenHere();
    }
    tell(new Event.Tick());
  }

  /** Ticks at least once a second, because the executor's clock stops during suspend. */
  private void setTimer() {
    long now = clock.now();
    long wakeAt = probes != null ? probes.wakeAt() : session.wakeAt(now);
    long delay = Math.min(wakeAt - now, Nanos.SECOND);
    if (timer == null || now + delay < timerAt) {
      schedule(now, delay);
    }
  }

  private void schedule(long now, long delay) {
    if (timer != null) {
      timer.cancel(false);
    }
    timerAt = now + delay;
    timer = thread.schedule(() -> guarded(this::tick), delay, TimeUnit.NANOSECONDS);
  }

  private void perform(Effect effect) {
    if (effect instanceof Effect.Publish) {
      current.publish(session.held());
      logBlocked(session.held().snapshot().blocked());
    } else if (effect instanceof Effect.Connect connect) {
      connect(connect);
    } else if (effect instanceof Effect.Acknowledge acknowledge) {
      acknowledge(acknowledge);
    } else if (effect instanceof Effect.Save) {
      saver
          .apply(session.held())
          .whenComplete((done, e) -> execute(() -> tell(new Event.Saved(e == null && done))));
    } else if (effect instanceof Effect.Review review) {
      if (config.hasLiveReview()) {
        reviewer.offer(review);
      }
    } else if (effect instanceof Effect.Probe) {
      cancelProbes();
      IntStream.range(0, config.session().firstChoices()).forEach(this::probeFirstChoice);
    } else {
      cancel(attempt);
      cancel(receipt);
      attempt = null;
      receipt = null;
    }
  }

  private static void cancel(Exchange exchange) {
    if (exchange != null) {
      exchange.cancel();
    }
  }

  private void connect(Effect.Connect connect) {
    HttpRequest request =
        requests.connect(
            connect,
            blocked(),
            () -> {
              // Read here, before the request is written. A later time would make ages too low.
              long now = clock.now();
              execute(() -> tell(new Event.Requested(connect.attempt()), now));
            });
    if (connect.poll()) {
      attempt =
          new Fetch(
              http, this::execute, Messages.BYTES_MAX, response -> onPolled(connect, response));
      attempt.start(http.forRequests(), request);
    } else {
      attempt =
          new StreamExchange(
              http,
              this::execute,
              connect.attempt(),
              headers -> learn(connect, headers),
              this::tell);
      attempt.start(http.forStreams(), request);
    }
  }

  private void onPolled(Effect.Connect poll, Fetch.Response response) {
    attempt = null;
    if (response.failure() != null) {
      tell(new Event.Failed(poll.attempt(), response.failure()));
      return;
    }
    learn(poll, response.headers());
    Event event;
    try {
      event = polled(poll.attempt(), response);
    } catch (InvalidDataException e) {
      event = new Event.Failed(poll.attempt(), http.failure(e));
    }
    tell(event);
  }

  private Event polled(long id, Fetch.Response response) {
    HttpHeaders headers = response.headers();
    String clusterId =
        headers
            .firstValue("Pennon-Cluster")
            .orElseThrow(() -> new InvalidDataException("the header Pennon-Cluster is missing"));
    long bound = Nanos.ofMillis(required(headers, "Pennon-Staleness-Bound-Ms"));
    long age = Nanos.ofMillis(required(headers, "Pennon-Staleness-Ms"));
    if (response.status() == 304) {
      Message unchanged = new Message.Heartbeat(required(headers, "Pennon-Version"));
      return new Event.Polled(id, clusterId, bound, age, unchanged, null);
    }
    Fields body = Messages.parse(response.body());
    Message message = Messages.ofPoll(body, config.environment());
    Visibility visibility =
        body.has("visibility") ? Visibility.read(body.object("visibility")) : null;
    return new Event.Polled(id, clusterId, bound, age, message, visibility);
  }

  private static long required(HttpHeaders headers, String name) {
    long value = Http.number(headers, name);
    if (value < 0) {
      throw new InvalidDataException("the header " + name + " is missing or invalid");
    }
    return value;
  }

  private void learn(Effect.Connect connect, HttpHeaders headers) {
    usageEndpoint = headers.firstValue("Pennon-Usage").isPresent() ? connect.endpoint() : null;
  }

  private void acknowledge(Effect.Acknowledge acknowledge) {
    cancel(receipt);
    receipt =
        new Fetch(
            http,
            this::execute,
            RESPONSE_BYTES_MAX,
            response -> {
              if (response.failure() != null && response.failure().isDenied()) {
                reloadTokenHere();
              }
              tell(new Event.ReceiptEnded(acknowledge.receipt(), response.failure() == null));
            });
    receipt.start(http.forRequests(), requests.receipt(acknowledge, blocked()));
  }

  /** Ignores the response, because a failed report is never repeated. */
  private void reportProposals(List<Map<String, Object>> counts) {
    Exchange report = new Fetch(http, this::execute, RESPONSE_BYTES_MAX, response -> {});
    report.start(http.forRequests(), requests.proposalCounts(endpoint(), counts));
    proposalReports.add(report);
    // All have the same timeout, so the oldest is the one that is due.
    thread.schedule(
        () -> proposalReports.remove(0).cancel(), UsageReporter.REQUEST_MAX, TimeUnit.NANOSECONDS);
  }

  private Held blocked() {
    return session.held() != null && session.held().isBlocked() ? session.held() : null;
  }

  /** Logs each error once per outage. */
  private void logFailure(Link link) {
    Proof proof = session.held() == null ? null : session.held().proof();
    boolean isWorking =
        proof != provedBefore && proof != null && session.held().isFresh(clock.now());
    provedBefore = proof;
    if (isWorking || loggedFailures.size() > LOGGED_MAX) {
      loggedFailures.clear();
    }
    if (link.failures() != current.link().failures()
        && loggedFailures.add(link.lastFailure().message())) {
      Log.warn("reconnecting: " + link.lastFailure().message());
    }
  }

  /** Logs turning stale, and the recovery from that. A start from the cache is neither. */
  private void logFreshness() {
    Held held = session.held();
    boolean isFresh = held != null && held.isFresh(clock.now());
    if (wasFresh && !isFresh) {
      isStaleLogged = true;
      Log.warn(
          "flags are stale: no node confirmed version "
              + held.version()
              + " within the staleness bound");
    } else if (isStaleLogged && isFresh) {
      isStaleLogged = false;
      Log.info("flags are fresh again, at version " + held.version());
    }
    wasFresh = isFresh;
  }

  private void logBlocked(SortedMap<String, String> blocked) {
    List<String> added =
        blocked.keySet().stream().filter(flag -> !loggedBlocked.contains(flag)).toList();
    loggedBlocked = blocked.keySet();
    if (!added.isEmpty()) {
      Log.warn(
          added.size()
              + " flags return their defaults until this client or the nodes are upgraded, including "
              + String.join(", ", added.subList(0, Math.min(added.size(), BLOCKED_LISTED_MAX)))
              + "; cannot read "
              + blocked.get(added.get(0)));
    }
  }
}
