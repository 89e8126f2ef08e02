package pennon.internal.operators;

import java.util.Arrays;

/** A version in the order of semver.org. Its numbers are unsigned. */
final class Version implements Comparable<Version> {
  private final long[] numbers;
  private final String[] prerelease;

  private Version(long[] numbers, String[] prerelease) {
    this.numbers = numbers;
    this.prerelease = prerelease;
  }

  /** Returns null if invalid. A lenient version has up to six numbers, with leading zeros. */
  static Version parse(String text, boolean lenient) {
    long[] numbers = new long[lenient ? 6 : 3];
    int at = text.startsWith("v") || text.startsWith("V") ? 1 : 0;
    for (int n = 0; ; n++) {
      int start = at;
      long value = 0;
      while (at < text.length() && Texts.isDigit(text.charAt(at))) {
        int digit = text.charAt(at++) - '0';
        if (at - start > 19 && overflows(value, digit)) {
          return null;
        }
        value = value * 10 + digit;
      }
      if (at == start
          || n == numbers.length
          || (!lenient && at - start > 1 && text.charAt(start) == '0')) {
        return null;
      }
      numbers[n] = value;
      if (at == text.length()) {
        return new Version(numbers, null);
      }
      if (text.charAt(at) != '.') {
        return withSuffix(numbers, text.substring(at));
      }
      at++;
    }
  }

  private static boolean overflows(long value, int digit) {
    return Long.compareUnsigned(value, Long.divideUnsigned(-1L - digit, 10)) > 0;
  }

  private static Version withSuffix(long[] numbers, String suffix) {
    int plus = suffix.indexOf('+');
    if (plus >= 0 && identifiers(suffix.substring(plus + 1), true) == null) {
      return null;
    }
    if (plus == 0) {
      return new Version(numbers, null);
    }
    if (suffix.charAt(0) != '-') {
      return null;
    }
    String[] prerelease =
        identifiers(suffix.substring(1, plus < 0 ? suffix.length() : plus), false);
    return prerelease == null ? null : new Version(numbers, prerelease);
  }

  private static String[] identifiers(String text, boolean allowLeadingZeros) {
    String[] identifiers = text.split("\\.", -1);
    for (String id : identifiers) {
      boolean hasLeadingZero = id.length() > 1 && id.charAt(0) == '0' && isNumeric(id);
      if (id.isEmpty() || (hasLeadingZero && !allowLeadingZeros)) {
        return null;
      }
      for (int i = 0; i < id.length(); i++) {
        char c = id.charAt(i);
        if (c != '-' && (c > 'z' || !Character.isLetterOrDigit(c))) {
          return null;
        }
      }
    }
    return identifiers;
  }

  private static boolean isNumeric(String id) {
    return Texts.skipDigits(id, 0) == id.length();
  }

  @Override
  public int compareTo(Version other) {
    for (int n = 0; n < numbers.length; n++) {
      if (numbers[n] != other.numbers[n]) {
        return Long.compareUnsigned(numbers[n], other.numbers[n]);
      }
    }
    if (prerelease == null || other.prerelease == null) {
      return Boolean.compare(prerelease == null, other.prerelease == null);
    }
    return Arrays.compare(prerelease, other.prerelease, Version::compareIdentifiers);
  }

  private static int compareIdentifiers(String a, String b) {
    if (isNumeric(a) != isNumeric(b)) {
      return isNumeric(a) ? -1 : 1;
    }
    // Numbers have no leading zeros, so the longer one is greater.
    return isNumeric(a) && a.length() != b.length() ? a.length() - b.length() : a.compareTo(b);
  }
}
