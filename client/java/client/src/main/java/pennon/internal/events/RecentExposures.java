package pennon.internal.events;

import java.util.concurrent.atomic.AtomicLongArray;

/** A fixed, lock-free table of the exposures of the last ten minutes, by hash. */
final class RecentExposures {
  private static final long WINDOW_SECONDS = 600;
  private static final int CELLS = 1 << 15;
  private static final int WAYS = 8;

  /** A cell holds 40 bits of the hash, and below them the second in which it was noted. */
  private static final long TIME = (1 << 24) - 1;

  private final AtomicLongArray cells = new AtomicLongArray(CELLS);

  boolean contains(long hash, long second) {
    long cell = cell(hash, second);
    for (int at = first(hash); at < first(hash) + WAYS; at++) {
      if (isSame(cells.get(at), cell)) {
        return true;
      }
    }
    return false;
  }

  /** Replaces the oldest cell of its set. Of threads that add the same, one gets true. */
  boolean add(long hash, long second) {
    long cell = cell(hash, second);
    while (true) {
      int oldest = -1;
      long oldestCell = 0;
      long oldestAge = -1;
      for (int at = first(hash); at < first(hash) + WAYS; at++) {
        long found = cells.get(at);
        if (isSame(found, cell)) {
          return false;
        }
        long age = found == 0 ? Long.MAX_VALUE : age(found, cell);
        if (age > oldestAge) {
          oldest = at;
          oldestCell = found;
          oldestAge = age;
        }
      }
      if (cells.compareAndSet(oldest, oldestCell, cell)) {
        return true;
      }
    }
  }

  private static int first(long hash) {
    return ((int) hash & (CELLS / WAYS - 1)) * WAYS;
  }

  /** Never 0, which marks an unused cell. */
  private static long cell(long hash, long second) {
    return (hash | TIME + 1) & ~TIME | second & TIME;
  }

  private static boolean isSame(long found, long cell) {
    return (found & ~TIME) == (cell & ~TIME) && age(found, cell) <= WINDOW_SECONDS + 1;
  }

  /** Adds a second, because another thread can have read the time slightly later. */
  private static long age(long found, long cell) {
    return cell - found + 1 & TIME;
  }
}
