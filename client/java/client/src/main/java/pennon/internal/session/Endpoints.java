package pennon.internal.session;

import static pennon.internal.session.Nanos.MILLISECOND;
import static pennon.internal.session.Nanos.NEVER;
import static pennon.internal.session.Nanos.SECOND;
import static pennon.internal.session.Nanos.plus;
import static pennon.internal.session.Nanos.scaled;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.Comparator;
import java.util.List;
import java.util.function.IntToLongFunction;
import java.util.stream.IntStream;

/** Chooses the next endpoint, with jittered backoff for each. */
final class Endpoints {
  static final long RETRY_MAX = 60 * SECOND;

  /** The time between probes of the first choices while the session is at a fallback. */
  static final long RETURN_INTERVAL = 5 * SECOND;

  private static final int RETURN_DOUBLINGS_MAX = 6;
  private static final long BACKOFF_FIRST = 100 * MILLISECOND;
  private static final long BACKOFF_MAX = 10 * SECOND;

  /** While no endpoint responds, attempts begin at most this far apart. */
  private static final long UNANSWERED_MAX = 1_500 * MILLISECOND;

  private static final long DENIED_DELAY = 5 * SECOND;

  /** How an attempt ended, and the delay that the endpoint asked for. */
  record Setback(Kind kind, long delay) {
    enum Kind {
      UNANSWERED,
      LATER,
      REFUSED
    }

    static final Setback UNANSWERED = new Setback(Kind.UNANSWERED, 0);
    static final Setback REFUSED = new Setback(Kind.REFUSED, 0);

    static Setback of(Failure failure) {
      long asked = Math.min(failure.retryAfter(), RETRY_MAX);
      if (failure.isDenied()) {
        return new Setback(Kind.REFUSED, Math.max(asked, DENIED_DELAY));
      }
      if (asked >= 0) {
        return new Setback(Kind.LATER, asked);
      }
      return failure.kind() == Failure.Kind.UNREACHABLE ? UNANSWERED : REFUSED;
    }
  }

  private static final class History {
    int failures;
    long failedAt;

    /** Skipped until then, if there is another endpoint. */
    long skipUntil;

    /** Never tried before then. */
    long notBefore;

    /** Returns from a fallback since the last success. */
    int returns;
  }

  private final Draws draws;
  private final History[] all;

  /** The others are fallbacks. */
  private final int firstChoices;

  /** The endpoints that failed since the last success. */
  private final BitSet tried = new BitSet();

  private int current;

  Endpoints(int count, int firstChoices, Draws draws) {
    this.firstChoices = firstChoices;
    this.draws = draws;
    all = new History[count];
    reset();
    current = draws.index(firstChoices);
  }

  int current() {
    return current;
  }

  void select(int endpoint) {
    current = endpoint;
  }

  boolean isAtFallback() {
    return current >= firstChoices;
  }

  /** Moves from a fallback to a first choice whose backoff has passed. Returns whether it did. */
  boolean returnTo(int firstChoice, long now) {
    History history = all[firstChoice];
    if (!isAtFallback() || now < history.skipUntil) {
      return false;
    }
    // A node can be ready and still reject this client, so each failed return doubles the wait.
    if (history.returns > 0 && now < history.failedAt + (RETURN_INTERVAL << history.returns)) {
      return false;
    }
    current = firstChoice;
    all[current] = new History();
    all[current].returns = Math.min(history.returns + 1, RETURN_DOUBLINGS_MAX);
    return true;
  }

  void reset() {
    Arrays.setAll(all, n -> new History());
  }

  /** The current endpoint proved a snapshot fresh. */
  void succeeded() {
    tried.clear();
    all[current] = new History();
  }

  void failed(Setback setback, long now) {
    History history = all[current];
    long longest = Math.min(BACKOFF_FIRST << Math.min(history.failures, 16), BACKOFF_MAX);
    long pause = scaled(longest, draws.next());
    history.failures = Math.min(history.failures + 1, 16);
    history.failedAt = now;
    tried.set(current);
    if (setback.kind == Setback.Kind.UNANSWERED) {
      history.skipUntil = now + pause;
      return;
    }
    long asked = plus(setback.delay, scaled(setback.delay / 4, draws.next()));
    history.skipUntil = plus(now, Math.max(pause, asked));
    history.notBefore = setback.kind == Setback.Kind.LATER ? plus(now, asked) : history.skipUntil;
  }

  /** The current endpoint said goodbye, which is not a failure. */
  void away(long delay, long now) {
    all[current].skipUntil = now + delay + scaled(delay, draws.next());
    all[current].notBefore = all[current].skipUntil;
  }

  /** Whether another endpoint may be tried now, and has not failed since the last success. */
  boolean hasUntried(long now) {
    return IntStream.range(0, all.length)
        .anyMatch(n -> n != current && all[n].skipUntil <= now && !tried.get(n));
  }

  /**
   * Whether a lone endpoint has only just lost its stream. It is often a load balancer, with other
   * nodes behind it.
   */
  boolean mayHaveOthersBehind() {
    return all.length == 1 && all[0].failures <= 1;
  }

  /** When another endpoint may be tried; {@link Nanos#NEVER} if there is none. */
  long otherAt() {
    long earliest = NEVER;
    for (int n = 0; n < all.length; n++) {
      if (n != current) {
        earliest = Math.min(earliest, all[n].skipUntil);
      }
    }
    return earliest;
  }

  /** Moves to the next endpoint, and returns when it may be tried. */
  long turn(long lastBegan, long now) {
    List<Integer> ready = ready(now);
    long retry = Math.max(now, lastBegan + scaled(UNANSWERED_MAX, draws.atLeast(0.25)));
    IntToLongFunction at = n -> Math.min(all[n].skipUntil, Math.max(all[n].notBefore, retry));
    if (ready.isEmpty()) {
      Comparator<Integer> soonest =
          Comparator.<Integer>comparingLong(at::applyAsLong)
              .thenComparingLong(n -> all[n].skipUntil);
      current = IntStream.range(0, all.length).boxed().min(soonest).orElseThrow();
    } else {
      current = ready.get(draws.index(ready.size()));
    }
    return at.applyAsLong(current);
  }

  /** Of the endpoints that may be tried now, those whose last failure is the oldest. */
  private List<Integer> ready(long now) {
    List<Integer> ready = new ArrayList<>();
    for (int n = 0; n < all.length; n++) {
      if (all[n].skipUntil <= now) {
        ready.add(n);
      }
    }
    // A first choice has priority once per outage. Otherwise two that time out would alternate,
    // because each one's backoff passes during the other's attempt, and no fallback would be tried.
    List<Integer> preferred =
        ready.stream().filter(n -> n < firstChoices && !tried.get(n)).toList();
    if (firstChoices < all.length && !preferred.isEmpty()) {
      ready.retainAll(preferred);
    }
    if (ready.size() > 1) {
      ready.remove(Integer.valueOf(current));
    }
    long oldest = ready.stream().mapToLong(n -> all[n].failedAt).min().orElse(0);
    ready.removeIf(n -> all[n].failedAt != oldest);
    return ready;
  }
}
