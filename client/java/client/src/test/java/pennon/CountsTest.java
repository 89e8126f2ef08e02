package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BiConsumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import pennon.internal.eval.Snapshot;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;
import pennon.internal.session.Held;
import pennon.internal.usage.Pending;

/** What reads count, expose and log. */
class CountsTest {
  private static final Subject ADA = Subject.of("ada");

  private final Logs logs = new Logs();
  private final Pending pending = new Pending();

  @AfterEach
  void stop() {
    logs.close();
  }

  /** The counts of these cases do not name the caller's default. */
  @TestFactory
  Stream<DynamicTest> conformanceKit() {
    return kitCases("cases", CountsTest::check);
  }

  @TestFactory
  Stream<DynamicTest> defaultsOfTheConformanceKit() {
    return kitCases("defaults", CountsTest::checkDefaults);
  }

  private static Stream<DynamicTest> kitCases(String name, BiConsumer<Snapshot, Fields> check) {
    Fields kit = Kit.read(Kit.CONFORMANCE.resolve("usage.json"));
    List<?> states = kit.object("snapshot").list("states");
    return kit.objects(name).stream()
        .map(
            one ->
                DynamicTest.dynamicTest(
                    one.text("why"), () -> check.accept(Kit.snapshot(states), one)));
  }

  private static Map<Object, Long> summedOverDefaults(List<?> entries) {
    Map<Object, Long> sums = new HashMap<>();
    for (Object entry : entries) {
      Map<String, Object> key = Kit.copy(Fields.of(entry));
      key.remove("default");
      long count = (Long) key.remove("count");
      sums.merge(key, count, Long::sum);
    }
    return sums;
  }

  /** Makes the reads of a case, and checks what they log. */
  private static FixedFlags readAll(Snapshot snapshot, Fields example) {
    FixedFlags flags = new FixedFlags(snapshot, System.currentTimeMillis());
    String why = example.text("why");
    try (Logs own = new Logs()) {
      for (Fields read : example.objects("reads")) {
        for (long n = 0; n < read.count("times"); n++) {
          read(flags, read);
        }
      }
      assertEquals(example.texts("logged").size(), own.count("returning the default"), why);
      example.texts("logged").forEach(flag -> assertEquals(1, own.count('"' + flag + '"'), why));
    }
    return flags;
  }

  private static void checkDefaults(Snapshot snapshot, Fields example) {
    Pending.Report report = goodbye(readAll(snapshot, example), new Pending());
    assertEquals(
        Set.copyOf(example.list("counts")), Set.copyOf(report.counts()), example.text("why"));
  }

  private static void check(Snapshot snapshot, Fields example) {
    FixedFlags flags = readAll(snapshot, example);
    String why = example.text("why");
    assertEquals(
        summedOverDefaults(example.list("counts")),
        summedOverDefaults(goodbye(flags, new Pending()).counts()),
        why);
    assertEquals(
        Set.copyOf(example.list("exposures")),
        flags.takeExposures().stream()
            .map(
                one ->
                    Map.of(
                        "flag",
                        one.flag(),
                        "variant",
                        one.variant(),
                        "subject_key",
                        one.subjectKey()))
            .collect(Collectors.toSet()),
        why);
  }

  private static void read(Flags flags, Fields read) {
    read(flags, read, Subject.of(read.text("key"), Kit.copy(read.object("attributes"))));
  }

  static void read(Flags flags, Fields read, Subject subject) {
    String flag = read.text("flag");
    switch (read.text("getter")) {
      case "enabled" -> flags.isEnabled(flag, subject);
      case "boolean" -> flags.getBoolean(flag, subject, read.option("default"));
      case "string" -> flags.getString(flag, subject, "");
      case "integer" -> flags.getInt(flag, subject, 0);
      case "number" -> flags.getDouble(flag, subject, 0);
      case "json" -> flags.getJson(flag, subject, null);
      case "details" -> flags.details(flag, subject);
      case "record" -> flags.recordExposure(flag, subject);
      case "all" -> flags.allFlags(subject);
      case "browser" -> flags.browserFlags(subject);
      default -> throw new AssertionError(read);
    }
  }

  private static Pending.Report goodbye(Flags flags, Pending pending) {
    flags.recorder.counts().collect(pending);
    pending.limit(flag -> flags.held().snapshot().flag(flag) != null);
    return pending.due(Pending.Scope.GOODBYE).get(0);
  }

  private static Map<String, Object> variantOn(String flag, long count) {
    return Map.of(
        "flag", flag, "result", "variant", "name", "on", "default", false, "count", count);
  }

  @Test
  void countsAreExactAcrossSnapshotsPinsAndThreads() throws InterruptedException {
    FixedFlags pinned = new FixedFlags(Kit.snapshot(List.of(Kit.flag("removed", 1, ""))));
    Flags changing =
        new Flags(pinned.clock, pinned.stalePolicy, pinned.recorder) {
          private volatile Held held;

          @Override
          Held held() {
            if (held == null || Math.random() < 0.001) {
              held = new FixedFlags(Kit.snapshot(List.of(Kit.flag("f", 1, "")))).held();
            }
            return held;
          }
        };
    Runnable reads =
        () -> {
          for (int n = 0; n < 50_000; n++) {
            changing.isEnabled("f", ADA);
            changing.isEnabled(null, ADA);
            pinned.isEnabled("removed", ADA);
          }
        };
    List<Thread> threads = Stream.generate(() -> new Thread(reads)).limit(4).toList();
    threads.forEach(Thread::start);
    for (Thread thread : threads) {
      while (thread.isAlive()) {
        pinned.recorder.counts().collect(pending);
        thread.join(1);
      }
    }
    assertEquals(
        Set.of(
            variantOn("f", 200_000),
            variantOn("removed", 200_000),
            Map.of("flag", "null", "result", "not_found", "default", false, "count", 200_000L)),
        Set.copyOf(goodbye(changing, pending).counts()));
  }

  @Test
  void unknownKeysAreLimitedInReportsAndLogs() {
    FixedFlags flags = new FixedFlags(Snapshot.empty());
    for (int n = 0; n < 1_000; n++) {
      flags.isEnabled((10_000 + n) + "é".repeat(100), ADA);
      if (n % 150 == 0) {
        flags.recorder.counts().collect(pending);
      }
    }
    Pending.Report report = goodbye(flags, pending);
    assertEquals(100, report.counts().size());
    assertEquals(900, report.lost());
    assertEquals(5 + 61, report.counts().get(0).get("flag").toString().length());
    assertEquals(256, logs.count("was not found"));
  }

  @Test
  void aStaleDefaultIsNoError() {
    TestClient flags = new TestClient(StalePolicy.RETURN_DEFAULT).set("f", true).setStale(true);
    flags.isEnabled("f", ADA);
    flags.details("f", ADA);
    assertEquals(
        Set.of(
            Map.of("flag", "f", "result", "default", "default", false, "count", 1L),
            Map.of("flag", "f", "result", "default", "count", 1L)),
        Set.copyOf(goodbye(flags, pending).counts()));
    assertEquals(0, logs.count("default"));
  }

  @Test
  void anEmptyClauseAndALayerWithIfMissingBlameNoAttribute() {
    Map<String, Object> flag = Kit.flag("f", 1, "");
    flag.put(
        "rules",
        Json.read(
            """
        [{"id": "a", "when": [{"attribute": "plan", "op": "in", "values": []}], "serve": {"variant": "off"}},
         {"id": "b", "when": [], "serve": {"rollout": {"bucket_by": "org", "algorithm": "murmur3-v1",
          "salt": "", "if_missing": "off", "weights": [{"variant": "on", "weight": 1}],
          "experiment": {"key": "x", "layer": {"key": "l", "salt": "l", "range": [0, 10000]}}}}}]
        """));
    flag.put("default", Map.of("variant", "on"));
    FixedFlags flags = new FixedFlags(Kit.snapshot(List.of(flag)));
    flags.isEnabled("f", Subject.of("ada", Map.of("plan", "pro")));
    assertEquals(List.of(variantOn("f", 1)), goodbye(flags, pending).counts());
  }

  @Test
  void aNumberThatDoesNotFitIsNoExposure() {
    TestClient flags = new TestClient().set("f", 1L << 40).setTracked("f", true);
    assertEquals(7, flags.getInt("f", ADA, 7));
    assertEquals(List.of(), flags.exposures());
  }
}
