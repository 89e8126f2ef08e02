package pennon.internal.operators;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.math.MathContext;
import java.math.RoundingMode;
import java.util.List;

/** Conversions between numbers and text, as the Rust evaluator makes them. */
public final class Numbers {
  /** Up to here every integer is a distinct double. */
  static final double EXACT_MAX = 0x1p53;

  private Numbers() {}

  /** Whether this is a whole number that no other integer rounds to. */
  public static boolean isExactInteger(double number) {
    return number == Math.rint(number) && Math.abs(number) <= EXACT_MAX;
  }

  /** The decimal digits of an attribute that is an integer, or null. */
  public static String digits(Object value) {
    if (value instanceof Long || value instanceof Integer || value instanceof BigInteger) {
      return value.toString();
    }
    return value instanceof Double number && isExactInteger(number)
        ? Long.toString(number.longValue())
        : null;
  }

  /** Reads a finite decimal number, or returns NaN. Java's suffixes, hex and spaces are refused. */
  public static double parse(String text) {
    int start = skipSign(text, 0);
    int at = Texts.skipDigits(text, start);
    int digits = at - start;
    if (text.startsWith(".", at)) {
      int end = Texts.skipDigits(text, at + 1);
      digits += end - at - 1;
      at = end;
    }
    if (text.startsWith("e", at) || text.startsWith("E", at)) {
      int exponent = skipSign(text, at + 1);
      at = Texts.skipDigits(text, exponent);
      if (at == exponent) {
        return Double.NaN;
      }
    }
    if (digits == 0 || at != text.length()) {
      return Double.NaN;
    }
    double number = Double.parseDouble(text);
    return Double.isFinite(number) ? number : Double.NaN;
  }

  private static int skipSign(String text, int at) {
    return text.startsWith("+", at) || text.startsWith("-", at) ? at + 1 : at;
  }

  /** The shortest digits that read back as this number, without an exponent. */
  public static String plain(double number) {
    return shortest(number).toPlainString();
  }

  /** The number as a node writes it in JSON. */
  public static String json(double number) {
    BigDecimal decimal = shortest(number);
    int exponent = decimal.precision() - decimal.scale() - 1;
    if (exponent >= -5 && exponent < 16) {
      return decimal.toPlainString() + (decimal.scale() <= 0 ? ".0" : "");
    }
    return decimal.movePointLeft(exponent).stripTrailingZeros().toPlainString()
        + (exponent < 0 ? "e" : "e+")
        + exponent;
  }

  /** A finite number as JavaScript's {@code String} writes it. */
  public static String javaScript(double number) {
    BigDecimal decimal = shortest(number);
    int exponent = decimal.precision() - decimal.scale() - 1;
    if (exponent >= -6 && exponent < 21) {
      return decimal.toPlainString();
    }
    String digits = decimal.movePointLeft(exponent).stripTrailingZeros().toPlainString();
    return digits + (exponent < 0 ? "e" : "e+") + exponent;
  }

  /** Double.toString can give more digits than necessary, especially before Java 19. */
  private static BigDecimal shortest(double number) {
    BigDecimal exact = new BigDecimal(number);
    // A normal double has at most one decimal of up to 15 digits, and 17 always suffice.
    for (int digits = Math.abs(number) < Double.MIN_NORMAL ? 1 : 15; ; digits++) {
      // At a power of two the gap above is wider, so a farther decimal can be the one that fits.
      for (RoundingMode mode : List.of(RoundingMode.HALF_EVEN, RoundingMode.UP)) {
        BigDecimal rounded = exact.round(new MathContext(digits, mode));
        if (rounded.doubleValue() == number) {
          return rounded.stripTrailingZeros();
        }
      }
    }
  }
}
