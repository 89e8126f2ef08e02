package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;
import pennon.internal.eval.Snapshot;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;
import pennon.internal.session.Held;
import pennon.internal.session.Nanos;
import pennon.internal.session.Proof;
import pennon.internal.session.Visibility;

/** A pin keeps its version, but past the staleness bound it follows kill switches. */
class PinsTest {
  private static final Subject ADA = Subject.of("ada");
  private static final long BOUND = 3_600 * Nanos.SECOND;

  private final Fields kit = Kit.read(Kit.CONFORMANCE.resolve("pins.json"));
  private final Client client = new TestClient();

  private long version(String name) {
    return kit.object(name).count("version");
  }

  private Held held(String name, long age) {
    Snapshot snapshot = Kit.snapshot(kit.object(name).list("states")).withVersion(version(name));
    return new Held(snapshot, "test", new Proof(0, age), BOUND, BOUND, Visibility.ALL);
  }

  /** Pins a snapshot, and then gives the client the kit's current one. */
  private Flags pinAndUpdate(Held first) {
    client.current.publish(first);
    Flags pinned = client.pin();
    client.current.publish(held("current", 0));
    return pinned;
  }

  /** Checks that every way of reading a flag gives this value. */
  private static void assertValue(Flags flags, Fields example, Object expected) {
    String flag = example.text("flag");
    String why = example.text("why");
    assertEquals(expected, flags.getJson(flag, ADA, null), why);
    assertEquals(expected, flags.details(flag, ADA).value().orElse(null), why);
    Details inAll = flags.allFlags(ADA).get(flag);
    if (inAll != null) {
      assertEquals(expected, inAll.value().orElse(null), why);
    }
    byte[] page = flags.browserFlags(ADA).getBytes(StandardCharsets.UTF_8);
    for (Fields item : Fields.of(Json.read(page)).objects("flags")) {
      if (item.text("key").equals(flag)) {
        assertEquals(expected, item.get("value"), why);
      }
    }
  }

  @Test
  void aFreshPinKeepsEveryValue() {
    Flags pinned = pinAndUpdate(held("pinned", 0));
    try (Logs logs = new Logs()) {
      for (Fields example : kit.objects("cases")) {
        assertValue(pinned, example, example.get("fresh"));
      }
      assertEquals(0, logs.count(kit.text("says")));
    }
  }

  @Test
  void aStalePinReadsAsTheKitSaysAndWarnsOnce() {
    Flags pinned = pinAndUpdate(held("pinned", 2 * BOUND));
    try (Logs logs = new Logs()) {
      for (Fields example : kit.objects("cases")) {
        assertValue(pinned, example, example.get("stale"));
        Details details = pinned.details(example.text("flag"), ADA);
        assertEquals(version(example.text("from")), details.version().getAsLong());
      }
      assertEquals(1, logs.count(kit.text("says")));
    }
    assertEquals(version("pinned"), pinned.version().getAsLong());
  }

  @Test
  void aBrowserGetsNoCurrentValueOfAFlagThatBecameServerOnly() {
    Flags pinned = pinAndUpdate(held("pinned", 2 * BOUND));
    Held current = client.held();
    Visibility visibility = new Visibility(Set.of("layout"), null, Map.of());
    client.current.publish(
        new Held(current.snapshot(), "test", current.proof(), BOUND, BOUND, visibility));
    String page = pinned.browserFlags(ADA);
    assertTrue(page.contains("\"sale\""));
    assertFalse(page.contains("\"layout\""));
  }

  @Test
  void aPinFromBeforeTheFirstSnapshotFollowsKillSwitches() {
    Flags pinned = pinAndUpdate(null);
    try (Logs logs = new Logs()) {
      assertFalse(pinned.getBoolean("sale", ADA, true));
      assertFalse(pinned.getBoolean("steady", ADA, false));
      assertEquals(1, logs.count(kit.text("says")));
    }
  }
}
