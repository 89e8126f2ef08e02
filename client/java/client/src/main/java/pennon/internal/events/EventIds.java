package pennon.internal.events;

import java.security.NoSuchAlgorithmException;
import java.security.SecureRandom;
import java.util.HexFormat;
import java.util.regex.Pattern;
import pennon.internal.UnusableValues;
import pennon.internal.eval.HostValues;
import pennon.internal.operators.Numbers;

/** The ids by which nodes recognize a repeated event. */
public final class EventIds {
  private static final Pattern VALID = Pattern.compile("[\\w.:-]{1,64}");
  private static final int PREFIX_BYTES = 16;

  private EventIds() {}

  /**
   * Reads the operating system's random source. A generator, even the one behind {@code
   * UUID.randomUUID}, keeps state in memory, which every copy of a restored memory image shares.
   */
  public static String randomPrefix() {
    SecureRandom source;
    try {
      // The default reads /dev/random for a seed, which can block before Linux 5.6.
      source = SecureRandom.getInstance("NativePRNGNonBlocking");
    } catch (NoSuchAlgorithmException notUnix) {
      source = new SecureRandom();
    }
    return HexFormat.of().formatHex(source.generateSeed(PREFIX_BYTES));
  }

  /** The application's id of an outcome as the text that a page makes of it; null for none. */
  static String asText(Object given) {
    if (given == null) {
      return null;
    }
    String text = given instanceof String plain ? plain : HostValues.key(given);
    if (text == null && given instanceof Number number && Double.isFinite(number.doubleValue())) {
      text = Numbers.javaScript(number.doubleValue());
    }
    if (text == null) {
      UnusableValues.LOG.unusableOutcomeId(given);
      return null;
    }
    return text.isEmpty() ? null : text;
  }

  /**
   * The text itself if a node accepts it as an id, or else a hash. It must equal {@code toId} in
   * client/js/src/web/reports.ts, in every release.
   */
  static String encode(String text) {
    if (VALID.matcher(text).matches()) {
      return text;
    }
    return hash(text, 0x85ebca6b) + "-" + hash(text, 0xc2b2ae35);
  }

  private static String hash(String text, int factor) {
    int hash = 1;
    for (int codePoint : text.codePoints().toArray()) {
      hash = (hash ^ (hash >>> 15) ^ codePoint) * factor;
    }
    return Integer.toUnsignedString(hash);
  }
}
