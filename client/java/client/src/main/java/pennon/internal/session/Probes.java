package pennon.internal.session;

import static pennon.internal.session.Nanos.MILLISECOND;
import static pennon.internal.session.Nanos.SECOND;

import java.util.ArrayDeque;
import java.util.List;
import java.util.Queue;
import java.util.stream.IntStream;

/** Chooses the endpoint that a session starts at. A port of client/core/src/probes.rs. */
public final class Probes {
  private static final long INTERVAL = 300 * MILLISECOND;
  private static final long FRESH_WAIT_MAX = 500 * MILLISECOND;
  private static final long FIRST_CHOICE_WAIT_MAX = SECOND;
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

  /** 0 without fallbacks. */
  private int firstChoices;

  /** All endpoints while only the first choices are probed, otherwise null. */
  private List<Integer> secondRound;

  /** Whether {@link #best} is a first choice that responded. */
  private boolean hasFirstChoice;

  /** Begins with the endpoint {@code first}, which is also the choice if none responds. */
  public Probes(int count, int first, long now) {
    if (count > 1) {
      untried.addAll(rotation(count, first));
    }
    best = first;
    nextAt = now;
    until = now + TIME_MAX;
  }

  /** Probes the first choices, and then, if none is fresh, all from {@code fallback} on. */
  Probes(int count, int firstChoices, int first, int fallback, long now) {
    this.firstChoices = firstChoices;
    untried.addAll(rotation(firstChoices, first));
    secondRound = rotation(count, fallback);
    best = first;
    nextAt = now;
    until = now + FIRST_CHOICE_WAIT_MAX;
  }

  private static List<Integer> rotation(int count, int first) {
    return IntStream.range(0, count).mapToObj(n -> (first + n) % count).toList();
  }

  /** Whether {@link #best} is final. */
  public boolean areDone(long now) {
    return secondRound == null && isRoundOver(now);
  }

  private boolean isRoundOver(long now) {
    return now >= until || (outstanding == 0 && untried.isEmpty());
  }

  public int best() {
    return best;
  }

  /** The endpoints to probe now. */
  public List<Integer> due(long now) {
    if (secondRound != null && isRoundOver(now)) {
      untried.clear();
      untried.addAll(secondRound);
      failed.clear();
      secondRound = null;
      hasResponse = false;
      nextAt = now;
      until = now + TIME_MAX;
    }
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
      secondRound = null;
    } else if (result == Result.STALE) {
      if (!hasFirstChoice && (endpoint < firstChoices || !hasResponse)) {
        best = endpoint;
        hasFirstChoice = endpoint < firstChoices;
      }
      if (!hasResponse && secondRound == null) {
        until = now + FRESH_WAIT_MAX;
      }
      hasResponse = true;
    } else if (result == Result.FAILED) {
      failed.add(endpoint);
      if (!untried.isEmpty()) {
        nextAt = now;
      }
    }
  }
}
