package pennon.internal.eval;

import java.util.HexFormat;
import pennon.internal.json.InvalidDataException;

/** A state's hash, or a sum of them modulo 2^128. */
public record Digest(long high, long low) {
  public static final Digest ZERO = new Digest(0, 0);

  public static Digest parse(String hex) {
    try {
      if (hex.length() == 32) {
        return new Digest(
            HexFormat.fromHexDigitsToLong(hex, 0, 16), HexFormat.fromHexDigitsToLong(hex, 16, 32));
      }
    } catch (IllegalArgumentException e) {
      // Reported below.
    }
    throw new InvalidDataException("a hash must be 32 hexadecimal digits");
  }

  public Digest plus(Digest other) {
    long sum = low + other.low;
    return new Digest(high + other.high + (Long.compareUnsigned(sum, low) < 0 ? 1 : 0), sum);
  }

  @Override
  public String toString() {
    return HexFormat.of().toHexDigits(high) + HexFormat.of().toHexDigits(low);
  }
}
