package pennon.internal.session;

import static pennon.internal.session.Nanos.MILLISECOND;
import static pennon.internal.session.Nanos.SECOND;

import java.util.ArrayDeque;
import java.util.List;
import java.util.Queue;

/** Chooses the endpoint that a session starts at. A port of client/core/src/probes.rs. */
public final class Probes {
  private static final long INTERVAL = 300 * MILLISECOND;
  private static final long FRESH_WAIT_MAX = 500 * MILLISECOND;
  private static final long TIME_MAX = 4 * SECOND;

  public enum Result {
    FRESH,
    /** A response that does not show a fresh node. */
    STALE,
    /** No response, or a server error from something that has no state. */
    FAILED;

    /** {@code hasVersion} is whether the response has the header Pennon-Version. */
    public static Result of(int status, boolean hasVersion) {
      if (status == 200) {
        return FRESH;
      }
      return status >= 500 && !hasVersion ? FAILED : STALE;
    }
  }

  private final Queue<Integer> untried = new ArrayDeque<>();
  private final Queue<Integer> failed = new ArrayDeque<>();
  private int outstanding;
  private int best;
  private boolean hasResponse;
  private long nextAt;
  private long until;

  /** Begins with the endpoint {@code first}, which is also the choice if none responds. */
  public Probes(int count, int first, long now) {
    if (count > 1) {
      for (int n = 0; n < count; n++) {
        untried.add((first + n) % count);
      }
    }
    best = first;
    nextAt = now;
    until = now + TIME_MAX;
  }

  /** Whether {@link #best} is final. */
  public boolean areDone(long now) {
    return now >= until || (outstanding == 0 && untried.isEmpty());
  }

  public int best() {
    return best;
  }

  /** The endpoints to probe now. */
  public List<Integer> due(long now) {
    List<Integer> due;
    if (hasResponse && !untried.isEmpty()) {
      due = List.copyOf(untried);
      untried.clear();
    } else if (now >= nextAt && !untried.isEmpty()) {
      due = List.of(untried.remove());
    } else if (now >= nextAt && !failed.isEmpty()) {
      due = List.of(failed.remove());
    } else {
      return List.of();
    }
    outstanding += due.size();
    nextAt = now + INTERVAL;
    return due;
  }

  /** When to call {@link #areDone} and {@link #due} again, unless a result comes first. */
  public long wakeAt() {
    return untried.isEmpty() && failed.isEmpty() ? until : Math.min(nextAt, until);
  }

  public void onResult(int endpoint, Result result, long now) {
    outstanding--;
    if (result == Result.FRESH) {
      best = endpoint;
      until = now;
    } else if (result == Result.STALE && !hasResponse) {
      best = endpoint;
      until = now + FRESH_WAIT_MAX;
      hasResponse = true;
    } else if (result == Result.FAILED) {
      failed.add(endpoint);
      if (!untried.isEmpty()) {
        nextAt = now;
      }
    }
  }
}
