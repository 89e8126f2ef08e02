package pennon.internal.usage;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.function.Predicate;

/**
 * The counts that no node has, and what to report of them (docs/internals/streams.md). Not
 * thread-safe.
 */
public final class Pending {
  private static final int ENTRIES_MAX = 2_000;

  /** What is due. */
  public enum Scope {
    /** The results that no early report has named. */
    UNREPORTED,
    EVERYTHING,
    /** Everything, and sent even if that is nothing. */
    GOODBYE
  }

  /** What became of a report. */
  public enum Delivery {
    COUNTED,
    NOT_COUNTED,
    UNCERTAIN
  }

  /** The name is a variant, an attribute or null. */
  record Key(String flag, Result result, String name, CallerDefault callerDefault) {}

  record Entry(Key key, long count) {
    long reads() {
      return key.result.isRead() ? count : 0;
    }

    Map<String, Object> json() {
      Map<String, Object> json = new HashMap<>();
      json.put("flag", key.flag);
      json.put("result", key.result.name().toLowerCase(Locale.ROOT));
      json.put("count", count);
      if (key.name != null) {
        json.put("name", key.name);
      }
      if (key.callerDefault != CallerDefault.NONE) {
        json.put("default", key.callerDefault == CallerDefault.TRUE);
      }
      return json;
    }
  }

  /** The content of one request. */
  public record Report(List<Entry> entries, long lost, boolean closing) {
    public List<Map<String, Object>> counts() {
      return entries.stream().map(Entry::json).toList();
    }
  }

  private final Map<Key, Long> counts = new HashMap<>();

  /** Since the last report of everything. */
  private final Set<Key> reported = new HashSet<>();

  private long lost;

  void add(Key key, Counter.Problem problem, long count) {
    counts.merge(key, count, Long::sum);
    if (problem != null) {
      Key attribute = new Key(key.flag, problem.result(), problem.attribute(), CallerDefault.NONE);
      counts.merge(attribute, count, Long::sum);
    }
  }

  void lose(long reads) {
    lost += reads;
  }

  /** Drops the unknown keys beyond the limit, and adds their reads to the lost ones. */
  public void limit(Predicate<String> isKnown) {
    Set<String> kept = new HashSet<>();
    for (Key key : List.copyOf(counts.keySet())) {
      if (key.result == Result.BULK || kept.contains(key.flag) || isKnown.test(key.flag)) {
        continue;
      }
      if (kept.size() < Counts.UNKNOWN_KEYS_MAX) {
        kept.add(key.flag);
      } else {
        lost += new Entry(key, counts.remove(key)).reads();
      }
    }
  }

  /** The reports to send, in order. Their counts stay pending until {@link #settle}. */
  public List<Report> due(Scope scope) {
    if (scope != Scope.UNREPORTED) {
      reported.clear();
    }
    List<Entry> entries =
        counts.keySet().stream()
            .filter(key -> !reported.contains(key))
            .map(key -> new Entry(key, counts.get(key)))
            .toList();
    if (entries.isEmpty() && (scope == Scope.UNREPORTED || (scope != Scope.GOODBYE && lost == 0))) {
      return List.of();
    }
    List<Report> reports = new ArrayList<>();
    for (int from = 0; from == 0 || from < entries.size(); from += ENTRIES_MAX) {
      int to = Math.min(from + ENTRIES_MAX, entries.size());
      boolean closing = scope == Scope.GOODBYE && to == entries.size();
      reports.add(new Report(entries.subList(from, to), from == 0 ? lost : 0, closing));
    }
    return reports;
  }

  /** Nothing may be collected between {@link #due} and this. */
  public void settle(Report report, Delivery delivery) {
    if (delivery == Delivery.NOT_COUNTED) {
      return;
    }
    if (delivery == Delivery.COUNTED) {
      lost -= report.lost;
    }
    for (Entry entry : report.entries) {
      if (delivery == Delivery.UNCERTAIN) {
        lost += entry.reads();
        // Repeating the count could double it, but the node must learn that the flag is in use.
        counts.put(entry.key, 0L);
      } else {
        counts.remove(entry.key);
        reported.add(entry.key);
      }
    }
  }
}
