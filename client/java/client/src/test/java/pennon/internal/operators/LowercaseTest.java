package pennon.internal.operators;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.junit.jupiter.api.Test;
import pennon.Kit;
import pennon.internal.json.Fields;

/** Generates {@link LowercaseTable} from the conformance kit, and checks its use. */
class LowercaseTest {
  private static final Path SOURCE =
      Path.of("src/main/java/pennon/internal/operators/LowercaseTable.java");

  private static final String TEMPLATE =
      """
      // Generated from client/conformance/lowercase.json. To write it again, run in client/java:
      // PENNON_UPDATE=1 mvn test -pl client -Dtest=LowercaseTest
      package pennon.internal.operators;

      /** The lowercase mappings of Unicode %s. As code, because a native image omits resources. */
      final class LowercaseTable {
        /** Sorted runs of four code points: first, last, step, and the lowercase of the first. */
        static final String RUNS =
            %s;

        private LowercaseTable() {}

        /** Null unless the lowercase has several code points. */
        static String expansion(int codePoint) {
          return switch (codePoint) {
      %s      default -> null;
          };
        }
      }
      """;

  private final Fields kit = Kit.read(Kit.CONFORMANCE.resolve("lowercase.json"));

  /** A run of the kit is first, last, step and delta. */
  private List<int[]> rows(String name) {
    return kit.list(name).stream()
        .map(row -> ((List<?>) row).stream().mapToInt(item -> ((Long) item).intValue()).toArray())
        .toList();
  }

  private static String expanded(int[] expansion) {
    return new String(expansion, 1, expansion.length - 1);
  }

  private static String literal(String text) {
    StringBuilder literal = new StringBuilder("\"");
    text.chars().forEach(c -> literal.append(String.format(Locale.ROOT, "\\u%04x", c)));
    return literal.append('"').toString();
  }

  private String generate() {
    List<String> runs = new ArrayList<>();
    for (int[] run : rows("runs")) {
      int[] codePoints = {run[0], run[1], run[2], run[0] + run[3]};
      runs.add(literal(new String(codePoints, 0, codePoints.length)));
    }
    StringBuilder cases = new StringBuilder();
    for (int[] expansion : rows("expansions")) {
      cases.append("      case " + expansion[0] + " -> " + literal(expanded(expansion)) + ";\n");
    }
    return TEMPLATE.formatted(kit.text("unicode"), String.join("\n          + ", runs), cases);
  }

  @Test
  void theGeneratedTableIsCurrent() throws IOException {
    if (System.getenv("PENNON_UPDATE") != null) {
      Files.writeString(SOURCE, generate());
    }
    assertEquals(generate(), Files.readString(SOURCE), "run this test with PENNON_UPDATE=1");
  }

  @Test
  void everyCodePointMapsAsInTheKit() {
    Map<Integer, String> expected = new HashMap<>();
    for (int[] run : rows("runs")) {
      for (int c = run[0]; c <= run[1]; c += run[2]) {
        expected.put(c, Character.toString(c + run[3]));
      }
    }
    rows("expansions").forEach(expansion -> expected.put(expansion[0], expanded(expansion)));
    for (int c = 0; c <= Character.MAX_CODE_POINT; c++) {
      String text = Character.toString(c);
      assertEquals(expected.getOrDefault(c, text), Lowercase.of(text));
    }
  }
}
