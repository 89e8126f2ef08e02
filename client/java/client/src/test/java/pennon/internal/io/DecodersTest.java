package pennon.internal.io;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.junit.jupiter.api.Test;
import pennon.Kit;
import pennon.internal.UnusableValues;
import pennon.internal.eval.AttributesBuilder;
import pennon.internal.eval.Evaluation;
import pennon.internal.eval.Node;
import pennon.internal.eval.Snapshot;
import pennon.internal.eval.State;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.json.Json;
import pennon.internal.operators.Texts;
import pennon.internal.session.Message;
import pennon.internal.session.Messages;

class DecodersTest {
  private static final List<Object> WRONG_VALUES =
      Arrays.asList(
          null,
          true,
          -1L,
          0L,
          1L,
          1L << 40,
          0.5,
          "",
          "x",
          "in",
          "before",
          "semver_lt",
          "in_cidr",
          List.of(),
          List.of(List.of()),
          List.of(1L),
          Map.of());

  private static List<String> decode(String stream, int chunk, int limit) {
    List<String> events = new ArrayList<>();
    SseDecoder decoder =
        new SseDecoder(limit, (name, data) -> events.add(name + " " + Json.read(data)));
    byte[] bytes = Texts.utf8(stream);
    for (int at = 0; at < bytes.length; at += chunk) {
      decoder.feed(ByteBuffer.wrap(bytes, at, Math.min(chunk, bytes.length - at)));
    }
    return events;
  }

  @Test
  void eventsSurviveAnyChunksAndLineEndings() {
    String stream =
        ": comment\n\nevent: a\nid: 1\ndata: [\"é\",\ndata:1]\n\nevent:b\ndata: 2\n\nevent: cut\ndata: 3\n";
    for (String ending : List.of("\n", "\r\n", "\r")) {
      for (int chunk = 1; chunk < 20; chunk++) {
        assertEquals(List.of("a [é, 1]", "b 2"), decode(stream.replace("\n", ending), chunk, 100));
      }
    }
  }

  @Test
  void aStateKeepsItsSource() {
    Map<String, Object> flag = Kit.flag("zoë", 1, "");
    String json = "{\"states\": [ " + new String(Json.write(flag), StandardCharsets.UTF_8) + " ]}";
    State state = Messages.parse(Texts.utf8(json)).list("states", State.class).get(0);
    assertEquals(flag, Json.read(state.json()));
  }

  @Test
  void anEndlessEventIsRejected() {
    assertThrows(InvalidDataException.class, () -> decode("x".repeat(101), 7, 100));
    assertThrows(InvalidDataException.class, () -> decode("data:\n".repeat(101), 7, 100));
  }

  @Test
  void malformedMessagesAreRejected() {
    String ages = "{\"open_ms\":0,\"fresh_age_ms\":0,";
    for (String data :
        List.of(
            "",
            "null",
            "[]",
            "{}",
            ages,
            ages + "\"version\":-1}",
            ages + "\"version\":1.5}",
            ages + "\"version\":9007199254740992}",
            ages + "\"version\":1} x",
            ages + "\"version\":1,\"a\":1e999}",
            "[".repeat(100_000))) {
      assertThrows(
          InvalidDataException.class,
          () -> Messages.ofStream(1, "heartbeat", Texts.utf8(data)),
          data);
    }
    assertNull(Messages.ofStream(1, "from-a-later-release", Texts.utf8("?")));
  }

  @Test
  void damagedBytesAreRejectedOrEvaluate() {
    byte[] intact = Kit.bytes(Kit.CONFORMANCE.resolve("catalogue/experiments.json"));
    Random random = new Random(1);
    int rejected = 0;
    for (int round = 0; round < 2_000; round++) {
      byte[] bytes =
          Arrays.copyOf(
              intact, round % 10 == 0 ? 1 + random.nextInt(intact.length) : intact.length);
      bytes[random.nextInt(bytes.length)] = (byte) random.nextInt(256);
      try {
        evaluateAll(((Message.Full) Messages.ofPoll(Messages.parse(bytes), "production")).load());
      } catch (InvalidDataException e) {
        rejected++;
      }
    }
    assertTrue(rejected > 0 && rejected < 2_000);
  }

  @Test
  void statesWithWrongValuesAreBlockedOrEvaluate() throws IOException {
    Random random = new Random(1);
    int blocked = 0;
    for (Path theme : Kit.files(Kit.CONFORMANCE.resolve("catalogue"), ".json")) {
      List<Fields> states = Kit.read(theme).objects("states");
      for (int round = 0; round < 30; round++) {
        Snapshot snapshot =
            Kit.snapshot(states.stream().map(state -> damage(state, random)).toList());
        evaluateAll(snapshot);
        blocked += snapshot.blocked().size();
      }
    }
    assertTrue(blocked > 0);
  }

  /** Keeps what names the state, without which the whole message is rejected. */
  private static Map<String, Object> damage(Fields state, Random random) {
    Map<String, Object> damaged = Kit.copy(state);
    String field =
        List.of(
                "rules",
                "rules",
                "rules",
                "default",
                "variants",
                "targets",
                "prerequisites",
                "enabled")
            .get(random.nextInt(8));
    damaged.computeIfPresent(field, (name, value) -> replaceOne(value, random));
    return damaged;
  }

  private static Object replaceOne(Object json, Random random) {
    if (json instanceof Map<?, ?> map && !map.isEmpty() && random.nextInt(10) > 0) {
      Map<Object, Object> copy = new LinkedHashMap<>(map);
      Object name = List.copyOf(map.keySet()).get(random.nextInt(map.size()));
      copy.put(name, replaceOne(map.get(name), random));
      return copy;
    }
    if (json instanceof List<?> items && !items.isEmpty() && random.nextInt(10) > 0) {
      List<Object> copy = new ArrayList<>(items);
      int at = random.nextInt(items.size());
      copy.set(at, replaceOne(items.get(at), random));
      return copy;
    }
    return WRONG_VALUES.get(random.nextInt(WRONG_VALUES.size()));
  }

  private static void evaluateAll(Snapshot snapshot) {
    AttributesBuilder subject = new AttributesBuilder("user-1", UnusableValues.LOG);
    subject.setAll(Map.of("a", "x", "x", "1.2.3", "value", 7, "plan", List.of("pro", 1)));
    for (Node flag : snapshot.flags()) {
      assertNotNull(new Evaluation(snapshot, subject.build(), () -> 0).decide(flag).reason());
    }
  }
}
