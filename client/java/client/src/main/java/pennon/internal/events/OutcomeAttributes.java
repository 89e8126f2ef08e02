package pennon.internal.events;

import java.math.BigDecimal;
import java.util.HashMap;
import java.util.Map;
import java.util.UUID;
import pennon.internal.operators.Texts;

/** Turns the attributes of an outcome into the text that nodes store. */
final class OutcomeAttributes {
  private static final int BYTES_MAX = 1_024;

  private OutcomeAttributes() {}

  /** Copies the strings, numbers and booleans. A node would ignore anything else. */
  static Map<String, String> asText(Map<String, ?> given) {
    if (given == null || given.isEmpty()) {
      return Map.of();
    }
    Map<String, String> texts = new HashMap<>();
    given.forEach(
        (name, value) -> {
          String text = text(value);
          if (name != null && text != null && Texts.fits(text, BYTES_MAX)) {
            texts.put(Texts.wellFormed(name), Texts.wellFormed(text));
          }
        });
    return Map.copyOf(texts);
  }

  static int length(Map<String, String> attributes) {
    int length = 0;
    for (Map.Entry<String, String> attribute : attributes.entrySet()) {
      length += attribute.getKey().length() + attribute.getValue().length();
    }
    return length;
  }

  private static String text(Object value) {
    if (value instanceof Number number) {
      try {
        return new BigDecimal(number.toString()).stripTrailingZeros().toPlainString();
      } catch (NumberFormatException notFinite) {
        return null;
      }
    }
    if (value instanceof Enum<?> constant) {
      return constant.name();
    }
    boolean isText =
        value instanceof CharSequence || value instanceof Boolean || value instanceof UUID;
    return isText ? value.toString() : null;
  }
}
