package pennon.internal.eval;

import java.util.HashMap;
import java.util.Map;
import pennon.Exposure;
import pennon.internal.operators.Numbers;
import pennon.internal.operators.Texts;

/** What an exposure says about an outcome and its subject. */
public final class Exposures {
  private static final int UNIT_BYTES_MAX = 1_024;
  private static final int ATTRIBUTE_BYTES_MAX = 64;

  private Exposures() {}

  public static Exposure of(long version, Node flag, Outcome outcome, Attributes subject) {
    Split split = outcome.randomizedBy();
    if (split == null) {
      return new Exposure(
          flag.key(), subject.key(), outcome.variant(), version, null, null, Map.of());
    }
    Map<String, String> attributes = new HashMap<>();
    for (String name : split.breakdowns()) {
      String text = breakdown(subject.get(name));
      if (text != null) {
        attributes.put(name, text);
      }
    }
    String unit = split.unit(subject);
    if (unit != null && (unit.isEmpty() || !Texts.fits(unit, UNIT_BYTES_MAX))) {
      unit = "xxh3:" + Xxh3.hex(Texts.utf8(unit));
    }
    return new Exposure(
        flag.key(),
        subject.key(),
        outcome.variant(),
        version,
        outcome.experiment(),
        unit,
        attributes);
  }

  private static String breakdown(Object value) {
    if (value instanceof String text) {
      return Texts.truncate(text, ATTRIBUTE_BYTES_MAX);
    }
    if (value instanceof Double number) {
      return Numbers.isExactInteger(number) ? Numbers.digits(number) : Numbers.json(number);
    }
    return value == null || value instanceof Object[] ? null : value.toString();
  }

  /** Identifies an exposure among those of this process, without making it. */
  public static long hash(Node flag, Outcome outcome, Attributes subject) {
    long hash = mix(flag.fingerprint, flag.configVersion);
    hash = mix(mix(hash, outcome.variant()), subject.key());
    if (outcome.randomizedBy() != null) {
      String unit = outcome.randomizedBy().unit(subject);
      hash = mix(mix(hash, outcome.experiment()), unit == null ? "" : unit);
    }
    return hash;
  }

  /** String.hashCode has only 32 bits, and collides for keys as short as "Aa" and "BB". */
  private static long mix(long start, String text) {
    long hash = start;
    for (int i = 0; i < text.length(); i++) {
      hash = Long.rotateLeft((hash ^ text.charAt(i)) * 0x9e3779b97f4a7c15L, 29);
    }
    return mix(hash, text.length());
  }

  /** The finalizer of SplitMix64. */
  private static long mix(long start, long part) {
    long hash = (start + 0x9e3779b97f4a7c15L) ^ part;
    hash = (hash ^ hash >>> 30) * 0xbf58476d1ce4e5b9L;
    hash = (hash ^ hash >>> 27) * 0x94d049bb133111ebL;
    return hash ^ hash >>> 31;
  }
}
