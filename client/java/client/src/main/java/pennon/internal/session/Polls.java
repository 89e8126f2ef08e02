package pennon.internal.session;

import static pennon.internal.session.Nanos.SECOND;
import static pennon.internal.session.Nanos.scaled;

import pennon.Polling;

/** Decides when polls replace streams that a proxy buffers or cuts. */
final class Polls {
  /** After this many blocked streams in a row, streams are tried only now and then. */
  private static final int BLOCKED_MAX = 3;

  private static final long RETRY_FIRST = 60 * SECOND;
  private static final long RETRY_MAX = 15 * 60 * SECOND;

  private final Polling mode;
  private final Draws draws;
  private int blocked;
  private boolean isOnceNext;

  /** Whether streams and polls alternate, until a stream works or the limit is reached. */
  private boolean isProbing;

  /** The time between two tries of a stream while polls replace them; otherwise 0. */
  private long streamPause;

  private long streamAt;

  Polls(Polling mode, Draws draws) {
    this.mode = mode;
    this.draws = draws;
  }

  boolean areOn() {
    return mode == Polling.ONLY || isProbing || streamPause > 0;
  }

  boolean areProbing() {
    return isProbing;
  }

  boolean isNext(long now) {
    if (mode != Polling.AUTO) {
      return mode == Polling.ONLY;
    }
    return streamPause > 0 ? now < streamAt : isOnceNext || blocked >= BLOCKED_MAX;
  }

  void streamWorked() {
    pollFailed();
    streamPause = 0;
  }

  /** Returns whether a poll comes next. */
  boolean streamBlocked(boolean timedOut, long now) {
    blocked = Math.min(blocked + 1, BLOCKED_MAX);
    isOnceNext |= timedOut || isProbing;
    if (streamPause > 0) {
      streamPause = Math.min(streamPause * 2, RETRY_MAX);
      streamAt = now + streamPause;
    }
    return isNext(now);
  }

  void pollWorked(long now) {
    isOnceNext = false;
    if (mode != Polling.AUTO || streamPause > 0) {
      return;
    }
    isProbing = blocked < BLOCKED_MAX;
    if (!isProbing) {
      streamPause = scaled(RETRY_FIRST, 1 + draws.next());
      streamAt = now + streamPause;
    }
  }

  /** The cause may not be specific to streams. */
  void pollFailed() {
    blocked = 0;
    isOnceNext = false;
    isProbing = false;
  }

  long interval(long bound) {
    return scaled(bound / 3, draws.atLeast(0.75));
  }

  /** Whether the last stream brought nothing. */
  boolean hasBlocked() {
    return blocked > 0;
  }
}
