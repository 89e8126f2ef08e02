package pennon.internal.events;

import static pennon.internal.session.Nanos.SECOND;

import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;

/** Decides which used flags to report: all once a minute, and new ones sooner in the first. */
public final class Usage {
  private static final long INTERVAL_MAX = 60 * SECOND;

  private final Set<String> unsent = new TreeSet<>();
  private final Set<String> reportedEarly = new HashSet<>();
  private long dueAt;
  private long interval;

  public void collect(Recorder recorder) {
    recorder.takeUsed(unsent);
  }

  /** Empty if no report is due. */
  public List<String> takeDue(long now) {
    if (now < dueAt) {
      return List.of();
    }
    interval = Math.min(Math.max(interval * 2, SECOND), INTERVAL_MAX);
    dueAt = now + interval;
    if (interval == INTERVAL_MAX) {
      return takeAll();
    }
    List<String> flags = unsent.stream().filter(flag -> !reportedEarly.contains(flag)).toList();
    reportedEarly.addAll(flags);
    flags.forEach(unsent::remove);
    return flags;
  }

  public List<String> takeAll() {
    List<String> flags = List.copyOf(unsent);
    unsent.clear();
    reportedEarly.clear();
    return flags;
  }

  /** Keeps the flags of a failed report for the next one. */
  public void putBack(List<String> flags) {
    flags.forEach(reportedEarly::remove);
    unsent.addAll(flags);
  }
}
