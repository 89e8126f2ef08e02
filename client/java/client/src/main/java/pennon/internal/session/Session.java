package pennon.internal.session;

import static pennon.internal.session.Nanos.MILLISECOND;
import static pennon.internal.session.Nanos.NEVER;
import static pennon.internal.session.Nanos.SECOND;
import static pennon.internal.session.Nanos.plus;
import static pennon.internal.session.Nanos.scaled;

import java.util.ArrayList;
import java.util.List;
import java.util.function.DoubleSupplier;
import pennon.Polling;

/**
 * The state machine of one client's streams and polls. It has no clock and does no IO, and it must
 * reproduce the traces of the conformance kit.
 */
public final class Session {
  /** The longest pause before another endpoint is tried. */
  private static final long MOVE_MAX = 100 * MILLISECOND;

  private static final long HEARTBEAT_MAX = 2 * SECOND;

  /**
   * The options that a session depends on.
   *
   * @param fallbacks how many of the last endpoints are fallbacks
   * @param stalenessMax {@link Nanos#NEVER} if the application sets no bound
   * @param preloads whether to get a full snapshot with a poll, which is compressed, and then
   *     stream from its version; off in the traces
   */
  public record Settings(
      String environment,
      List<String> endpoints,
      int fallbacks,
      long stalenessMax,
      Polling polling,
      boolean preloads) {
    public int firstChoices() {
      return endpoints.size() - fallbacks;
    }
  }

  private final Settings settings;
  private final Draws draws;
  private final Endpoints endpoints;
  private final Receipts receipts;
  private final Polls polls;
  private final Saves saves = new Saves();
  private final Replica replica;
  private final List<Effect> effects = new ArrayList<>();

  /** Null before the start, and between attempts. */
  private Attempt attempt;

  private long attempts;
  private long beganAt;
  private long nextAttemptAt = NEVER;
  private long probeAt = NEVER;
  private long versionInFlight;
  private Long acknowledged;
  private long failures;
  private Failure lastFailure;
  private boolean isTokenRejected;

  /** Whether the token was replaced after the last attempt began. */
  private boolean hasOldToken;

  /** Whether the attempt is the poll before a stream. */
  private boolean isPreloading;

  /** Whether the held snapshot came from that poll and is not published yet. */
  private boolean isWithheld;

  public Session(Settings settings, DoubleSupplier random) {
    this.settings = settings;
    draws = new Draws(random);
    endpoints = new Endpoints(settings.endpoints.size(), settings.firstChoices(), draws);
    receipts = new Receipts(draws.next());
    polls = new Polls(settings.polling, draws);
    replica = new Replica(settings, endpoints, receipts, saves);
  }

  /** Null before the first snapshot. */
  public Held held() {
    return replica.held();
  }

  public int endpoint() {
    return endpoints.current();
  }

  public boolean isAtFallback() {
    return endpoints.isAtFallback();
  }

  /** The probes for this session's start. */
  public Probes probes(long now) {
    int count = settings.endpoints.size();
    if (settings.fallbacks == 0) {
      return new Probes(count, endpoint(), now);
    }
    int fallback = settings.firstChoices() + draws.index(settings.fallbacks);
    return new Probes(count, settings.firstChoices(), endpoint(), fallback, now);
  }

  /** Sets the endpoint of the first attempt. Call it before the start. */
  public void startAt(int endpoint) {
    endpoints.select(endpoint);
  }

  public Link link() {
    boolean isConnected = attempt != null && attempt.hello != null;
    return new Link(
        settings.endpoints.get(endpoint()),
        isConnected,
        polls.areOn(),
        isTokenRejected,
        acknowledged,
        failures,
        lastFailure);
  }

  /** Requests carry a new token from now on. Ask {@link #wakeAt} again afterwards. */
  public void tokenChanged(long now) {
    hasOldToken = true;
    if (isTokenRejected) {
      endpoints.reset();
      if (attempt == null) {
        nextAttemptAt = now;
      }
    }
  }

  /** When the next tick is due. */
  public long wakeAt(long now) {
    long at = attempt == null ? nextAttemptAt : attempt.deadline(endpoints.otherAt()).at();
    Held held = held();
    if (held != null && held.isFresh(now)) {
      // Subscribers hear when the snapshot turns stale.
      at = Math.min(at, plus(now + 1, held.bound() - held.proof().age(now)));
    }
    if (mayAcknowledge()) {
      at = Math.min(at, receipts.wakeAt(held.version()));
    }
    return Math.min(at, Math.min(saves.wakeAt(), probeAt));
  }

  public List<Effect> onEvent(Event event, long now) {
    effects.clear();
    dispatch(event, now);
    // A preloaded snapshot waits until the stream opens or fails, so that `--ack delivered` counts
    // a client that is ready.
    if (isWithheld && (attempt == null || attempt.hello != null)) {
      isWithheld = false;
      effects.add(new Effect.Publish());
    }
    // After Publish: a receipt names only a version that evaluations can read.
    long receipt = mayAcknowledge() ? receipts.next(held().version(), now) : Receipts.NONE;
    if (receipt != Receipts.NONE) {
      versionInFlight = replica.deliveredVersion();
      effects.add(new Effect.Acknowledge(receipt, endpoint(), versionInFlight));
    }
    if (held() != null && saves.next(now)) {
      effects.add(new Effect.Save());
    }
    probeIfDue(now);
    return List.copyOf(effects);
  }

  private void probeIfDue(long now) {
    if (!isAtFallback()) {
      probeAt = NEVER;
    } else if (probeAt == NEVER) {
      probeAt = now + Endpoints.RETURN_INTERVAL;
    } else if (now >= probeAt) {
      probeAt = now + Endpoints.RETURN_INTERVAL;
      effects.add(new Effect.Probe());
    }
  }

  private void dispatch(Event event, long now) {
    if (event instanceof Event.Restored restored && attempts == 0) {
      publishIf(replica.restore(restored));
    } else if (event instanceof Event.Caching) {
      saves.enable();
    } else if (event instanceof Event.Start && attempts == 0) {
      connect(now);
    } else if (event instanceof Event.Tick) {
      onTick(now);
    } else if (event instanceof Event.Reached reached && isDialing(reached.attempt())) {
      long time = held() == null || polls.areOn() ? hurriedHello() : Attempt.HELLO_MAX;
      attempt.reached(Math.min(time, patience(now)), now);
    } else if (event instanceof Event.Requested requested && isDialing(requested.attempt())) {
      long time = attempt.isPoll ? helloTime(now) : Math.min(helloTime(now), patience(now));
      attempt.requested(time, attempt.isPoll ? 1 : draws.atLeast(0.75), now);
    } else if (event instanceof Event.Bytes bytes && isOpen(bytes.attempt())) {
      attempt.heard(now);
    } else if (event instanceof Event.Received received && isOpen(received.attempt())) {
      onReceived(received, now);
    } else if (event instanceof Event.Visible visible && isOpen(visible.attempt())) {
      attempt.heard(now);
      attempt.visibility = visible.visibility();
    } else if (event instanceof Event.Proposed proposed
        && isOpen(proposed.attempt())
        && held() != null) {
      effects.add(new Effect.Review(proposed.data(), held().snapshot()));
    } else if (event instanceof Event.Polled polled && isOpen(polled.attempt()) && attempt.isPoll) {
      onPolled(polled, now);
    } else if (event instanceof Event.Failed failed && isCurrent(failed.attempt())) {
      onFailed(failed.failure(), now);
    } else if (event instanceof Event.ReceiptEnded ended) {
      if (receipts.ended(ended.receipt(), ended.arrived()) && ended.arrived()) {
        acknowledged =
            acknowledged == null ? versionInFlight : Math.max(acknowledged, versionInFlight);
      }
    } else if (event instanceof Event.Saved saved) {
      saves.saved(saved.done());
    } else if (event instanceof Event.ProbedFresh fresh
        && endpoints.returnTo(fresh.endpoint(), now)) {
      disconnect(now);
    }
  }

  private boolean isCurrent(long id) {
    return attempt != null && attempt.id == id;
  }

  private boolean isDialing(long id) {
    return isCurrent(id) && !attempt.isRequested();
  }

  private boolean isOpen(long id) {
    return isCurrent(id) && attempt.isRequested();
  }

  /** Whether the node of the stream, or of the last poll, is in the held snapshot's cluster. */
  private boolean mayAcknowledge() {
    if (held() == null) {
      return false;
    }
    if (attempt == null) {
      return receipts.areOpen();
    }
    return attempt.hello != null && attempt.hello.clusterId().equals(held().clusterId());
  }

  /** Whether the client has left a node, and has a choice of others. It may miss a kill switch. */
  private boolean isInHaste(long now) {
    boolean isMoving = held() != null && attempts > 1;
    // One stream that is given up early is enough. Several would make a busy cluster's client poll.
    boolean streamsWork = !polls.hasBlocked() && !polls.areOn();
    boolean hasChoice = endpoints.hasUntried(now) || endpoints.mayHaveOthersBehind();
    return isMoving && streamsWork && hasChoice;
  }

  /** The longest time for a handshake, and for a hello. */
  private long patience(long now) {
    if (isInHaste(now)) {
      return Attempt.HASTE;
    }
    // A node that is silent may hang, so the next one gets its turn early. Once all have failed,
    // they may be overloaded or the link slow, and leaving early would only repeat the work.
    return endpoints.hasUntried(now) ? Attempt.HELLO_FIRST : Attempt.HELLO_MAX;
  }

  private long hurriedHello() {
    return Attempt.helloWhilePolling(held() == null ? 0 : held().bound());
  }

  private long helloTime(long now) {
    if (isPreloading || isWithheld) {
      return Attempt.HELLO_FIRST;
    }
    boolean isAuto = settings.polling == Polling.AUTO;
    if (attempt.isPoll) {
      if (held() == null) {
        return isAuto ? Attempt.HELLO_FIRST : Attempt.POLL_MAX;
      }
      // The stream before this poll may have timed out because the node hangs.
      return polls.areOn() ? Attempt.POLL_MAX : Attempt.HELLO_MAX;
    }
    if (held() == null || polls.areOn()) {
      return hurriedHello();
    }
    return isAuto
        ? Attempt.helloBeforeStale(held().proof().age(now), held().bound())
        : Attempt.HELLO_MAX;
  }

  private void onTick(long now) {
    if (attempt == null) {
      if (now >= nextAttemptAt) {
        connect(now);
      }
      return;
    }
    Attempt.Deadline deadline = attempt.deadline(endpoints.otherAt());
    if (now < deadline.at()) {
      return;
    }
    if (deadline.late() == Attempt.Late.RENEW) {
      reconnect(now);
    } else {
      leave(deadline.late().failure, deadline.late().setback, now);
    }
  }

  private void onFailed(Failure failure, long now) {
    if (failure.isDenied() && hasOldToken) {
      disconnect(now);
      return;
    }
    // A proxy may deny only the poll.
    isTokenRejected |= failure.isDenied() && !isPreloading;
    leave(failure, Endpoints.Setback.of(failure), now);
  }

  private void onReceived(Event.Received received, long now) {
    Message message = received.message();
    attempt.received(received.open(), now);
    attempt.works |=
        !(message instanceof Message.Hello hello) || hello.intent() == Message.Intent.NONE;
    if (attempt.works) {
      polls.streamWorked();
    }
    isTokenRejected = false;
    if (message instanceof Message.Goodbye goodbye) {
      // All clients of that node move now, so they spread out as far as freshness allows.
      long retry = Math.min(goodbye.retry(), Endpoints.RETRY_MAX);
      endpoints.away(retry, now);
      turn(held() == null ? retry : Math.min(retry, held().bound() / 4), now);
      return;
    }
    try {
      publishIf(
          replica.take(
              attempt, message, attempt.proof(received.open(), received.freshAge(), now), now));
    } catch (Replica.RejectedException e) {
      polls.streamWorked();
      leave(Failure.protocol(e.getMessage()), Endpoints.Setback.REFUSED, now);
    }
  }

  /** Treats a poll as a stream of a hello and one message. */
  private void onPolled(Event.Polled polled, long now) {
    isTokenRejected = false;
    attempt.visibility = polled.visibility();
    Proof proof = attempt.proof(0, polled.freshAge(), now);
    try {
      boolean isGreetingNew = replica.take(attempt, helloOf(polled), proof, now);
      boolean isMessageNew = replica.take(attempt, polled.message(), proof, now);
      if (isPreloading) {
        isWithheld = true;
        reconnect(now);
        return;
      }
      publishIf(isGreetingNew || isMessageNew);
    } catch (Replica.RejectedException e) {
      leave(Failure.protocol(e.getMessage()), Endpoints.Setback.REFUSED, now);
      return;
    }
    receipts.hurry();
    polls.pollWorked(now);
    long pause = polls.interval(held().bound());
    if (!polled.clusterId().equals(held().clusterId())) {
      receipts.close();
    }
    // A node that has lost the cluster still answers polls.
    if (polled.freshAge() > polled.bound() / 2 && endpoints.otherAt() <= now) {
      failures++;
      lastFailure = Attempt.Late.STALE.failure.at(settings.endpoints.get(endpoint()));
      endpoints.failed(new Endpoints.Setback(Endpoints.Setback.Kind.LATER, pause), now);
      turn(MOVE_MAX, now);
      return;
    }
    attempt = null;
    nextAttemptAt = polls.areProbing() ? now : plus(now, pause);
  }

  private Message.Hello helloOf(Event.Polled polled) {
    Message.Intent intent;
    long version;
    if (polled.message() instanceof Message.Full full) {
      intent = Message.Intent.FULL;
      version = full.version();
    } else if (polled.message() instanceof Message.Delta delta) {
      intent = Message.Intent.CHANGES;
      version = delta.to();
    } else {
      intent = Message.Intent.NONE;
      version = ((Message.Heartbeat) polled.message()).version();
    }
    long heartbeat = Math.min(polled.bound() / 4 / MILLISECOND * MILLISECOND, HEARTBEAT_MAX);
    return new Message.Hello(
        polled.clusterId(), settings.environment, intent, version, polled.bound(), heartbeat);
  }

  private void publishIf(boolean hasChanged) {
    if (hasChanged) {
      effects.add(new Effect.Publish());
    }
  }

  private void connect(long now) {
    Long since = replica.since();
    isPreloading = !isPreloading && shouldPreload(now);
    boolean isPoll = isPreloading || polls.isNext(now);
    if (!isPoll) {
      receipts.close();
    }
    beganAt = now;
    hasOldToken = false;
    attempts++;
    long dialTime = isInHaste(now) ? Attempt.HASTE : Attempt.DIAL_MAX;
    attempt = new Attempt(attempts, isPoll, since != null, dialTime, now);
    effects.add(
        new Effect.Connect(
            attempts, endpoint(), since, held() == null ? null : held().clusterId(), isPoll));
  }

  private void reconnect(long now) {
    effects.add(new Effect.Disconnect());
    connect(now);
  }

  /** Whether a stream would begin with a snapshot that a poll can replace. */
  private boolean shouldPreload(long now) {
    if (!settings.preloads
        || settings.polling != Polling.AUTO
        || polls.areOn()
        || polls.isNext(now)) {
      return false;
    }
    // No stream resumes from blocked flags, so they would arrive twice.
    return held() == null || (replica.since() == null && !held().isBlocked());
  }

  /** Gives the attempt up after a failure. */
  private void leave(Failure failure, Endpoints.Setback setback, long now) {
    if (isPreloading && attempt.isRequested()) {
      reconnect(now); // The endpoint is reachable, so the stream may work.
      return;
    }
    failures++;
    lastFailure = failure.at(settings.endpoints.get(endpoint()));
    if (pollsSameEndpoint(failure, now)) {
      disconnect(now);
      return;
    }
    // Sending a snapshot again costs the node much, so the full backoff applies.
    boolean isCostly = setback.equals(Endpoints.Setback.UNANSWERED) && attempt.awaitsFull();
    endpoints.failed(isCostly ? Endpoints.Setback.REFUSED : setback, now);
    turn(MOVE_MAX, now);
  }

  /** Notes what a failure says about streams, and returns whether a poll follows at once. */
  private boolean pollsSameEndpoint(Failure failure, long now) {
    boolean timedOut = failure.kind() == Failure.Kind.TIMEOUT;
    boolean wasPolling = polls.areOn();
    if (attempt.isPoll) {
      if (attempt.isRequested()) {
        polls.pollFailed();
      }
      return false;
    }
    if (attempt.hello != null) {
      return timedOut && !attempt.works && polls.streamBlocked(true, now) && wasPolling;
    }
    if (attempt.isRequested() && failure.status() == 0) {
      // After a first timeout the node may hang, so a client with a snapshot polls the next one.
      return polls.streamBlocked(timedOut, now) && (wasPolling || !timedOut || held() == null);
    }
    return wasPolling && polls.streamBlocked(false, now);
  }

  /** Moves to the next endpoint after a pause of up to {@code spread}. */
  private void turn(long spread, long now) {
    long earliest = endpoints.turn(beganAt, now);
    disconnect(Math.max(earliest, now + scaled(spread, draws.next())));
  }

  private void disconnect(long until) {
    receipts.close();
    attempt = null;
    isPreloading = false;
    nextAttemptAt = until;
    effects.add(new Effect.Disconnect());
  }
}
