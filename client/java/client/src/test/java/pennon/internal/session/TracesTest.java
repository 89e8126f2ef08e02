package pennon.internal.session;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static pennon.internal.session.Nanos.MILLISECOND;
import static pennon.internal.session.Nanos.NEVER;

import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;
import pennon.Kit;
import pennon.Polling;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;

/** Replays the traces of the Rust session. */
class TracesTest {
  private static final long ROUNDING = 1_000;
  private static final long AGE_MAX = 1_000_000_000_000L * MILLISECOND;

  @TestFactory
  Stream<DynamicTest> traces() throws IOException {
    return Kit.files(Kit.CONFORMANCE.resolve("sessions"), ".json").stream()
        .map(Kit::read)
        .flatMap(
            file -> {
              assertEquals(1, file.count("format"));
              List<Message> messages =
                  file.objects("messages").stream()
                      .map(
                          one ->
                              Messages.read(
                                  one.text("event"), Messages.parse(Json.write(one.get("data")))))
                      .toList();
              return file.objects("traces").stream()
                  .map(
                      trace ->
                          DynamicTest.dynamicTest(
                              trace.text("name"), () -> replay(trace, messages)));
            });
  }

  private static void replay(Fields trace, List<Message> messages) {
    Deque<Number> draws = new ArrayDeque<>(draws(trace));
    Session session =
        new Session(settings(trace.object("settings")), () -> draws.remove().doubleValue());
    Map<String, Object> expected =
        new HashMap<>(
            Map.of(
                "fresh",
                false,
                "connected",
                false,
                "polling",
                false,
                "token_rejected",
                false,
                "failures",
                0L));
    int index = 0;
    for (Fields step : trace.objects("steps")) {
      String where = trace.text("name") + ", step " + index++ + ": " + step.map();
      long now = Messages.millis(step, "at_ms");
      draws.addAll(draws(step));
      List<Effect> effects = List.of();
      if (step.text("event").equals("token_changed")) {
        session.tokenChanged(now);
      } else {
        effects = session.onEvent(event(step, messages), now);
      }
      assertEquals(
          step.has("effects")
              ? step.objects("effects").stream().map(TracesTest::effect).toList()
              : List.of(),
          effects,
          where);
      assertEquals(0, draws.size(), "unused draws in " + where);
      if (step.has("state")) {
        expected.putAll(Kit.copy(step.object("state")));
      }
      Map<String, Object> found = state(session, now);
      if (expected.get("wake_ns") instanceof Long wake
          && found.get("wake_ns") instanceof Long at
          && Math.abs(at - wake) <= ROUNDING) {
        found.put("wake_ns", wake);
      }
      expected.values().removeIf(Objects::isNull);
      found.values().removeIf(Objects::isNull);
      assertEquals(expected, found, where);
    }
  }

  private static List<Number> draws(Fields fields) {
    return fields.has("draws") ? fields.list("draws", Number.class) : List.of();
  }

  private static Session.Settings settings(Fields settings) {
    long stalenessMax =
        settings.has("staleness_max_ms") ? Messages.millis(settings, "staleness_max_ms") : NEVER;
    return new Session.Settings(
        settings.text("environment"),
        Collections.nCopies((int) settings.count("endpoints"), "node"),
        0,
        stalenessMax,
        Polling.valueOf(settings.text("polling").toUpperCase(Locale.ROOT)),
        false);
  }

  private static Event event(Fields step, List<Message> messages) {
    Message message = step.has("message") ? messages.get((int) step.count("message")) : null;
    return switch (step.text("event")) {
      case "restored" ->
          new Event.Restored(
              ((Message.Full) message).load(),
              step.textOrNull("cluster_id"),
              Messages.millis(step, "staleness_bound_ms"));
      case "caching" -> new Event.Caching();
      case "start" -> new Event.Start();
      case "tick" -> new Event.Tick();
      case "reached" -> new Event.Reached(step.count("attempt"));
      case "requested" -> new Event.Requested(step.count("attempt"));
      case "bytes" -> new Event.Bytes(step.count("attempt"));
      case "message" ->
          new Event.Received(
              step.count("attempt"),
              Messages.millis(step, "open_ms"),
              Messages.millis(step, "fresh_age_ms"),
              message);
      case "polled" ->
          new Event.Polled(
              step.count("attempt"),
              step.text("cluster_id"),
              Messages.millis(step, "staleness_bound_ms"),
              Messages.millis(step, "fresh_age_ms"),
              message,
              null);
      case "failed" ->
          new Event.Failed(
              step.count("attempt"),
              new Failure(
                  Failure.Kind.valueOf(step.text("error").toUpperCase(Locale.ROOT)),
                  "failed",
                  step.has("status") ? (int) step.count("status") : 0,
                  step.has("retry_after_ms") ? Messages.millis(step, "retry_after_ms") : -1));
      case "receipt" -> new Event.ReceiptEnded(step.count("receipt"), step.bool("ok"));
      case "saved" -> new Event.Saved(step.bool("ok"));
      default -> throw new AssertionError("unknown event in " + step);
    };
  }

  private static Effect effect(Fields effect) {
    String name = effect.text("effect");
    return switch (name) {
      case "connect", "poll" ->
          new Effect.Connect(
              effect.count("attempt"),
              (int) effect.count("endpoint"),
              (Long) effect.get("since"),
              effect.textOrNull("cluster_id"),
              name.equals("poll"));
      case "disconnect" -> new Effect.Disconnect();
      case "publish" -> new Effect.Publish();
      case "acknowledge" ->
          new Effect.Acknowledge(
              effect.count("receipt"), (int) effect.count("endpoint"), effect.count("version"));
      case "save" -> new Effect.Save();
      default -> throw new AssertionError("unknown effect " + effect);
    };
  }

  private static Map<String, Object> state(Session session, long now) {
    Link link = session.link();
    Held held = session.held();
    Map<String, Object> state =
        new HashMap<>(
            Map.of(
                "fresh",
                held != null && held.isFresh(now),
                "connected",
                link.connected(),
                "polling",
                link.polling(),
                "token_rejected",
                link.tokenRejected(),
                "failures",
                link.failures()));
    state.put("acknowledged", link.acknowledged());
    state.put("wake_ns", session.wakeAt(now) == NEVER ? null : session.wakeAt(now));
    if (held != null) {
      long age = held.proof().age(now);
      state.put("version", held.version());
      state.put("digest", held.snapshot().digest().toString());
      state.put("proved_ms", age > AGE_MAX ? null : (now - age) / MILLISECOND);
    }
    return state;
  }
}
