package pennon.internal;

import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/** Lets threads wait for a condition that another thread makes true. */
public final class Signal {
  public synchronized void changed() {
    notifyAll();
  }

  /** Returns false after the timeout, which is in nanoseconds. */
  public synchronized boolean await(BooleanSupplier condition, long timeout)
      throws InterruptedException {
    long began = System.nanoTime();
    while (!condition.getAsBoolean()) {
      long left = timeout - (System.nanoTime() - began);
      if (left <= 0) {
        return false;
      }
      TimeUnit.NANOSECONDS.timedWait(this, left);
    }
    return true;
  }
}
