package pennon.internal.session;

import static pennon.internal.session.Nanos.MILLISECOND;
import static pennon.internal.session.Nanos.NEVER;
import static pennon.internal.session.Nanos.SECOND;
import static pennon.internal.session.Nanos.clamp;
import static pennon.internal.session.Nanos.minus;
import static pennon.internal.session.Nanos.plus;
import static pennon.internal.session.Nanos.scaled;
import static pennon.internal.session.Nanos.times;

/** One stream or poll: what its messages prove, and when it must be given up. */
final class Attempt {
  static final long HELLO_MAX = 10 * SECOND;
  static final long HELLO_FIRST = 4 * SECOND;
  static final long POLL_MAX = 30 * SECOND;

  static final long DIAL_MAX = 3 * SECOND;

  /** The longest time for each stage of an attempt whose node may be the second one that hangs. */
  static final long HASTE = SECOND;

  private static final long HELLO_MIN = SECOND;
  private static final long MESSAGE_MAX = 60 * SECOND;
  private static final long SILENCE_LONG = 3 * SECOND;
  private static final long SILENCE_MIN = 200 * MILLISECOND;
  private static final long SILENCE_MAX = 300 * SECOND;

  /** Streams are renewed, because ages drift with the rates of the two clocks. */
  private static final long STREAM_MAX = 15 * 60 * SECOND;

  enum Late {
    UNREACHED("connecting took too long", Endpoints.Setback.UNANSWERED),
    NO_HANDSHAKE("connecting took too long", Endpoints.Setback.REFUSED),
    NO_HELLO("the node took too long to answer", Endpoints.Setback.REFUSED),
    SILENT("the stream is unresponsive", Endpoints.Setback.UNANSWERED),
    SLOW("a message took too long to arrive", Endpoints.Setback.REFUSED),
    STALE("the node cannot prove that its state is fresh", Endpoints.Setback.UNANSWERED),
    RENEW("the stream is due for renewal", Endpoints.Setback.UNANSWERED);

    final Failure failure;
    final Endpoints.Setback setback;

    Late(String message, Endpoints.Setback setback) {
      failure = Failure.of(Failure.Kind.TIMEOUT, message);
      this.setback = setback;
    }
  }

  record Deadline(long at, Late late) {
    Deadline orEarlier(long otherAt, Late otherLate) {
      return otherAt < at ? new Deadline(otherAt, otherLate) : this;
    }
  }

  final long id;
  final boolean isPoll;
  private final boolean hasSince;

  /** The deadline until the hello arrives. */
  private Deadline opening;

  private long requestedAt = -1;
  private long renewAt;
  private long heardAt;
  private long messageAt;

  /** The shortest delay seen. Every age of this stream is too high by as much. */
  private long delay = NEVER;

  /** False while a buffering proxy may be holding back the data that the hello announced. */
  boolean works;

  /** Null until it arrives. */
  Message.Hello hello;

  /** The last one that the node sent, or null. It applies from the next message on. */
  Visibility visibility;

  private long helloAt;
  private long fullAwaitedAt = NEVER;
  private Proof best = Proof.NONE;

  Attempt(long id, boolean isPoll, boolean hasSince, long dialTime, long now) {
    this.id = id;
    this.isPoll = isPoll;
    this.hasSince = hasSince;
    opening = new Deadline(now + dialTime, Late.UNREACHED);
  }

  /** The time for a hello while polls keep a snapshot with this bound fresh. */
  static long helloWhilePolling(long bound) {
    return bound == 0 ? HELLO_FIRST : clamp(bound / 4, SILENCE_MIN, HELLO_MAX);
  }

  /** The time for a hello that leaves a poll enough time before the snapshot turns stale. */
  static long helloBeforeStale(long age, long bound) {
    if (age > bound) {
      return HELLO_FIRST;
    }
    return clamp(Math.max(bound - age - bound / 4, bound / 4), HELLO_MIN, HELLO_MAX);
  }

  void reached(long allowed, long now) {
    opening = new Deadline(now + allowed, Late.NO_HANDSHAKE);
  }

  void requested(long helloTime, double lifetimeFraction, long now) {
    opening = new Deadline(now + helloTime, Late.NO_HELLO);
    requestedAt = now;
    renewAt = now + scaled(STREAM_MAX, lifetimeFraction);
    heardAt = now;
    messageAt = now;
  }

  boolean isRequested() {
    return requestedAt >= 0;
  }

  void heard(long now) {
    heardAt = now;
  }

  void received(long open, long now) {
    heardAt = now;
    messageAt = now;
    delay = Math.min(delay, minus(minus(now, requestedAt), open));
  }

  /** A stream cannot be older than its request, even if the node's clock runs fast. */
  Proof proof(long open, long freshAge, long now) {
    return new Proof(requestedAt + Math.min(open, minus(now, requestedAt)), freshAge);
  }

  /** Whether the node may continue from the held snapshot. */
  boolean mayResume() {
    return hasSince || (hello != null && !awaitsFull());
  }

  /** A hello comes again when the staleness bound changes. */
  void greet(Message.Hello next, Proof proof, long now) {
    if (hello == null) {
      helloAt = now;
      best = proof;
    }
    hello = next;
    prove(proof);
  }

  void prove(Proof proof) {
    best = best.fresher(proof);
  }

  void awaitFull(long now) {
    fullAwaitedAt = Math.min(fullAwaitedAt, now);
  }

  void fullArrived() {
    fullAwaitedAt = NEVER;
  }

  boolean awaitsFull() {
    return fullAwaitedAt != NEVER;
  }

  /** {@code otherAt} is when another endpoint may be tried. */
  Deadline deadline(long otherAt) {
    if (hello == null) {
      return opening;
    }
    long silence = silenceMax();
    Deadline first = new Deadline(heardAt + silence, Late.SILENT);
    if (silence <= MESSAGE_MAX) {
      first = first.orEarlier(messageAt + MESSAGE_MAX, Late.SLOW);
    }
    first = first.orEarlier(renewAt, Late.RENEW);
    if (awaitsFull()) {
      return first.orEarlier(fullAwaitedAt + MESSAGE_MAX, Late.SLOW);
    }
    // From this age on, another node may be fresher.
    long aged = Math.min(Math.max(hello.bound() / 2, times(hello.heartbeat(), 2)), SILENCE_MAX);
    long settledAt = helloAt + aged;
    if (delay > aged / 2) {
      first = first.orEarlier(settledAt, Late.RENEW);
    }
    if (otherAt != NEVER) {
      return first.orEarlier(
          Math.max(Math.max(best.freshUntil(aged), settledAt), otherAt), Late.STALE);
    }
    if (heardAt > messageAt) {
      return first; // A large message that is in transit would never arrive.
    }
    // One address can lead to several nodes. Clients that went stale together are spread out.
    double spread = minus(renewAt, requestedAt + STREAM_MAX / 4 * 3) / (STREAM_MAX / 4.0);
    long retryAt = plus(helloAt, scaled(hello.bound(), 1 + spread));
    return first.orEarlier(Math.max(best.freshUntil(hello.bound()), retryAt), Late.RENEW);
  }

  private long silenceMax() {
    long threeHeartbeats = times(hello.heartbeat(), 3);
    // A busy node takes longer to put a snapshot together.
    long time =
        awaitsFull()
            ? threeHeartbeats
            : Math.min(threeHeartbeats, Math.max(SILENCE_LONG, threeHeartbeats / 2));
    return clamp(time, SILENCE_MIN, SILENCE_MAX);
  }
}
