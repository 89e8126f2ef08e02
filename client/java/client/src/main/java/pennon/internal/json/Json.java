package pennon.internal.json;

import java.nio.charset.StandardCharsets;
import java.util.Collection;
import java.util.HexFormat;
import java.util.Map;

/**
 * Reads and writes JSON as unmodifiable maps and lists, strings, booleans, null, and numbers: Long,
 * BigInteger beyond that, and Double. A library would conflict with the application's version.
 */
public final class Json {
  static final int DEPTH_MAX = 1_000;

  /** Converts a list's item. Its source is its UTF-8. */
  public interface Converter {
    Object convert(Object item, byte[] source);
  }

  private Json() {}

  public static Object read(String text) {
    return read(text.getBytes(StandardCharsets.UTF_8));
  }

  public static Object read(byte[] bytes) {
    return read(bytes, Map.of());
  }

  /**
   * Converts each item of the named top-level lists as soon as it is parsed, so that a large
   * snapshot is never in memory as a tree.
   */
  public static Object read(byte[] bytes, Map<String, Converter> converters) {
    return new Parser(bytes, converters).document();
  }

  /** Writes UTF-8. A {@code byte[]} in the value is JSON that is already encoded. */
  public static byte[] write(Object value) {
    return text(value).getBytes(StandardCharsets.UTF_8);
  }

  /** As {@link #write}, as a string. */
  public static String text(Object value) {
    StringBuilder out = new StringBuilder();
    write(value, out, 0);
    return out.toString();
  }

  private static void write(Object value, StringBuilder out, int depth) {
    if (depth > DEPTH_MAX) {
      throw new IllegalArgumentException("cannot write JSON: too deeply nested");
    }
    String separator = "";
    if (value instanceof String text) {
      quote(text, out);
    } else if (value instanceof Map<?, ?> fields) {
      out.append('{');
      for (Map.Entry<?, ?> field : fields.entrySet()) {
        quote(String.valueOf(field.getKey()), out.append(separator));
        write(field.getValue(), out.append(':'), depth + 1);
        separator = ",";
      }
      out.append('}');
    } else if (value instanceof Collection<?> items) {
      out.append('[');
      for (Object item : items) {
        write(item, out.append(separator), depth + 1);
        separator = ",";
      }
      out.append(']');
    } else if (value == null
        || value instanceof Boolean
        || (value instanceof Number number && Double.isFinite(number.doubleValue()))) {
      out.append(value);
    } else if (value instanceof byte[] encoded) {
      out.append(new String(encoded, StandardCharsets.UTF_8));
    } else {
      throw new IllegalArgumentException(
          "not a JSON value: " + value + " (" + value.getClass().getName() + ")");
    }
  }

  private static void quote(String text, StringBuilder out) {
    out.append('"');
    for (int at = 0; at < text.length(); at++) {
      char next = text.charAt(at);
      if (next == '"' || next == '\\') {
        out.append('\\').append(next);
      } else if (next < ' ' || Character.isSurrogate(next)) {
        out.append("\\u").append(HexFormat.of().toHexDigits(next));
      } else {
        out.append(next);
      }
    }
    out.append('"');
  }
}
