package pennon.internal.events;

import static pennon.internal.session.Nanos.MILLISECOND;
import static pennon.internal.session.Nanos.NEVER;
import static pennon.internal.session.Nanos.SECOND;

import java.time.Instant;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.function.DoubleSupplier;
import java.util.function.Supplier;
import pennon.Exposure;
import pennon.OutcomeEvent;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;
import pennon.internal.session.Failure;

/**
 * One batch of events, and when and where to send it. It has no clock and does no IO. An event
 * keeps its id until a node says what became of it, and a batch that may have arrived never grows.
 */
public final class Uploads {
  private static final String FUTURE_TIME = "future-time";
  static final int BATCH_EVENTS_MAX = 1_000;

  private static final int BATCH_BYTES_MAX = 512 << 10;
  private static final long GATHER_TIME = SECOND;
  private static final long PAUSE_MIN = 200 * MILLISECOND;
  private static final long PAUSE_MAX = 60 * SECOND;
  private static final long HOLD_MAX = 24 * 3_600 * SECOND;

  /** {@code triedFor} is how long ago it may first have arrived, or -1. */
  public record Upload(int endpoint, String collection, long triedFor, byte[] body) {}

  private final Supplier<String> idPrefixes;
  private final int endpoints;
  private final DoubleSupplier random;
  private final Losses losses;

  /** By number. An id cannot be the key, because the application can give one to several events. */
  private final Map<Long, Map<String, Object>> batch = new LinkedHashMap<>();

  /** By number, the attributes of outcomes, until a node has said which of them it stores. */
  private final Map<Long, Map<String, String>> withheld = new HashMap<>();

  private String idPrefix;
  private long idPrefixDrawnAt;
  private long numbered;
  private int endpoint;
  private int bytes;
  private long beganAt;
  private long firstTriedAt = -1;
  private long lastTriedAt;
  private long pausedUntil;
  private boolean isHurried;
  private int failures;

  /** Nodes in a row that have no route for the batch. */
  private int unknown;

  private volatile long sent;
  private volatile long settled;

  public Uploads(Supplier<String> idPrefixes, int endpoints, DoubleSupplier random, Losses losses) {
    this.idPrefixes = idPrefixes;
    this.endpoints = endpoints;
    this.random = random;
    this.losses = losses;
    endpoint = (int) (random.getAsDouble() * endpoints);
  }

  /** Events that nodes have stored. Any thread may ask. */
  public long sent() {
    return sent;
  }

  /** Events that were stored, rejected or dropped. Any thread may ask. */
  public long settled() {
    return settled;
  }

  public boolean haveRoom() {
    return firstTriedAt < 0 && batch.size() < BATCH_EVENTS_MAX && bytes < BATCH_BYTES_MAX;
  }

  public void add(Recorder.Queued queued, long now) {
    // The copies of a restored memory image share the prefix and the counter. An image can hold
    // half a batch, so events that join a batch later get a new prefix too.
    if (batch.isEmpty() || now != idPrefixDrawnAt) {
      idPrefix = idPrefixes.get();
      idPrefixDrawnAt = now;
    }
    long number = ++numbered;
    Map<String, Object> event = new LinkedHashMap<>();
    event.put("id", idPrefix + "-" + number);
    if (queued.event() instanceof Exposure exposure) {
      event.put("flag", exposure.flag());
      event.put("variant", exposure.variant());
      event.put("subject_key", exposure.subjectKey());
      event.put("version", exposure.version());
      event.put("experiment", exposure.experiment());
      event.put("unit", exposure.unit());
      event.put("attributes", exposure.attributes().isEmpty() ? null : exposure.attributes());
    } else if (queued.event() instanceof OutcomeEvent outcome) {
      if (outcome.id() != null) {
        event.put("id", EventIds.encode(outcome.id()));
      }
      event.put("metric", outcome.metric());
      event.put("subject_key", outcome.subjectKey());
      event.put("value", outcome.value());
      if (!outcome.attributes().isEmpty()) {
        withheld.put(number, outcome.attributes());
        // A character has up to three bytes.
        bytes += 3 * OutcomeAttributes.length(outcome.attributes());
      }
    }
    // A clock that was never set leaves the time to the node.
    long seconds = queued.unixMillis() / 1_000;
    event.put(
        "at",
        seconds >= 1L << 30 && seconds < 1L << 37
            ? Instant.ofEpochMilli(queued.unixMillis()).toString()
            : null);
    event.values().removeIf(Objects::isNull);
    if (batch.isEmpty()) {
      beganAt = now;
    }
    bytes += Json.write(event).length;
    batch.put(number, event);
  }

  /** Sends the next upload to this endpoint, unless it is a retry. */
  public void prefer(int preferred) {
    if (firstTriedAt < 0 && failures == 0) {
      endpoint = preferred;
    }
  }

  /** Sends without waiting for more events, but keeps a pause after a failure. */
  public void stopGathering() {
    isHurried = true;
  }

  public void hurry() {
    isHurried = true;
    failures = 0;
    pausedUntil = 0;
  }

  public long wakeAt() {
    if (batch.isEmpty()) {
      return NEVER;
    }
    return Math.max(pausedUntil, haveRoom() && !isHurried ? beganAt + GATHER_TIME : 0);
  }

  /** What to send now, or null. Report the result before the next call. */
  public Upload next(long now) {
    if (firstTriedAt >= 0 && now - firstTriedAt > HOLD_MAX) {
      drop(Losses.Cause.UNDELIVERED);
    }
    isHurried &= !batch.isEmpty();
    if (now < wakeAt()) {
      return null;
    }
    // An empty batch asks which attributes the node stores.
    if (!withheld.isEmpty()) {
      return new Upload(endpoint, "events", -1, Json.write(Map.of("events", List.of())));
    }
    long triedFor = firstTriedAt < 0 ? -1 : now - firstTriedAt;
    firstTriedAt = firstTriedAt < 0 ? now : firstTriedAt;
    lastTriedAt = now;
    boolean isPlain =
        batch.values().stream().noneMatch(event -> isOutcome(event) || hasContext(event));
    return new Upload(
        endpoint,
        isPlain ? "exposures" : "events",
        triedFor,
        Json.write(Map.of("events", batch.values())));
  }

  /** Takes the response to the last upload. */
  public void onResponse(Fields response, long now) {
    if (withheld.isEmpty()) {
      onResults(response.objects("results"), now);
      return;
    }
    List<String> names =
        response.has("outcome_attributes") ? response.texts("outcome_attributes") : List.of();
    withheld.forEach(
        (number, attributes) -> {
          Map<String, String> kept = new HashMap<>(attributes);
          kept.keySet().retainAll(names);
          if (!kept.isEmpty()) {
            batch.get(number).put("attributes", kept);
          }
        });
    withheld.clear();
  }

  /** Takes the node's result for each event. Those without a known result are sent again. */
  public void onResults(List<Fields> results, long now) {
    // Results come in the order of the events, which tells those with the same id apart.
    Map<Object, Queue<Long>> numbersById = new HashMap<>();
    batch.forEach(
        (number, event) ->
            numbersById.computeIfAbsent(event.get("id"), id -> new ArrayDeque<>(1)).add(number));
    boolean hasProgressed = false;
    for (Fields result : results) {
      Queue<Long> numbers = numbersById.get(result.get("id"));
      if (numbers != null && !numbers.isEmpty()) {
        hasProgressed |= settle(numbers.remove(), result);
      }
    }
    clearIfEmpty();
    if (hasProgressed) {
      failures = 0;
      unknown = 0;
    } else {
      pause(0, now);
    }
  }

  private boolean settle(long number, Fields result) {
    Map<String, Object> event = batch.get(number);
    Object outcome = result.get("outcome");
    if ("accepted".equals(outcome) || "duplicate".equals(outcome)) {
      sent++;
    } else if (!"rejected".equals(outcome)) {
      return false;
    } else if (amend(event, result.get("code"))) {
      return true;
    } else {
      losses.rejectedBecause(String.valueOf(result.get("detail")));
      losses.add(Losses.Cause.REJECTED, 1);
    }
    batch.remove(number);
    settled++;
    return true;
  }

  /** Removes the time of an exposure that a node rejected for it. True if it can be sent again. */
  private static boolean amend(Map<String, Object> event, Object code) {
    return hasContext(event) && FUTURE_TIME.equals(code) && event.remove("at") != null;
  }

  public void onFailure(Failure failure, long now) {
    switch (failure.status()) {
      case 400, 413, 422 -> {
        losses.rejectedBecause(failure.message());
        drop(Losses.Cause.REJECTED);
      }
      case 404, 405 -> onUnknownRoute();
      default -> {
        // After a 429 nothing was stored, so the batch may grow unless it was tried before.
        if (failure.status() == 429 && firstTriedAt == lastTriedAt) {
          firstTriedAt = -1;
        }
        pause(failure.retryAfter(), now);
      }
    }
  }

  private void onUnknownRoute() {
    endpoint = (endpoint + 1) % endpoints;
    if (++unknown < endpoints) {
      return;
    }
    unknown = 0;
    drop(Losses.Cause.UNDELIVERED);
  }

  public void abandon() {
    drop(Losses.Cause.CLOSED);
  }

  private void drop(Losses.Cause cause) {
    losses.add(cause, batch.size());
    settled += batch.size();
    batch.clear();
    withheld.clear();
    clearIfEmpty();
  }

  private void clearIfEmpty() {
    if (batch.isEmpty()) {
      bytes = 0;
      firstTriedAt = -1;
    }
  }

  private void pause(long asked, long now) {
    long pause = Math.min(Math.max(PAUSE_MIN << failures, asked), PAUSE_MAX);
    pausedUntil = now + (long) (pause * (1 + random.getAsDouble() / 2));
    failures = Math.min(failures + 1, 16);
    endpoint = (endpoint + 1) % endpoints;
  }

  private static boolean isOutcome(Map<String, Object> event) {
    return event.containsKey("metric");
  }

  private static boolean hasContext(Map<String, Object> event) {
    return !isOutcome(event) && (event.containsKey("unit") || event.containsKey("attributes"));
  }
}
