package pennon.internal.session;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static pennon.internal.session.Nanos.NEVER;
import static pennon.internal.session.Nanos.SECOND;

import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import pennon.Kit;
import pennon.Polling;
import pennon.internal.eval.Digest;
import pennon.internal.json.Json;
import pennon.internal.usage.Counts;
import pennon.internal.usage.Pending;

/** What the Rust session's traces cannot cover. */
class SessionTest {
  private static final String NO_TABLES =
      "{\"attribute\": \"a\", \"op\": \"matches\", \"values\": [\"x\"]}";

  private final Session session =
      new Session(
          new Session.Settings("production", List.of("node"), 0, NEVER, Polling.AUTO, false),
          () -> 0);

  private List<Effect> receive(Message message) {
    return session.onEvent(new Event.Received(1, 0, 0, message), 0);
  }

  private List<Effect> change(long version, String clauses) {
    Map<String, Object> delta =
        Map.of(
            "from",
            version - 1,
            "to",
            version,
            "upserts",
            List.of(Kit.flag("f", version, clauses)),
            "removals",
            List.of(),
            "digest",
            new Digest(0, version).toString());
    return receive(Messages.read("delta", Messages.parse(Json.write(delta))));
  }

  @BeforeEach
  void connect() {
    session.onEvent(new Event.Start(), 0);
    session.onEvent(new Event.Requested(1), 0);
    receive(new Message.Hello("c", "production", Message.Intent.FULL, 1, 10 * SECOND, 2 * SECOND));
    receive(new Message.Full(1, List.of(), Digest.ZERO));
    session.onEvent(new Event.ReceiptEnded(1, true), 0);
  }

  @Test
  void receiptsClaimNoVersionWithBlockedFlags() {
    change(2, "");
    change(3, NO_TABLES);
    change(4, NO_TABLES);
    assertEquals(List.of(new Effect.Acknowledge(2, 0, 2)), receive(new Message.Acknowledge(4)));
    session.onEvent(new Event.ReceiptEnded(2, true), 0);
    assertEquals(2, session.link().acknowledged());
    change(5, "");
    assertEquals(List.of(new Effect.Acknowledge(3, 0, 5)), receive(new Message.Acknowledge(5)));
  }

  @Test
  void visibilityIsPublishedOnlyWithACurrentVersion() {
    assertEquals(List.of(), session.onEvent(new Event.Visible(1, Visibility.ALL), 0));
    receive(new Message.Heartbeat(0));
    assertNull(session.held().visibility());
    assertEquals(List.of(new Effect.Publish()), receive(new Message.Heartbeat(1)));
    assertEquals(Visibility.ALL, session.held().visibility());
    receive(new Message.Hello("c", "production", Message.Intent.NONE, 1, 20 * SECOND, 2 * SECOND));
    assertEquals(Visibility.ALL, session.held().visibility());
  }

  @Test
  void blockedFlagsAreRequestedAgain() {
    change(2, NO_TABLES);
    session.onEvent(new Event.Failed(1, Failure.protocol("closed")), 0);
    assertEquals(
        List.of(new Effect.Connect(2, 0, null, "c", false)),
        session.onEvent(new Event.Tick(), SECOND));
  }

  @Test
  void theErrorAboutAForeignClusterGivesTheRemedies() {
    receive(new Message.Hello("d", "production", Message.Intent.FULL, 1, 10 * SECOND, 2 * SECOND));
    String message = session.link().lastFailure().message();
    for (String part : List.of("versions cannot decrease", "pennon restore", "cache file")) {
      assertTrue(message.contains(part), message);
    }
  }

  @Test
  void memoryStaysFlatOver10000Deltas() {
    Counts counts = new Counts();
    Pending pending = new Pending();
    long warm = 0;
    for (int version = 2; version <= 11_000; version++) {
      change(
          version,
          "{\"attribute\": \"name-"
              + version
              + "\", \"op\": \"in\", \"values\": [\""
              + ("value-" + version).repeat(100)
              + "\"]}");
      counts.add(session.held().snapshot().flag("f").reads());
      counts.collect(pending);
      warm = version == 1_000 ? usedHeap() : warm;
    }
    // A leak of the states would be above 20 MiB.
    long growth = usedHeap() - warm;
    assertTrue(growth < 1 << 20, "the heap grew by " + growth + " bytes");
    assertEquals(11_000, session.held().version());
    Pending.Report report = pending.due(Pending.Scope.EVERYTHING).get(0);
    assertEquals(
        List.of("f"), report.counts().stream().map(entry -> entry.get("flag")).distinct().toList());
  }

  private static long usedHeap() {
    // The serial collector leaves some dead objects in place, except on every fourth run.
    long least = Long.MAX_VALUE;
    for (int run = 0; run < 4; run++) {
      System.gc();
      Runtime runtime = Runtime.getRuntime();
      least = Math.min(least, runtime.totalMemory() - runtime.freeMemory());
    }
    return least;
  }
}
