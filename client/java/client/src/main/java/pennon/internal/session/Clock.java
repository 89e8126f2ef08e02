package pennon.internal.session;

import java.util.concurrent.atomic.AtomicReference;
import java.util.function.LongSupplier;

/**
 * A monotonic clock that counts suspend. System.nanoTime stops during suspend while the wall clock
 * goes on, so every forward jump of the wall clock counts as elapsed time. Setting the wall clock
 * can make a snapshot look older, never younger.
 */
public final class Clock {
  /** Smaller differences between the two clocks are rounding. They add up until they count. */
  private static final long JUMP_MIN = 5 * Nanos.MILLISECOND;

  private static final int TRIES_MAX = 10;

  /** The wall clock minus the monotonic clock, and the sum of its forward jumps. */
  private record Skew(long offset, long suspended) {}

  private final LongSupplier monotonic;
  private final LongSupplier wallMillis;
  private final long origin;
  private final AtomicReference<Skew> skew;

  public Clock() {
    this(System::nanoTime, System::currentTimeMillis);
  }

  public Clock(LongSupplier monotonic, LongSupplier wallMillis) {
    this.monotonic = monotonic;
    this.wallMillis = wallMillis;
    origin = monotonic.getAsLong();
    skew = new AtomicReference<>(new Skew(measureOffset(), 0));
  }

  /** Unix milliseconds, for {@code $now}. */
  public LongSupplier wallMillis() {
    return wallMillis;
  }

  /** Nanoseconds since this clock was made. */
  public long now() {
    while (true) {
      Skew known = skew.get();
      long wall = wall();
      long elapsed = elapsed();
      if (Math.abs(wall - elapsed - known.offset) <= JUMP_MIN) {
        return elapsed + known.suspended;
      }
      long offset = measureOffset();
      long jump = offset - known.offset;
      if (Math.abs(jump) <= JUMP_MIN) {
        return elapsed() + known.suspended;
      }
      long suspended = known.suspended + Math.max(0, jump);
      if (skew.compareAndSet(known, new Skew(offset, suspended))) {
        return elapsed() + suspended;
      }
    }
  }

  /** Reads both clocks until they were read together: a pause in between looks like a jump. */
  private long measureOffset() {
    for (int tries = 1; ; tries++) {
      long before = elapsed();
      long offset = wall() - before;
      if (elapsed() - before < Nanos.MILLISECOND || tries == TRIES_MAX) {
        return offset;
      }
    }
  }

  private long elapsed() {
    return monotonic.getAsLong() - origin;
  }

  private long wall() {
    return wallMillis.getAsLong() * Nanos.MILLISECOND;
  }
}
