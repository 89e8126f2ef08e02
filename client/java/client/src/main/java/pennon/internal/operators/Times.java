package pennon.internal.operators;

import java.time.Instant;
import java.time.LocalDate;
import java.time.Month;
import java.time.chrono.IsoChronology;

/** Reads the values of {@code before} and {@code after}. Invalid ones give null. */
public final class Times {
  private static final int LENIENT_LENGTH_MAX = 64;

  private Times() {}

  /** Milliseconds since 1970, rounded down. */
  static Instant ofMillis(double millis) {
    return Math.abs(millis) <= Numbers.EXACT_MAX
        ? Instant.ofEpochMilli((long) Math.floor(millis))
        : null;
  }

  /** RFC 3339. A leap second is second 59, and a fraction is cut after nine digits. */
  static Instant parse(String text) {
    if (text.length() < 20
        || text.charAt(4) != '-'
        || text.charAt(7) != '-'
        || "Tt ".indexOf(text.charAt(10)) < 0
        || text.charAt(13) != ':'
        || text.charAt(16) != ':') {
      return null;
    }
    int year = number(text, 0, 4, 9999);
    int month = number(text, 5, 2, 12);
    int day = number(text, 8, 2, 31);
    int hour = number(text, 11, 2, 23);
    int minute = number(text, 14, 2, 59);
    int second = number(text, 17, 2, 60);
    if ((year | hour | minute | second) < 0
        || month < 1
        || day < 1
        || day > Month.of(month).length(IsoChronology.INSTANCE.isLeapYear(year))) {
      return null;
    }
    int end = text.charAt(19) == '.' ? Texts.skipDigits(text, 20) : 19;
    Integer offset = offsetSeconds(text, end);
    if (end == 20 || offset == null) {
      return null;
    }
    int nanos = 0;
    for (int at = 20; at < 29; at++) {
      nanos = nanos * 10 + (at < end ? text.charAt(at) - '0' : 0);
    }
    long midnight = LocalDate.of(year, month, day).toEpochDay() * 86_400;
    return Instant.ofEpochSecond(
        midnight + hour * 3_600 + minute * 60 + Math.min(second, 59) - offset, nanos);
  }

  private static Integer offsetSeconds(String text, int at) {
    if (text.length() == at + 1 && (text.charAt(at) == 'Z' || text.charAt(at) == 'z')) {
      return 0;
    }
    if (text.length() != at + 6
        || "+-".indexOf(text.charAt(at)) < 0
        || text.charAt(at + 3) != ':') {
      return null;
    }
    int hours = number(text, at + 1, 2, 23);
    int minutes = number(text, at + 4, 2, 59);
    if (hours < 0 || minutes < 0) {
      return null;
    }
    return (text.charAt(at) == '-' ? -60 : 60) * (hours * 60 + minutes);
  }

  /** Returns -1 for anything but digits with a value up to {@code max}. */
  private static int number(String text, int from, int digits, int max) {
    int value = 0;
    for (int at = from; at < from + digits; at++) {
      if (!Texts.isDigit(text.charAt(at))) {
        return -1;
      }
      value = value * 10 + text.charAt(at) - '0';
    }
    return value <= max ? value : -1;
  }

  /** Also milliseconds, and RFC 3339 without the time, the seconds, the offset or its colon. */
  static Instant parseLenient(String text) {
    Instant exact = parse(text);
    if (exact == null) {
      exact = ofMillis(Numbers.parse(text));
    }
    if (exact != null || text.length() < 10) {
      return exact;
    }
    int zone = 10;
    while (zone < text.length() && "Zz+-".indexOf(text.charAt(zone)) < 0) {
      zone++;
    }
    String padding =
        switch (zone) {
          case 10 -> "T00:00:00";
          case 16 -> ":00";
          default -> "";
        };
    String offset = text.substring(zone);
    String fullOffset =
        switch (offset.length()) {
          case 0 -> "Z";
          case 3 -> offset + ":00";
          case 5 -> offset.substring(0, 3) + ":" + offset.substring(3);
          default -> offset;
        };
    String full = text.substring(0, zone) + padding + fullOffset;
    return full.length() <= LENIENT_LENGTH_MAX ? parse(full) : null;
  }
}
