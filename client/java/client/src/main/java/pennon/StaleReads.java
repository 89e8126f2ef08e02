package pennon;

import java.util.concurrent.atomic.AtomicBoolean;
import pennon.internal.Log;

/**
 * Warns once of each kind of stale read that the connection's thread cannot report: a read after a
 * close, which ends that thread, and a read of a pin that was kept.
 */
final class StaleReads {
  private final AtomicBoolean isLogged = new AtomicBoolean();
  private final AtomicBoolean isStalePinLogged = new AtomicBoolean();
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

  void warnOfStalePin() {
    if (!isStalePinLogged.get() && !isStalePinLogged.getAndSet(true)) {
      Log.warn(
          "a pin is older than the staleness bound: it follows kill switches but no other change;"
              + " pin for each request instead of keeping one");
    }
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
