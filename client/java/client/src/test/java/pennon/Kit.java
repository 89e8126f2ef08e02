package pennon;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.math.BigDecimal;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.BooleanSupplier;
import java.util.stream.Stream;
import pennon.internal.eval.Digest;
import pennon.internal.eval.Snapshot;
import pennon.internal.eval.State;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;

/** Reads the conformance kit and the evaluator's test data. */
public final class Kit {
  public static final Path ROOT = Path.of("../../..");
  public static final Path CONFORMANCE = ROOT.resolve("client/conformance");
  public static final Path TESTDATA = ROOT.resolve("evaluator/testdata");

  private Kit() {}

  public static byte[] bytes(Path file) {
    try {
      return Files.readAllBytes(file);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  public static Fields read(Path file) {
    return Fields.of(Json.read(bytes(file)));
  }

  /** Fails if there are none. */
  public static List<Path> files(Path directory, String suffix) throws IOException {
    try (Stream<Path> all = Files.list(directory)) {
      List<Path> files = all.filter(file -> file.toString().endsWith(suffix)).sorted().toList();
      assertFalse(files.isEmpty(), "no " + suffix + " in " + directory);
      return files;
    }
  }

  public static Snapshot snapshot(List<?> json) {
    List<State> states = json.stream().map(State::read).toList();
    return Snapshot.load(
        1, states, states.stream().map(State::hash).reduce(Digest.ZERO, Digest::plus));
  }

  /** A copy of JSON in which equal numbers are equal objects. */
  public static Object canonical(Object json) {
    if (json instanceof Map<?, ?> map) {
      Map<String, Object> copy = new TreeMap<>();
      map.forEach((name, value) -> copy.put((String) name, canonical(value)));
      return copy;
    }
    if (json instanceof List<?> items) {
      return items.stream().map(Kit::canonical).toList();
    }
    return json instanceof Number number
        ? new BigDecimal(number.toString()).stripTrailingZeros()
        : json;
  }

  public static Map<String, Object> copy(Fields fields) {
    Map<String, Object> copy = new LinkedHashMap<>();
    fields.map().forEach((name, value) -> copy.put((String) name, value));
    return copy;
  }

  /** A boolean flag that serves {@code on} if the clauses hold. Its hash is {@code changedAt}. */
  public static Map<String, Object> flag(String key, long changedAt, String clauses) {
    String json =
        """
        {"kind": "flag", "key": "%s", "changed_at": %d, "hash": "%s", "type": "boolean",
         "variants": {"on": true, "off": false}, "off_variant": "off", "on_stale": "serve",
         "track": false, "archived": false, "enabled": true, "prerequisites": [], "targets": [],
         "rules": [{"id": "r", "when": [%s], "serve": {"variant": "on"}}], "default": {"variant": "off"}}
        """;
    return copy(
        Fields.of(
            Json.read(
                String.format(
                    Locale.ROOT, json, key, changedAt, new Digest(0, changedAt), clauses))));
  }

  public static void await(BooleanSupplier condition) throws InterruptedException {
    for (int tries = 0; !condition.getAsBoolean(); tries++) {
      assertTrue(tries < 6_000, "the condition never held");
      Thread.sleep(10);
    }
  }
}
