package pennon.internal.operators;

import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import pennon.internal.json.InvalidDataException;

/** A bucketing algorithm with its salt and its number of buckets. Results never change. */
public final class Buckets {
  private enum Algorithm {
    MURMUR3_V1,
    LAUNCHDARKLY,
    UNLEASH,
    UNLEASH_VARIANT,
    FLAGD_V3,
    FLAGD_V3_VALUE
  }

  public static final String DEFAULT_ALGORITHM = "murmur3-v1";

  private static final int UNLEASH_VARIANT_SEED = 86_028_157;
  private static final int CBOR_UNSIGNED = 0;
  private static final int CBOR_NEGATIVE = 1;
  private static final int CBOR_TEXT = 3;
  private static final int CBOR_LIST = 4;

  private final Algorithm algorithm;
  private final String salt;
  private final Murmur3 salted;
  private final long total;

  public Buckets(String algorithm, String salt, long total) {
    if (total < 1 || total > Integer.MAX_VALUE) {
      throw new InvalidDataException("invalid number of buckets: " + total);
    }
    this.algorithm =
        switch (algorithm) {
          case DEFAULT_ALGORITHM -> Algorithm.MURMUR3_V1;
          case "launchdarkly" -> Algorithm.LAUNCHDARKLY;
          case "unleash" -> Algorithm.UNLEASH;
          case "unleash-variant" -> Algorithm.UNLEASH_VARIANT;
          case "flagd-v3" -> Algorithm.FLAGD_V3;
          case "flagd-v3-value" -> Algorithm.FLAGD_V3_VALUE;
          default -> throw new InvalidDataException("unknown algorithm \"" + algorithm + "\"");
        };
    this.salt = salt;
    this.total = total;
    salted =
        new Murmur3(this.algorithm == Algorithm.UNLEASH_VARIANT ? UNLEASH_VARIANT_SEED : 0)
            .add(salt);
  }

  /** Other vendors hash an empty attribute like any other. */
  public boolean hashesEmptyText() {
    return algorithm != Algorithm.MURMUR3_V1;
  }

  public int ofText(String value) {
    if (algorithm == Algorithm.MURMUR3_V1) {
      return scale(salted.copy().add(value));
    }
    return ofVendor(Texts.utf8(salt), Texts.utf8(value));
  }

  /** Only CBOR tells an integer from its digits. */
  public int ofInteger(String digits) {
    if (algorithm != Algorithm.FLAGD_V3_VALUE || !salt.isEmpty()) {
      return ofText(digits);
    }
    byte[] item =
        digits.startsWith("-")
            ? cborHead(CBOR_NEGATIVE, ~Long.parseLong(digits))
            : cborHead(CBOR_UNSIGNED, Long.parseUnsignedLong(digits));
    return scale(new Murmur3(0).add(item));
  }

  private int ofVendor(byte[] saltBytes, byte[] value) {
    return switch (algorithm) {
      case FLAGD_V3 ->
          scale(
              new Murmur3(0)
                  .add(cborHead(CBOR_LIST, 2))
                  .add(cborHead(CBOR_TEXT, saltBytes.length))
                  .add(saltBytes)
                  .add(cborHead(CBOR_TEXT, value.length))
                  .add(value));
      case FLAGD_V3_VALUE ->
          scale(
              new Murmur3(0)
                  .add(cborHead(CBOR_TEXT, saltBytes.length + value.length))
                  .add(saltBytes)
                  .add(value));
      case LAUNCHDARKLY -> {
        long first60Bits = ByteBuffer.wrap(sha1(saltBytes, value)).getLong() >>> 4;
        // (bits * total) >> 60, as the high half of a 128-bit product.
        yield (int) Math.multiplyHigh(first60Bits, total << 4);
      }
      default -> (int) (salted.copy().add(value).finish() % total);
    };
  }

  private int scale(Murmur3 hash) {
    return (int) (hash.finish() * total >>> 32);
  }

  private static byte[] sha1(byte[] salt, byte[] value) {
    try {
      MessageDigest digest = MessageDigest.getInstance("SHA-1");
      digest.update(salt);
      return digest.digest(value);
    } catch (NoSuchAlgorithmException e) {
      throw new IllegalStateException("every Java platform has SHA-1", e);
    }
  }

  /** The shortest head of a CBOR item (RFC 8949). The argument is unsigned. */
  private static byte[] cborHead(int major, long argument) {
    if (argument >= 0 && argument < 24) {
      return new byte[] {(byte) (major << 5 | argument)};
    }
    int size = argument >>> 8 == 0 ? 1 : argument >>> 16 == 0 ? 2 : argument >>> 32 == 0 ? 4 : 8;
    byte[] head = new byte[1 + size];
    head[0] = (byte) (major << 5 | 24 + Integer.numberOfTrailingZeros(size));
    for (int n = 1; n <= size; n++) {
      head[n] = (byte) (argument >>> 8 * (size - n));
    }
    return head;
  }
}
