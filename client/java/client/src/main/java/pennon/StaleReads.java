package pennon;

import java.util.concurrent.atomic.AtomicBoolean;
import pennon.internal.Log;

/**
 * Warns once if a client or its pins are read while stale after a close. The thread that reports
 * stale flags ends with the client.
 */
final class StaleReads {
  private final AtomicBoolean isLogged = new AtomicBoolean();
  private volatile boolean isClosed;
  private volatile boolean checksAge;

  StaleReads(StalePolicy policy) {
    checksAge = policy == StalePolicy.RETURN_DEFAULT;
  }

  /**
   * Whether every getter must read the clock: for the stale policy, or for the warning. It is one
   * field, so that the warning adds no check to the reads of a running client.
   */
  boolean checksAge() {
    return checksAge;
  }

  void markClosed() {
    isClosed = true;
    checksAge = true;
  }

  /** For a read that is stale or has no snapshot. */
  void warnIfClosed() {
    // The reads come first, so that stale evaluations write to no shared memory.
    if (isClosed && !isLogged.get() && !isLogged.getAndSet(true)) {
      Log.warn(
          "flags are stale: the client was closed and gets no updates; close it only after its last read");
    }
  }
}
