package pennon.internal.operators;

import java.nio.charset.StandardCharsets;

/** Text operations whose results must not depend on the locale or the JDK's version. */
public final class Texts {
  private Texts() {}

  /** Replaces each lone surrogate with U+FFFD. UTF-16 and UTF-8 then agree on every substring. */
  public static String wellFormed(String text) {
    for (int i = 0; i < text.length(); i++) {
      if (text.charAt(i) >= Character.MIN_SURROGATE) {
        return repaired(text);
      }
    }
    return text;
  }

  private static String repaired(String text) {
    StringBuilder out = new StringBuilder(text.length());
    text.codePoints()
        .forEach(
            c -> out.appendCodePoint(Character.getType(c) == Character.SURROGATE ? 0xFFFD : c));
    return out.toString();
  }

  public static byte[] utf8(String text) {
    return text.getBytes(StandardCharsets.UTF_8);
  }

  /** The longest prefix of whole characters that has at most this many bytes in UTF-8. */
  public static String truncate(String text, int maxBytes) {
    if (text.length() * 3L <= maxBytes) {
      return text;
    }
    int bytes = 0;
    for (int i = 0; i < text.length(); ) {
      int c = text.codePointAt(i);
      bytes += c < 0x80 ? 1 : c < 0x800 ? 2 : c < 0x10000 ? 3 : 4;
      if (bytes > maxBytes) {
        return text.substring(0, i);
      }
      i += Character.charCount(c);
    }
    return text;
  }

  public static boolean fits(String text, int maxBytes) {
    return truncate(text, maxBytes).length() == text.length();
  }

  /** ASCII digits only, unlike {@link Character#isDigit}. */
  static boolean isDigit(char c) {
    return c >= '0' && c <= '9';
  }

  /** The index after the digits that start at {@code from}. */
  static int skipDigits(String text, int from) {
    int at = from;
    while (at < text.length() && isDigit(text.charAt(at))) {
      at++;
    }
    return at;
  }
}
