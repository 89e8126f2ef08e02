package pennon.internal.session;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static pennon.internal.session.Nanos.NEVER;
import static pennon.internal.session.Nanos.SECOND;

import java.util.List;
import org.junit.jupiter.api.Test;
import pennon.Kit;
import pennon.Polling;
import pennon.internal.eval.Digest;

/** The compressed poll before a stream. */
class PreloadTest {
  private static final long BOUND = 60 * SECOND;
  private static final Effect DISCONNECT = new Effect.Disconnect();
  private static final Effect PUBLISH = new Effect.Publish();

  private static Session session(Polling polling) {
    return new Session(
        new Session.Settings("production", List.of("node"), 0, NEVER, polling, true), () -> 0.5);
  }

  /** It has sent the poll, as attempt 1. */
  private static Session afterRequest() {
    Session session = session(Polling.AUTO);
    session.onEvent(new Event.Start(), 0);
    session.onEvent(new Event.Requested(1), 0);
    return session;
  }

  private static Event polled(long age, Digest digest) {
    return new Event.Polled(1, "c", BOUND, age, new Message.Full(7, List.of(), digest), null);
  }

  private static boolean startsWithAPoll(Polling polling, Event... before) {
    Session session = session(polling);
    List.of(before).forEach(event -> session.onEvent(event, 0));
    return ((Effect.Connect) session.onEvent(new Event.Start(), 0).get(0)).poll();
  }

  @Test
  void onlyAnAutomaticClientThatCannotResumePreloads() {
    assertEquals(
        List.of(true, true, false, false),
        List.of(
            startsWithAPoll(Polling.AUTO),
            startsWithAPoll(Polling.AUTO, new Event.Restored(Kit.snapshot(List.of()), null, BOUND)),
            startsWithAPoll(Polling.AUTO, new Event.Restored(Kit.snapshot(List.of()), "c", BOUND)),
            startsWithAPoll(Polling.NEVER)));
  }

  @Test
  void theSnapshotIsPublishedWhenTheStreamOpens() {
    for (long age : new long[] {0, 2 * BOUND}) {
      Session session = afterRequest();
      assertEquals(
          List.of(DISCONNECT, new Effect.Connect(2, 0, 7L, "c", false)),
          session.onEvent(polled(age, Digest.ZERO), 0));
      assertEquals(List.of(), session.onEvent(new Event.Requested(2), 0));
      Message hello = new Message.Hello("c", "production", Message.Intent.NONE, 7, BOUND, SECOND);
      assertEquals(List.of(PUBLISH), session.onEvent(new Event.Received(2, 0, age, hello), 0));
      assertEquals(age == 0, session.held().isFresh(0));
      assertEquals(new Link("node", true, false, false, null, 0, null), session.link());
      assertEquals(
          List.of(new Effect.Acknowledge(1, 0, 7)), session.onEvent(new Event.Tick(), SECOND));
    }
  }

  @Test
  void theSnapshotIsPublishedWhenTheStreamTimesOut() {
    Session session = afterRequest();
    session.onEvent(polled(0, Digest.ZERO), 0);
    session.onEvent(new Event.Requested(2), 0);
    assertEquals(
        List.of(DISCONNECT, PUBLISH), session.onEvent(new Event.Tick(), Attempt.HELLO_FIRST));
  }

  @Test
  void aFailedPollIsFollowedByAStreamAndNotCounted() {
    Event denied = new Event.Failed(1, new Failure(Failure.Kind.REFUSED, "denied", 403, -1));
    for (Event event : List.of(polled(0, new Digest(0, 1)), denied, new Event.Tick())) {
      Session session = afterRequest();
      assertEquals(
          List.of(DISCONNECT, new Effect.Connect(2, 0, null, null, false)),
          session.onEvent(event, Attempt.HELLO_FIRST));
      assertEquals(new Link("node", false, false, false, null, 0, null), session.link());
    }
  }

  @Test
  void anUnreachableNodeCountsOnceAndIsPolledAgain() {
    Session session = session(Polling.AUTO);
    session.onEvent(new Event.Start(), 0);
    session.onEvent(new Event.Failed(1, Failure.of(Failure.Kind.UNREACHABLE, "refused")), 0);
    assertEquals(
        List.of(new Effect.Connect(2, 0, null, null, true)),
        session.onEvent(new Event.Tick(), SECOND));
    assertEquals(1, session.link().failures());
  }
}
