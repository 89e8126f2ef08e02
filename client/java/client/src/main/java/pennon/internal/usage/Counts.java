package pennon.internal.usage;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import pennon.internal.Log;
import pennon.internal.operators.Texts;

/**
 * Queues the counters that have reads. Counters belong to the states of snapshots, and the queue
 * finds those of replaced, removed and pinned states too. Repeated reads take no lock.
 */
public final class Counts {
  static final int UNKNOWN_KEYS_MAX = 100;

  private static final int TEXT_BYTES_MAX = 128;
  private static final int LOGGED_FLAGS_MAX = 256;

  private final Queue<Counter> queue = new ConcurrentLinkedQueue<>();
  private final Map<String, Counter> unknown = new ConcurrentHashMap<>();
  private final Set<String> logged = ConcurrentHashMap.newKeySet();
  private final Counter bulk = new Counter("", Result.BULK, null, CallerDefault.NONE);

  /** The reads of unknown keys beyond the limit. */
  private final Counter overflow = new Counter("", Result.DEFAULT, null, CallerDefault.NONE);

  /** Counts a read. If an error gave the caller its default, it logs that once per flag. */
  public void add(Counter counter) {
    // This counts and then checks the mark; collect clears the mark and then takes. So no read
    // stays behind unmarked. Two threads may both queue the counter, which is harmless.
    counter.reads.increment();
    if (!counter.isQueued) {
      counter.isQueued = true;
      queue.add(counter);
      logError(counter.key);
    }
  }

  public void addBulk() {
    add(bulk);
  }

  /** Counts a read of a key that is not in the snapshot. It can be null. */
  public void addUnknown(String flag, Result result, CallerDefault callerDefault) {
    String given = String.valueOf(flag);
    Counter counter = unknown.get(given);
    if (counter == null) {
      String key = cut(given);
      counter = unknown.get(key);
      if (counter == null && unknown.size() < UNKNOWN_KEYS_MAX) {
        counter = new Counter(key, result, null, callerDefault);
        unknown.put(key, counter);
      }
    }
    add(counter == null ? overflow : counter.with(result, callerDefault, null));
  }

  /**
   * Logs why the application could not convert a value, in place of the warning of a wrong type.
   */
  public void logConversionFailure(String flag, Exception failure) {
    if (isFirstError(flag)) {
      Log.warn("returning the default: flag \"" + flag + "\" cannot be converted: " + failure);
    }
  }

  private boolean isFirstError(String flag) {
    return logged.size() < LOGGED_FLAGS_MAX && logged.add(flag);
  }

  private void logError(Pending.Key key) {
    if (!key.result().isError() || !isFirstError(key.flag())) {
      return;
    }
    String cause =
        key.result() == Result.WRONG_TYPE
            ? "has a value of another type; use the getter for its type"
            : "was not found; check its key, and that it is not archived and has a policy in this environment";
    Log.warn("returning the default: flag \"" + key.flag() + "\" " + cause);
  }

  /** Moves the reads so far. */
  public void collect(Pending into) {
    unknown.clear();
    // Taken first: a counter in constant use joins the queue again as soon as it is cleared.
    List<Counter> counters = new ArrayList<>();
    for (Counter counter = queue.poll(); counter != null; counter = queue.poll()) {
      counters.add(counter);
    }
    for (Counter counter : counters) {
      counter.isQueued = false;
      // It swaps each cell atomically, so a concurrent read stays for the next collection.
      long count = counter.reads.sumThenReset();
      if (counter == overflow) {
        into.lose(count);
      } else if (count > 0) {
        into.add(counter.key, counter.problem, count);
      }
    }
  }

  /** Valid Unicode that fits a key or header of a report. */
  public static String cut(String text) {
    return Texts.wellFormed(Texts.truncate(text, TEXT_BYTES_MAX));
  }
}
