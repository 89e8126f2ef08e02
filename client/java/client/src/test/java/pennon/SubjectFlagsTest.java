package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import pennon.internal.Current;
import pennon.internal.eval.Snapshot;
import pennon.internal.events.Recorder;
import pennon.internal.session.Clock;
import pennon.internal.session.Held;
import pennon.internal.session.Nanos;
import pennon.internal.session.Proof;
import pennon.internal.session.Visibility;

class SubjectFlagsTest {
  private final TestClient flags = new TestClient();

  @Test
  void everyGetterReadsForTheSubject() {
    flags.set("on", false).setFor("on", "ada", true);
    flags.set("text", "a").setFor("text", "ada", "b");
    flags.set("number", 1).setFor("number", "ada", 2);
    SubjectFlags ada = flags.forSubject("ada");
    assertTrue(ada.isEnabled("on"));
    assertTrue(ada.getBoolean("on", false));
    assertTrue(ada.getBoolean("unknown", true));
    assertEquals("b", ada.getString("text", ""));
    assertEquals(2, ada.getInt("number", 0));
    assertEquals(2, ada.getLong("number", 0));
    assertEquals(2, ada.getDouble("number", 0));
    assertEquals(2L, ada.getJson("number", null));
    assertEquals("2", ada.getJson("number", "", String::valueOf));
    assertEquals(Reason.TARGET_MATCH, ada.details("on").reason());
    assertEquals(Optional.of(true), ada.booleanDetails("on", false).value());
    assertEquals(Optional.empty(), ada.typedDetails("on", value -> false).value());
    assertEquals(Optional.of("b"), ada.allFlags().get("text").value());
    assertEquals(flags.browserFlags(Subject.of("ada")), ada.browserFlags());
  }

  @Test
  void itStaysAtItsVersion() {
    SubjectFlags ada = flags.set("on", true).forSubject("ada");
    flags.set("on", false);
    assertTrue(ada.isEnabled("on"));
    assertEquals(1, ada.version().getAsLong());
  }

  @Test
  void itFollowsKillSwitchesWhenStale() {
    SubjectFlags ada = flags.set("killed", true).set("rows", 1).setStale(true).forSubject("ada");
    flags.remove("killed").set("rows", 2);
    assertFalse(ada.isEnabled("killed"));
    assertEquals(1, ada.getInt("rows", 0));
  }

  @Test
  void itRecordsExposuresAndOutcomesOfTheSubject() {
    SubjectFlags ada = flags.set("on", true).forSubject("ada");
    Map<String, String> shoes = Map.of("category", "shoes");
    ada.recordExposure("on");
    ada.track("order");
    ada.track("order", 2);
    ada.track("order", shoes);
    ada.track("order", 2, shoes);
    ada.track("order", shoes, "a");
    ada.track("order", 2, shoes, 7);
    assertEquals(List.of("ada"), flags.exposures().stream().map(Exposure::subjectKey).toList());
    assertEquals(
        List.of(
            new OutcomeEvent("order", "ada", null),
            new OutcomeEvent("order", "ada", 2.0),
            new OutcomeEvent("order", "ada", null, shoes, null),
            new OutcomeEvent("order", "ada", 2.0, shoes, null),
            new OutcomeEvent("order", "ada", null, shoes, "a"),
            new OutcomeEvent("order", "ada", 2.0, shoes, "7")),
        flags.outcomes());
  }

  @Test
  void aNullSubjectThrowsNothing() {
    assertTrue(flags.set("on", true).forSubject((Subject) null).isEnabled("on"));
  }

  /** A client on the host {@code web-1}, with a flag that is on only there. */
  private static Client canary(Proof proof) {
    String clause = "{\"attribute\": \"$host\", \"op\": \"in\", \"values\": [\"web-1\"]}";
    Snapshot snapshot = Kit.snapshot(List.of(Kit.flag("canary", 1, clause)));
    Current current = new Current(Runnable::run);
    current.publish(new Held(snapshot, "c", proof, Nanos.NEVER, Nanos.NEVER, Visibility.ALL));
    Recorder recorder = new Recorder(ExposureMode.OFF, 1, "web-1");
    return new Client(
        "test", new Clock(), StalePolicy.SERVE_LAST_GOOD, recorder, current, null, null);
  }

  @Test
  void onlyAConfirmedSnapshotSeesTheHost() {
    assertTrue(canary(new Proof(0, 0)).forSubject("ada").isEnabled("canary"));
    assertFalse(canary(Proof.NONE).forSubject("ada").isEnabled("canary"));
  }

  @Test
  void aBrowserDoesNotSeeTheHost() {
    String page = canary(new Proof(0, 0)).forSubject("ada").browserFlags();
    assertTrue(page.contains("\"value\":false"), page);
  }

  @Test
  void itGivesDefaultsBeforeTheFirstSnapshot() {
    flags.current.publish((Held) null);
    assertEquals(Reason.NOT_READY, flags.forSubject("ada").details("on").reason());
  }
}
