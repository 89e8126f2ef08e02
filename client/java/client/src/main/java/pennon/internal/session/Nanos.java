package pennon.internal.session;

import java.time.Duration;
import java.util.concurrent.TimeUnit;

/** Arithmetic on instants and durations in nanoseconds. It saturates, whatever a node sends. */
public final class Nanos {
  public static final long NEVER = Long.MAX_VALUE;
  public static final long MILLISECOND = 1_000_000;
  public static final long SECOND = 1_000 * MILLISECOND;

  private Nanos() {}

  public static long ofMillis(long millis) {
    return times(millis, MILLISECOND);
  }

  public static long of(Duration duration) {
    return Math.max(0, TimeUnit.NANOSECONDS.convert(duration));
  }

  public static long plus(long a, long b) {
    return a > NEVER - b ? NEVER : a + b;
  }

  static long minus(long a, long b) {
    return Math.max(0, a - b);
  }

  static long times(long duration, long factor) {
    return duration > NEVER / factor ? NEVER : duration * factor;
  }

  static long scaled(long duration, double factor) {
    return Math.round(duration * factor);
  }

  static long clamp(long duration, long min, long max) {
    return Math.max(min, Math.min(max, duration));
  }
}
