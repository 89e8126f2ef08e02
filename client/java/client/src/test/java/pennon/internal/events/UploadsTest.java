package pennon.internal.events;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static pennon.internal.session.Nanos.SECOND;

import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import pennon.Exposure;
import pennon.ExposureMode;
import pennon.Kit;
import pennon.OutcomeEvent;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;
import pennon.internal.session.Failure;

class UploadsTest {
  private final Losses losses = new Losses();
  private String idPrefix = "id";
  private final Uploads uploads = new Uploads(() -> idPrefix, 2, () -> 0, losses);

  private void expose(String unit) {
    uploads.add(
        new Recorder.Queued(new Exposure("f", "ada", "on", 1, null, unit, Map.of()), 0, 0), 0);
  }

  private void track(String metric, String id, Map<String, String> attributes, long now) {
    OutcomeEvent outcome = new OutcomeEvent(metric, "ada", null, attributes, id);
    uploads.add(new Recorder.Queued(outcome, 0, 0), now);
  }

  private static List<Object> column(Uploads.Upload upload, String field) {
    return events(upload).stream().map(event -> event.get(field)).toList();
  }

  private static List<Fields> events(Uploads.Upload upload) {
    return Fields.of(Json.read(upload.body())).objects("events");
  }

  private static Fields result(String id, String outcome, String detail) {
    return new Fields(Map.of("id", id, "outcome", outcome, "detail", detail));
  }

  private static Failure refusal(int status, long retryAfter) {
    return new Failure(Failure.Kind.REFUSED, "refused", status, retryAfter);
  }

  @Test
  void aBatchWaitsASecondUnlessItIsFull() {
    expose(null);
    assertNull(uploads.next(SECOND - 1));
    while (uploads.haveRoom()) {
      expose(null);
    }
    assertEquals(1_000, events(uploads.next(0)).size());
  }

  @Test
  void onlyTheFirstAttemptGoesToThePreferredNode() {
    expose(null);
    uploads.prefer(1);
    assertEquals(1, uploads.next(SECOND).endpoint());
    uploads.onFailure(refusal(503, 0), SECOND);
    uploads.prefer(1);
    assertEquals(0, uploads.next(2 * SECOND).endpoint());
  }

  @Test
  void aRetryHasTheSameEventsAndGoesToTheNextNode() {
    expose(null);
    Uploads.Upload first = uploads.next(SECOND);
    uploads.onFailure(refusal(503, 3 * SECOND), SECOND);
    assertFalse(uploads.haveRoom());
    assertNull(uploads.next(3 * SECOND));
    Uploads.Upload second = uploads.next(4 * SECOND);
    assertArrayEquals(first.body(), second.body());
    assertEquals(
        List.of(0, -1L, 1, 3 * SECOND),
        List.of(first.endpoint(), first.triedFor(), second.endpoint(), second.triedFor()));
  }

  @Test
  void theIdOfAnOutcomeIsSentAsTheConformanceKitSays() {
    for (Fields example : Kit.read(Kit.CONFORMANCE.resolve("outcome-ids.json")).objects("cases")) {
      Recorder recorder = new Recorder(ExposureMode.OFF, 1);
      recorder.track("order", "ada", null, null, example.get("id"));
      Uploads own = new Uploads(() -> "generated", 1, () -> 0, losses);
      own.add(recorder.poll(), 0);
      String expected = Objects.requireNonNullElse(example.textOrNull("sent"), "generated-1");
      assertEquals(List.of(expected), column(own.next(SECOND), "id"), example.text("why"));
    }
  }

  @Test
  void eachBatchDrawsItsOwnIdPrefix() {
    idPrefix = "first";
    expose(null);
    assertEquals(List.of("first-1"), column(uploads.next(SECOND), "id"));
    uploads.onResults(List.of(result("first-1", "accepted", "")), SECOND);
    idPrefix = "second";
    expose(null);
    assertEquals(List.of("second-2"), column(uploads.next(SECOND), "id"));
  }

  @Test
  void anEventThatJoinsARestoredBatchGetsANewIdPrefix() {
    track("order", null, Map.of(), 0);
    idPrefix = "restored";
    track("order", null, Map.of(), SECOND);
    assertEquals(List.of("id-1", "restored-2"), column(uploads.next(SECOND), "id"));
  }

  @Test
  void aRetryKeepsItsIds() {
    expose(null);
    uploads.next(SECOND);
    uploads.onFailure(refusal(503, 0), SECOND);
    idPrefix = "later";
    assertEquals(List.of("id-1"), column(uploads.next(2 * SECOND), "id"));
  }

  @Test
  void outcomesWithTheSameIdAreSettledInOrder() {
    for (String metric : List.of("order", "revenue", "items")) {
      track(metric, "order-7", Map.of(), 0);
    }
    uploads.next(SECOND);
    uploads.onResults(
        List.of(
            result("order-7", "accepted", ""),
            result("order-7", "deferred", ""),
            result("order-7", "duplicate", "")),
        SECOND);
    assertEquals(List.of("revenue"), column(uploads.next(SECOND), "metric"));
    assertEquals(List.of(2L, 0L), List.of(uploads.settled(), losses.take()));
  }

  @Test
  void outcomesWithTheSameIdKeepTheirOwnAttributes() {
    track("order", "order-7", Map.of("shop", "a"), 0);
    track("revenue", "order-7", Map.of("shop", "b"), 0);
    uploads.next(SECOND);
    uploads.onResponse(new Fields(Map.of("outcome_attributes", List.of("shop"))), SECOND);
    assertEquals(
        List.of(Map.of("shop", "a"), Map.of("shop", "b")),
        column(uploads.next(SECOND), "attributes"));
  }

  @Test
  void aBatchThatWasOnlyThrottledMayGrow() {
    expose(null);
    uploads.next(SECOND);
    uploads.onFailure(refusal(429, -1), SECOND);
    assertTrue(uploads.haveRoom());
  }

  @Test
  void eventsWithoutAKnownResultAreSentAgain() {
    IntStream.range(0, 5).forEach(n -> expose(null));
    uploads.next(SECOND);
    uploads.onResults(
        List.of(
            result("id-1", "accepted", ""),
            result("id-2", "duplicate", ""),
            result("id-3", "rejected", "no such metric"),
            result("id-4", "deferred", "")),
        SECOND);
    assertEquals(
        List.of("id-4", "id-5"),
        events(uploads.next(SECOND)).stream().map(event -> event.text("id")).toList());
    assertEquals(2, uploads.sent());
    assertEquals(
        "dropped 1 exposures or outcomes: 1 were rejected by a node (no such metric)",
        losses.warning());
    assertNull(losses.warning());
  }

  @Test
  void onlyAnExposureFromTheFutureIsSentAgain() {
    long unixMillis = 1_800_000_000_000L;
    for (String unit : List.of("org-7", "org-8")) {
      Exposure exposure = new Exposure("f", "ada", "on", 1, null, unit, Map.of());
      uploads.add(new Recorder.Queued(exposure, unixMillis, 0), 0);
    }
    uploads.next(SECOND);
    Map<String, Object> amendable =
        Map.of("id", "id-1", "outcome", "rejected", "code", "future-time", "detail", "any");
    Map<String, Object> other =
        Map.of("id", "id-2", "outcome", "rejected", "code", "unknown-field", "detail", "any");
    uploads.onResults(List.of(new Fields(amendable), new Fields(other)), SECOND);
    assertEquals(
        List.of("id-1"),
        events(uploads.next(SECOND)).stream().map(event -> event.text("id")).toList());
  }

  @Test
  void eventsThatNoNodeTakesAreCountedAsLost() {
    expose(null);
    for (int node = 0; node < 2; node++) {
      assertEquals(node, uploads.next(SECOND).endpoint());
      uploads.onFailure(refusal(404, -1), SECOND);
    }
    assertEquals(List.of(1L, 1L), List.of(uploads.settled(), losses.take()));
  }
}
