package pennon;

import static java.nio.charset.StandardCharsets.UTF_16LE;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import pennon.internal.eval.Digest;
import pennon.internal.io.CacheFormat;
import pennon.internal.json.Json;

/** A test client with the rules of a saved snapshot. */
class TestClientSnapshotTest {
  private static final Subject GERMAN = Subject.of("ada", Map.of("country", "DE"));
  private static final Subject FRENCH = Subject.of("bob", Map.of("country", "FR"));
  private static final String SNAPSHOT = snapshot("in");

  private final TestClient flags = TestClient.fromSnapshot(SNAPSHOT.getBytes(UTF_8));

  @TempDir Path folder;

  /** The flag {@code german} has a rule, and is the prerequisite of {@code dependent}. */
  private static String snapshot(String operator) {
    String clause = "{\"attribute\": \"country\", \"op\": \"%s\", \"values\": [\"DE\"]}";
    Map<String, Object> dependent = Kit.flag("dependent", 2, "");
    dependent.put("prerequisites", List.of(Map.of("flag", "german", "variants", List.of("on"))));
    return Json.text(
        Map.of(
            "environment",
            "staging",
            "version",
            9,
            "digest",
            new Digest(0, 3).toString(),
            "states",
            List.of(Kit.flag("german", 1, clause.formatted(operator)), dependent)));
  }

  private TestClient load(byte[] bytes) throws IOException {
    return TestClient.fromSnapshot(Files.write(folder.resolve("flags.json"), bytes));
  }

  @Test
  void itEvaluatesTheRulesAndIsFresh() {
    assertTrue(flags.isEnabled("german", GERMAN));
    assertFalse(flags.isEnabled("german", FRENCH));
    assertEquals(Health.FRESH, flags.status().health());
    assertEquals(9, flags.version().getAsLong());
  }

  @Test
  void filesReadAsEditorsAndShellsSaveThem() throws IOException {
    String cache = new String(new CacheFormat("staging", "shop").encode(flags.held(), 0), UTF_8);
    for (String text : List.of(SNAPSHOT.replace(",", ",\n"), cache)) {
      String windows = "\uFEFF" + (text + "\n").replace("\n", "\r\n");
      assertTrue(load(text.getBytes(UTF_8)).isEnabled("german", GERMAN));
      assertTrue(load(windows.getBytes(UTF_8)).isEnabled("german", GERMAN));
      assertTrue(load(windows.getBytes(UTF_16LE)).isEnabled("german", GERMAN));
    }
  }

  @Test
  void anInvalidFileIsNamedWithTheCause() {
    Map<byte[], String> causes =
        Map.of(
            SNAPSHOT.getBytes(UTF_16LE),
            "save it as UTF-8",
            new byte[0],
            "JSON",
            SNAPSHOT.substring(0, 99).getBytes(UTF_8),
            "JSON",
            "{\"detail\": \"a token is required\"}".getBytes(UTF_8),
            "a token is required",
            "{}".getBytes(UTF_8),
            "environment");
    causes.forEach(
        (bytes, cause) -> {
          String message =
              assertThrows(IllegalArgumentException.class, () -> load(bytes)).getMessage();
          assertTrue(message.contains("flags.json") && message.contains(cause), message);
        });
  }

  @Test
  void aMissingFileIsNamed() {
    Path file = folder.resolve("absent.json");
    assertEquals(
        "cannot read snapshot file " + file + ": no such file or directory",
        assertThrows(UncheckedIOException.class, () -> TestClient.fromSnapshot(file)).getMessage());
  }

  @Test
  void aSnapshotWithoutPatternTablesNamesTheHeader() throws IOException {
    try (Logs logs = new Logs()) {
      load(SNAPSHOT.getBytes(UTF_8));
      assertEquals(0, logs.count("Pennon-Encodings: tables"));
      load(snapshot("matches").getBytes(UTF_8));
      assertEquals(1, logs.count("Pennon-Encodings: tables"));
    }
  }

  @Test
  void aValueFromCodeReplacesTheFlag() {
    assertFalse(flags.set("german", false).isEnabled("german", GERMAN));
    assertEquals("text", flags.set("german", "text").getString("german", GERMAN, ""));
    assertEquals(Reason.FLAG_NOT_FOUND, flags.remove("german").details("german", GERMAN).reason());
  }

  @Test
  void aValueFromCodeDecidesAPrerequisite() {
    assertTrue(flags.set("german", true).isEnabled("dependent", FRENCH));
    assertFalse(flags.set("german", false).isEnabled("dependent", GERMAN));
    assertTrue(flags.setFor("german", "bob", true).isEnabled("dependent", FRENCH));
  }

  @Test
  void readsAreListedWithTheirAttributes() {
    flags.isEnabled("dependent", GERMAN);
    flags.pin().details("unknown", FRENCH);
    flags.forSubject(GERMAN).recordExposure("german");
    flags.isEnabled("german", "eve");
    assertEquals(
        List.of(
            new FlagRead("dependent", "ada", Map.of("country", "DE")),
            new FlagRead("unknown", "bob", Map.of("country", "FR")),
            new FlagRead("german", "ada", Map.of("country", "DE")),
            new FlagRead("german", "eve", Map.of())),
        flags.reads());
  }

  @Test
  void onlyTheLatestReadsAreKept() {
    for (int n = 0; n <= 10_000; n++) {
      flags.isEnabled("german", "user-" + n);
    }
    assertEquals(10_000, flags.reads().size());
    assertEquals("user-1", flags.reads().get(0).subjectKey());
  }
}
