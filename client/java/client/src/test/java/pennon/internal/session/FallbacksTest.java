package pennon.internal.session;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static pennon.internal.session.Nanos.NEVER;
import static pennon.internal.session.Nanos.SECOND;
import static pennon.internal.session.Probes.Result.FAILED;
import static pennon.internal.session.Probes.Result.FRESH;
import static pennon.internal.session.Probes.Result.STALE;

import java.util.Collections;
import java.util.List;
import org.junit.jupiter.api.Test;
import pennon.Polling;

class FallbacksTest {
  /** Its random choices are the last first choice and the last fallback. */
  private static Session session(int firstChoices, int fallbacks) {
    List<String> endpoints = Collections.nCopies(firstChoices + fallbacks, "node");
    return new Session(
        new Session.Settings("production", endpoints, fallbacks, NEVER, Polling.NEVER, true),
        () -> 0.9);
  }

  private static Session startedAt(int endpoint, Session session) {
    session.startAt(endpoint);
    session.onEvent(new Event.Start(), 0);
    return session;
  }

  private static int bestAfter(Probes.Result firstRound, Probes.Result secondRound) {
    Probes probes = session(1, 1).probes(0);
    assertEquals(List.of(0), probes.due(0));
    probes.onResult(0, firstRound, 0);
    assertEquals(List.of(1), probes.due(0));
    probes.onResult(1, STALE, 0);
    assertEquals(List.of(0), probes.due(0));
    probes.onResult(0, secondRound, 0);
    assertTrue(probes.areDone(0));
    return probes.best();
  }

  @Test
  void aSingleFreshFirstChoiceIsTheOnlyOneProbed() {
    Probes probes = session(1, 2).probes(0);
    assertEquals(List.of(0), probes.due(0));
    assertEquals(List.of(), probes.due(SECOND - 1));
    probes.onResult(0, FRESH, SECOND - 1);
    assertTrue(probes.areDone(SECOND - 1));
    assertEquals(0, probes.best());
  }

  @Test
  void fallbacksAreProbedAfterASecond() {
    Probes probes = session(2, 2).probes(0);
    assertEquals(List.of(1), probes.due(0));
    probes.onResult(1, STALE, 0);
    assertEquals(List.of(0), probes.due(0));
    assertEquals(SECOND, probes.wakeAt());
    assertFalse(probes.areDone(SECOND));
    assertEquals(List.of(3), probes.due(SECOND));
    probes.onResult(3, FRESH, SECOND);
    assertTrue(probes.areDone(SECOND));
    assertEquals(3, probes.best());
  }

  @Test
  void aStaleFirstChoiceIsPreferredToAStaleFallback() {
    assertEquals(0, bestAfter(STALE, FAILED));
    assertEquals(0, bestAfter(FAILED, STALE));
    assertEquals(1, bestAfter(FAILED, FAILED));
  }

  @Test
  void eachFirstChoiceIsTriedOnceBeforeAFallback() {
    Endpoints endpoints = new Endpoints(4, 2, new Draws(() -> 0.9));
    assertEquals(0, fail(endpoints, SECOND));
    assertEquals(3, fail(endpoints, 4 * SECOND));
    endpoints.succeeded();
    assertEquals(1, fail(endpoints, 60 * SECOND));
  }

  private static int fail(Endpoints endpoints, long now) {
    endpoints.failed(Endpoints.Setback.REFUSED, now);
    endpoints.turn(now, now);
    return endpoints.current();
  }

  @Test
  void firstChoicesAreProbedOnlyFromAFallback() {
    Effect probe = new Effect.Probe();
    Session session = startedAt(1, session(1, 1));
    assertFalse(session.onEvent(new Event.Bytes(1), 5 * SECOND - 1).contains(probe));
    assertTrue(session.onEvent(new Event.Bytes(1), 5 * SECOND).contains(probe));
    assertFalse(session.onEvent(new Event.Bytes(1), 10 * SECOND - 1).contains(probe));
    assertFalse(session.onEvent(new Event.ProbedFresh(0), 10 * SECOND).contains(probe));
  }

  @Test
  void aReturnToAFirstChoiceIsNoFailure() {
    Session session = startedAt(2, session(2, 1));
    assertEquals(List.of(new Effect.Disconnect()), session.onEvent(new Event.ProbedFresh(1), 0));
    assertEquals(
        List.of(new Effect.Connect(2, 1, null, null, false)), session.onEvent(new Event.Tick(), 0));
    assertEquals(List.of(), session.onEvent(new Event.ProbedFresh(0), 0));
    assertEquals(0, session.link().failures());
    assertNull(session.link().lastFailure());
  }

  @Test
  void eachFailedReturnDoublesTheWait() {
    Endpoints endpoints = new Endpoints(2, 1, new Draws(() -> 0.9));
    endpoints.select(1);
    long now = 0;
    for (int seconds : new int[] {10, 20, 40, 80, 160, 320, 320}) {
      assertTrue(endpoints.returnTo(0, now));
      assertEquals(1, fail(endpoints, now));
      now += seconds * SECOND;
      assertFalse(endpoints.returnTo(0, now - 1));
    }
  }

  @Test
  void aReturnWaitsForTheBackoff() {
    Session session = startedAt(0, session(1, 1));
    session.onEvent(new Event.Failed(1, new Failure(Failure.Kind.REFUSED, "denied", 401, -1)), 0);
    session.onEvent(new Event.ProbedFresh(0), 5 * SECOND);
    assertEquals(1, session.endpoint());
    session.onEvent(new Event.ProbedFresh(0), 10 * SECOND);
    assertEquals(0, session.endpoint());
  }
}
