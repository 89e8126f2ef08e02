package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeoutException;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class TestClientTest {
  private static final Subject ADA = Subject.of("ada");

  private final TestClient flags = new TestClient();

  @Test
  void theStatusCanBeSerialized() throws Exception {
    Status status = new TestClient().set("a", true).setStale(true).status();
    JsonNode json = new ObjectMapper().valueToTree(status.toMap());
    assertEquals("STALE", json.get("health").asText());
    assertEquals(1, json.get("version").asLong());
    assertEquals(3_600.0, json.get("age").asDouble());
  }

  @Test
  void gettersReturnTheDefaultForAnotherType() {
    flags
        .set("id", 1234567890123456789L)
        .set("whole", 2.0)
        .set("half", 0.5)
        .set("list", List.of(1));
    assertEquals(1234567890123456789L, flags.getLong("id", ADA, 0));
    assertEquals(7, flags.getInt("id", ADA, 7));
    assertEquals(2, flags.getInt("whole", ADA, 7));
    assertEquals(7, flags.getLong("half", ADA, 7));
    assertEquals(0.5, flags.getDouble("half", ADA, 7));
    assertEquals("none", flags.getString("half", ADA, "none"));
    assertTrue(flags.getBoolean("half", ADA, true));
    assertEquals(List.of(1L), flags.getJson("list", ADA, null));
    assertThrows(
        UnsupportedOperationException.class, ((List<?>) flags.getJson("list", ADA, null))::clear);
    assertFalse(flags.isEnabled(null, (Subject) null));
  }

  @Test
  void aSubjectCanHaveItsOwnValue() {
    flags.set("a", false).setFor("a", 42, true);
    assertEquals(
        List.of(true, false), List.of(flags.isEnabled("a", "42"), flags.isEnabled("a", ADA)));
    assertEquals(Reason.FLAG_NOT_FOUND, flags.remove("a").details("a", ADA).reason());
  }

  @Test
  void invalidFlagsAreRejected() {
    assertThrows(IllegalArgumentException.class, () -> flags.set("a b", true));
    assertThrows(IllegalArgumentException.class, () -> flags.set("a", Double.NaN));
    assertThrows(IllegalArgumentException.class, () -> flags.set("a", new Object()));
    assertThrows(IllegalArgumentException.class, () -> flags.setFor("unset", "ada", true));
    assertThrows(IllegalArgumentException.class, () -> flags.set("a", true).setFor("a", "ada", 1));
  }

  @Test
  void aPinStaysAtItsVersion() {
    Flags pinned = flags.set("a", true).pin();
    flags.set("a", false);
    assertTrue(pinned.isEnabled("a", ADA) && !flags.isEnabled("a", ADA));
    assertEquals(flags.version().getAsLong() - 1, pinned.version().getAsLong());
  }

  @Test
  void aStaleSnapshotFollowsThePolicy() {
    Details served = flags.set("a", true).setStale(true).details("a", ADA);
    assertEquals(List.of(Optional.of(true), false), List.of(served.value(), served.fresh()));
    assertThrows(TimeoutException.class, () -> flags.waitUntilFresh(Duration.ZERO));

    TestClient strict =
        new TestClient(StalePolicy.RETURN_DEFAULT)
            .set("a", true)
            .setTracked("a", true)
            .setStale(true);
    assertFalse(strict.isEnabled("a", ADA));
    assertEquals(Reason.STALE, strict.details("a", ADA).reason());
    assertEquals(Reason.STALE, strict.allFlags(ADA).get("a").reason());
    assertEquals(List.of(), strict.exposures());
  }

  @Test
  void aThrowingCallbackStopsNoOther() {
    List<Object> heard = new ArrayList<>();
    flags.onChange(
        change -> {
          throw new IllegalStateException("expected by the test");
        });
    Subscription changes = flags.onChange(change -> heard.add(change.flags()));
    flags.onFreshness(heard::add);
    flags.set("a", true).setStale(true).remove("a");
    changes.close();
    flags.set("b", true);
    assertEquals(List.of(List.of("a"), false, List.of("a")), heard);
  }

  @Test
  void exposuresAreRecordedOnceAndOnlyWhenDue() {
    flags.set("tracked", true).setTracked("tracked", true).set("plain", true);
    for (String key : List.of("Aa", "Aa", "BB")) {
      flags.isEnabled("tracked", key);
      flags.isEnabled("plain", key);
    }
    flags.allFlags(ADA);
    flags.recordExposure("plain", Subject.of("eve"));
    flags.recordExposure("unknown", ADA);
    assertEquals(
        List.of("tracked Aa", "tracked BB", "plain eve"),
        flags.exposures().stream().map(one -> one.flag() + " " + one.subjectKey()).toList());
  }

  @Test
  void flushReportsEachLossOnce() throws Exception {
    flags.track("revenue", ADA, 19.5);
    flags.track("revenue", ADA, Double.NaN);
    flags.track("revenue", Subject.of("é".repeat(513)));
    assertEquals(List.of(2L, 0L), List.of(flags.flush(), flags.flush()));
    assertEquals(List.of(new OutcomeEvent("revenue", "ada", 19.5)), flags.outcomes());
  }

  @Test
  void threadsRecordEachExposureOnce() throws Exception {
    flags.set("a", true).setTracked("a", true);
    List<Thread> threads =
        Stream.generate(
                () ->
                    new Thread(
                        () ->
                            IntStream.range(0, 1_000)
                                .forEach(n -> flags.isEnabled("a", "user-" + n))))
            .limit(4)
            .toList();
    threads.forEach(Thread::start);
    for (Thread thread : threads) {
      thread.join();
    }
    assertEquals(1_000, flags.exposures().size());
  }
}
