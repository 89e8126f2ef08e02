package pennon.internal.session;

import static pennon.internal.session.Nanos.NEVER;
import static pennon.internal.session.Nanos.SECOND;

/** Decides when to write the disk cache: one write at a time, and at most one a second. */
final class Saves {
  private static final int DOUBLINGS_MAX = 6;

  private boolean areOn;
  private boolean isDue;
  private boolean isWriting;
  private long lastAt = -1;
  private int failures;

  void enable() {
    areOn = true;
  }

  void changed() {
    isDue = true;
  }

  void saved(boolean done) {
    isWriting = false;
    isDue |= !done;
    failures = done ? 0 : Math.min(failures + 1, DOUBLINGS_MAX);
  }

  /** Whether to begin a write now. */
  boolean next(long now) {
    if (wakeAt() > now) {
      return false;
    }
    isDue = false;
    isWriting = true;
    lastAt = now;
    return true;
  }

  long wakeAt() {
    if (!areOn || !isDue || isWriting) {
      return NEVER;
    }
    return lastAt < 0 ? 0 : lastAt + (SECOND << failures);
  }
}
