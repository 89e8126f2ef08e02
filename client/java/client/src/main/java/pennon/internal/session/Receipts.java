package pennon.internal.session;

import static pennon.internal.session.Nanos.MILLISECOND;
import static pennon.internal.session.Nanos.NEVER;
import static pennon.internal.session.Nanos.SECOND;
import static pennon.internal.session.Nanos.clamp;
import static pennon.internal.session.Nanos.scaled;

/** Decides when to send a receipt: one at a time, and one per heartbeat unless the node asks. */
final class Receipts {
  static final long NONE = -1;

  private static final long SEND_MAX = 5 * SECOND;
  private static final long GAP_MIN = 50 * MILLISECOND;
  private static final long GAP_MAX = 300 * SECOND;
  private static final int DOUBLINGS_MAX = 6;

  private record InFlight(long id, long version, long until) {}

  /** This client's fraction of the heartbeat interval, which spreads the receipts of a fleet. */
  private final double fraction;

  private long lastId;

  /** The heartbeat interval; 0 while there is no node to tell. */
  private long gap;

  private long dueAt = NEVER;
  private long askedVersion = NONE;
  private long sentAt = NONE;
  private InFlight inFlight;
  private int failures;

  Receipts(double fraction) {
    this.fraction = fraction;
  }

  boolean areOpen() {
    return gap > 0;
  }

  void open(long heartbeat) {
    gap = clamp(heartbeat, GAP_MIN, GAP_MAX);
  }

  void close() {
    gap = 0;
    askedVersion = NONE;
    if (inFlight != null) {
      inFlight = null;
      dueAt = 0;
    }
  }

  void changed(long now) {
    if (dueAt == NEVER) {
      dueAt = now + scaled(gap, fraction);
    }
  }

  void hurry() {
    if (dueAt != NEVER) {
      dueAt = 0;
    }
  }

  void ask(long version) {
    askedVersion = Math.max(askedVersion, version);
  }

  /** Returns false for a receipt that was given up. */
  boolean ended(long id, boolean arrived) {
    if (inFlight == null || inFlight.id != id) {
      return false;
    }
    if (arrived) {
      failures = 0;
      askedVersion = askedVersion > inFlight.version ? askedVersion : NONE;
    } else {
      failures = Math.min(failures + 1, DOUBLINGS_MAX);
      dueAt = 0;
    }
    inFlight = null;
    return true;
  }

  /** The id of a receipt to send now, or {@link #NONE}. */
  long next(long applied, long now) {
    if (inFlight != null && now >= inFlight.until) {
      ended(inFlight.id, false);
    }
    if (inFlight != null || wakeAt(applied) > now) {
      return NONE;
    }
    inFlight = new InFlight(++lastId, applied, now + SEND_MAX);
    dueAt = NEVER;
    sentAt = now;
    return lastId;
  }

  long wakeAt(long applied) {
    if (inFlight != null) {
      return inFlight.until;
    }
    if (!areOpen()) {
      return NEVER;
    }
    boolean isAsked = askedVersion != NONE && askedVersion <= applied;
    if (isAsked && failures == 0) {
      return 0;
    }
    long due = isAsked ? 0 : dueAt;
    return sentAt == NONE ? due : Math.max(due, sentAt + Math.min(gap << failures, GAP_MAX));
  }
}
