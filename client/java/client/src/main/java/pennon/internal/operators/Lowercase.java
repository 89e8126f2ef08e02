package pennon.internal.operators;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;

/**
 * {@code ignore_case}. It uses the evaluator's table, because the JDK has another Unicode version.
 */
public final class Lowercase {
  private static final Map<Integer, String> MAPPINGS = load();

  private Lowercase() {}

  public static String of(String text) {
    StringBuilder out = new StringBuilder(text.length());
    for (int i = 0; i < text.length(); ) {
      int c = text.codePointAt(i);
      i += Character.charCount(c);
      String mapped = c < 0x80 ? null : MAPPINGS.get(c);
      if (mapped != null) {
        out.append(mapped);
      } else {
        out.appendCodePoint(c >= 'A' && c <= 'Z' ? c + 32 : c);
      }
    }
    return out.toString();
  }

  /** Reads the table now, so that no evaluation does. */
  public static void preload() {}

  private static Map<Integer, String> load() {
    Fields table;
    try (InputStream in = Lowercase.class.getResourceAsStream("lowercase.json")) {
      table =
          Fields.of(
              Json.read(
                  Objects.requireNonNull(in, "lowercase.json is not in the jar").readAllBytes()));
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
    Map<Integer, String> mappings = new HashMap<>();
    for (Object row : table.list("runs")) {
      int[] run = ints(row); // First, last, step, delta.
      for (int c = run[0]; c <= run[1]; c += run[2]) {
        mappings.put(c, Character.toString(c + run[3]));
      }
    }
    for (Object row : table.list("expansions")) {
      int[] expansion = ints(row);
      mappings.put(expansion[0], new String(expansion, 1, expansion.length - 1));
    }
    return mappings;
  }

  private static int[] ints(Object row) {
    return ((List<?>) row).stream().mapToInt(item -> ((Long) item).intValue()).toArray();
  }
}
