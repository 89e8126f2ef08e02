package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.BufferedReader;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import pennon.internal.eval.Snapshot;
import pennon.internal.io.CacheFormat;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;

/** Compares results with those of the Rust evaluator. */
class DecisionsTest {
  @Test
  void catalogue() throws IOException {
    for (Path theme : Kit.files(Kit.TESTDATA.resolve("decisions"), ".json")) {
      byte[] body = Kit.bytes(Kit.CONFORMANCE.resolve("catalogue").resolve(theme.getFileName()));
      Snapshot snapshot = new CacheFormat("production", null).bootstrap(body).snapshot();
      assertEquals(Map.of(), snapshot.blocked());
      Kit.read(theme).objects("decisions").forEach(decision -> check(snapshot, decision));
    }
  }

  @Test
  void unreadableStatesBlockOnlyTheFlagsThatNeedThem() {
    for (Fields example : Kit.read(Kit.CONFORMANCE.resolve("unreadable.json")).objects("cases")) {
      Snapshot snapshot = Kit.snapshot(example.list("states"));
      assertEquals(
          Set.copyOf(example.texts("blocked")), snapshot.blocked().keySet(), example.text("why"));
      example.objects("decisions").forEach(decision -> check(snapshot, decision));
    }
  }

  @Test
  @Tag("random")
  void randomCases() throws IOException {
    String file = System.getenv("PENNON_RANDOM_CASES");
    assertNotNull(file, "PENNON_RANDOM_CASES must name the output of the example random_cases");
    long count = 0;
    try (BufferedReader lines = Files.newBufferedReader(Path.of(file))) {
      for (String line = lines.readLine(); line != null; line = lines.readLine()) {
        Fields environment = Fields.of(Json.read(line));
        Snapshot snapshot = Kit.snapshot(environment.list("states"));
        assertEquals(Map.of(), snapshot.blocked());
        for (Fields decision : environment.objects("decisions")) {
          check(snapshot, decision);
          count++;
        }
      }
    }
    assertTrue(count > 0, file + " has no cases");
    System.out.println(count + " random decisions agree");
  }

  private static void check(Snapshot snapshot, Fields decision) {
    FixedFlags flags =
        new FixedFlags(snapshot, decision.get("now_ms") instanceof Long now ? now : 0);
    String flag = decision.text("flag");
    Fields given = decision.object("subject");
    Subject subject = Subject.of(given.text("key"), Kit.copy(given.object("attributes")));
    Details details = flags.details(flag, subject);
    Supplier<String> context =
        () ->
            decision
                + " on "
                + snapshot.states().stream()
                    .filter(state -> state.key().key().equals(flag))
                    .map(state -> Json.read(state.json()))
                    .toList();

    Map<String, Object> answer = answer(flag, details);
    if (!decision.object("answer").has("config_version")) {
      answer.remove("config_version");
    }
    assertEquals(Kit.canonical(decision.get("answer")), Kit.canonical(answer), context);
    assertEquals(decision.option("exposure_due"), details.exposureDue(), context);
    assertEquals(details.value().orElse(null), flags.getJson(flag, subject, null), context);
    // A client records nothing for an empty subject key.
    if (decision.has("exposures") && !subject.key().isEmpty()) {
      Set<Object> recorded =
          flags.takeExposures().stream().map(DecisionsTest::json).collect(Collectors.toSet());
      assertEquals(Set.copyOf(decision.list("exposures")), recorded, context);
    }
  }

  private static Map<String, Object> answer(String flag, Details details) {
    Map<String, Object> answer = new HashMap<>();
    answer.put("flag", flag);
    answer.put("enabled", details.enabled());
    answer.put("variant", details.variant().orElse(null));
    answer.put("value", details.value().orElse(null));
    answer.put("config_version", details.configVersion());
    answer.put("reason", details.reason().name());
    details.ruleId().ifPresent(id -> answer.put("rule_id", id));
    details.bucket().ifPresent(bucket -> answer.put("bucket", bucket));
    details.detail().ifPresent(detail -> answer.put("detail", detail));
    details.experiment().ifPresent(key -> answer.put("experiment", key));
    return answer;
  }

  private static Object json(Exposure exposure) {
    Map<String, Object> json =
        new HashMap<>(
            Map.of(
                "flag",
                exposure.flag(),
                "variant",
                exposure.variant(),
                "attributes",
                exposure.attributes()));
    json.put("experiment", exposure.experiment());
    json.put("unit", exposure.unit());
    return json;
  }
}
