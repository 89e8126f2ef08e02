package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.google.protobuf.ByteString;
import com.google.protobuf.StringValue;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.InetAddress;
import java.nio.ByteBuffer;
import java.time.LocalDate;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.Date;
import java.util.HashMap;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TimeZone;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import pennon.internal.UnusableValues;
import pennon.internal.eval.AttributesBuilder;
import pennon.internal.json.Fields;

class SubjectTest {
  private enum Plan {
    PRO
  }

  private record Org(Object plan, Object seats) {}

  private record UserId(String value) {
    @Override
    public String toString() {
      return value;
    }
  }

  private static final class Reported implements AttributesBuilder.Reporter {
    private final Set<String> names = new HashSet<>();
    private boolean key;

    @Override
    public void unusableKey(Object given) {
      key = true;
    }

    @Override
    public void unusableAttribute(String name) {
      names.add(name);
    }
  }

  private static final Fields VECTORS = Kit.read(Kit.CONFORMANCE.resolve("host-values.json"));

  @Test
  void aProtobufMessageIsUnusable() {
    StringValue text = StringValue.of("DE");
    for (Object value : List.of(text, text.toBuilder(), ByteString.copyFromUtf8("DE"))) {
      String name = value.getClass().getName();
      try (Logs logs = new Logs()) {
        assertEquals(Map.of(), Subject.of("ada", Map.of(name, value)).attributes());
        assertEquals(1, logs.count(name + "\", or part of it, cannot be used"));
        assertEquals("", Subject.of(value).key());
      }
    }
  }

  @Test
  void keyVectors() {
    for (Fields vector : VECTORS.objects("keys")) {
      Reported reported = new Reported();
      assertEquals(
          vector.text("key"),
          new AttributesBuilder(host(vector.get("value")), reported).build().key(),
          vector.text("why"));
      assertEquals(!vector.bool("usable"), reported.key, vector.text("why"));
    }
  }

  @Test
  void attributeVectors() {
    for (Fields vector : VECTORS.objects("attributes")) {
      Reported reported = new Reported();
      AttributesBuilder builder = new AttributesBuilder("u", reported);
      builder.setAll((Map<?, ?>) host(vector.get("value")));
      assertEquals(
          Kit.canonical(vector.get("attributes")),
          Kit.canonical(builder.build().toMap()),
          vector.text("why"));
      assertEquals(Set.copyOf(vector.texts("ignored")), reported.names, vector.text("why"));
    }
  }

  @Test
  void javaTypes() throws Exception {
    Subject subject =
        Subject.builder(new UserId("u-1"))
            .set("price", 19.99f)
            .set("day", LocalDate.of(1970, 1, 2))
            .set("date", new Date(7))
            .set("ip", InetAddress.getByAddress(new byte[] {10, 0, 0, 1}))
            .set("some", Optional.of('x'))
            .set("none", Optional.empty())
            .set("count", new AtomicLong(Long.MAX_VALUE))
            .set("ints", new int[] {1})
            .set("text", new StringBuilder("a\ud800b\ud83d\ude00\udc00"))
            .set("twice", 1)
            .set("twice", 2)
            .build();
    assertEquals("u-1", subject.key());
    assertEquals(
        Map.of(
            "price",
            19.99,
            "day",
            86_400_000L,
            "date",
            7L,
            "ip",
            "10.0.0.1",
            "some",
            "x",
            "count",
            Long.MAX_VALUE,
            "ints",
            List.of(1.0),
            "text",
            "a\ufffdb\ud83d\ude00\ufffd",
            "twice",
            2),
        subject.attributes());
  }

  @Test
  void cyclesAndFailingObjectsAreReported() {
    Map<String, Object> cycle = new HashMap<>(Map.of("n", 1));
    cycle.put("a", cycle);
    cycle.put("b", cycle);
    Object failing =
        new Object() {
          @Override
          public String toString() {
            throw new IllegalStateException("detached");
          }
        };
    Reported reported = new Reported();
    AttributesBuilder builder = new AttributesBuilder(failing, reported);
    builder.setAll(
        Map.of("cycle", cycle, "failing", failing, "huge", new BigDecimal("1e999999999")));
    assertEquals(256, builder.build().toMap().size());
    assertTrue(
        reported.key
            && reported.names.containsAll(List.of("failing", "huge"))
            && reported.names.size() > 2);
  }

  @Test
  void aRecordWithItsOwnTextIsThatTextAndItsFields() {
    Subject subject =
        Subject.of("u", Map.of("id", new UserId("a"), "org", new Org(new UserId("b"), 1)));
    assertEquals(
        Map.of("id", "a", "id.value", "a", "org.plan", "b", "org.plan.value", "b", "org.seats", 1),
        subject.attributes());
  }

  @Test
  void jsonTreesAreTheirValues() throws Exception {
    JsonNode claims =
        new ObjectMapper()
            .readTree("{\"sub\": \"ada\", \"seats\": 7, \"roles\": [\"a\"], \"no\": null}");
    Subject subject =
        Subject.builder(claims.get("sub"))
            .set("claims", claims)
            .set("null", claims.get("no"))
            .set("absent", claims.path("absent"))
            .build();
    assertEquals("ada", subject.key());
    assertEquals(
        Map.of("claims.sub", "ada", "claims.seats", 7L, "claims.roles", List.of("a")),
        subject.attributes());
  }

  @Test
  void buffersAndSqlDatesAreTheirContents() {
    ByteBuffer bytes = ByteBuffer.wrap(new byte[] {'a'});
    TimeZone zone = TimeZone.getDefault();
    TimeZone.setDefault(TimeZone.getTimeZone("Europe/Berlin"));
    try {
      Subject subject = Subject.of(bytes, Map.of("day", java.sql.Date.valueOf("1970-01-02")));
      assertEquals(Subject.of("a", Map.of("day", 86_400_000L)), subject);
    } finally {
      TimeZone.setDefault(zone);
    }
    assertEquals(1, bytes.remaining());
  }

  @Test
  void endlessAndDebuggingTextsAreReported() {
    Object endless =
        new Object() {
          @Override
          public String toString() {
            return "[" + this + "]";
          }
        };
    Reported reported = new Reported();
    AttributesBuilder builder = new AttributesBuilder(Subject.of("inner"), reported);
    builder.set("endless", endless);
    assertEquals(Map.of(), builder.build().toMap());
    assertEquals(Set.of("endless"), reported.names);
    assertTrue(reported.key);
  }

  @Test
  void nullRemovesAnEarlierValue() {
    Subject.Builder builder = Subject.builder("u").set("a", 1).set("b", Map.of("c", 2)).set("d", 3);
    Subject first = builder.build();
    assertEquals(Map.of("d", 3), builder.set("a", null).set("b", null).build().attributes());
    assertEquals(Map.of("a", 1, "b.c", 2, "d", 3), first.attributes());
  }

  @Test
  void aBuiltSubjectDoesNotChange() {
    Subject.Builder builder = Subject.builder("u").set("a", 1);
    Subject first = builder.build();
    builder.set("a", 2).set("b", 3);
    assertEquals(Map.of("a", 1), first.attributes());
  }

  @Test
  void warningsAreGivenOnceAndBounded() {
    List<String> lines = new ArrayList<>();
    UnusableValues log = new UnusableValues(lines::add);
    for (int n = 0; n < 1_000; n++) {
      log.unusableKey(true);
      log.unusableAttribute("same");
    }
    assertEquals(2, lines.size());
    IntStream.range(0, 1_000).forEach(n -> log.unusableAttribute("name-" + n));
    assertEquals(1 + 256 + 1, lines.size());
  }

  /** Builds the Java value that a vector's tags stand for. */
  private static Object host(Object json) {
    if (json instanceof List<?> items) {
      return items.stream().map(SubjectTest::host).toList();
    }
    if (!(json instanceof Map<?, ?> map)) {
      return json;
    }
    if (map.size() == 1
        && map.keySet().iterator().next() instanceof String tag
        && tag.startsWith("$")) {
      return tagged(tag, map.get(tag));
    }
    Map<Object, Object> fields = new LinkedHashMap<>();
    map.forEach((name, value) -> fields.put(name, host(value)));
    return fields;
  }

  private static Object tagged(String tag, Object json) {
    String text = String.valueOf(json);
    return switch (tag) {
      case "$int" -> new BigInteger(text);
      case "$float" -> Double.valueOf(text);
      case "$decimal" -> new BigDecimal(text);
      case "$bytes" -> HexFormat.of().parseHex(text);
      case "$time" -> OffsetDateTime.parse(text);
      case "$uuid" -> UUID.fromString(text);
      case "$enum" -> Plan.valueOf(text);
      case "$text" -> new StringBuilder(text);
      // Java has no convention for a JSON form. Its nearest wrapper is Optional.
      case "$json" -> Optional.of(host(json));
      case "$record" -> new Org(Fields.of(json).get("plan"), Fields.of(json).get("seats"));
      case "$map" ->
          ((List<?>) host(json))
              .stream()
                  .map(pair -> (List<?>) pair)
                  .collect(Collectors.toMap(pair -> pair.get(0), pair -> pair.get(1)));
      case "$set" -> new LinkedHashSet<>((List<?>) host(json));
      case "$opaque" -> (Runnable) () -> {};
      default -> throw new AssertionError("unknown tag " + tag);
    };
  }
}
