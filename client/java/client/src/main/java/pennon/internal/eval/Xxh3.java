package pennon.internal.eval;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.HexFormat;

/** XXH3-128 with seed 0, for the inputs that exposures hash: empty, or above 240 bytes. */
final class Xxh3 {
  private static final String OF_EMPTY = "99aa06d3014798d86001c324468d497f";
  private static final ByteBuffer SECRET =
      littleEndian(
          HexFormat.of()
              .parseHex(
                  "b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671f"
                      + "cb79e64eccc0e578825ad07dccff7221b8084674f743248ee03590e6813a264c"
                      + "3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8"
                      + "a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364"
                      + "eac5ac8334d3ebc3c581a0fffa1363eb170ddd51b7f0da49d316552629d4689e"
                      + "2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e"));

  private static final long PRIME32_1 = 0x9E3779B1L;
  private static final long PRIME64_1 = 0x9E3779B185EBCA87L;
  private static final long PRIME64_2 = 0xC2B2AE3D27D4EB4FL;
  private static final long[] INITIAL = {
    0xC2B2AE3DL,
    PRIME64_1,
    PRIME64_2,
    0x165667B19E3779F9L,
    0x85EBCA77C2B2AE63L,
    0x85EBCA77L,
    0x27D4EB2F165667C5L,
    PRIME32_1
  };
  private static final int STRIPE = 64;
  private static final int STRIPES_PER_BLOCK = 16;

  private Xxh3() {}

  static String hex(byte[] bytes) {
    if (bytes.length == 0) {
      return OF_EMPTY;
    }
    ByteBuffer input = littleEndian(bytes);
    long[] lanes = INITIAL.clone();
    int lastKey = SECRET.capacity() - STRIPE;
    for (int stripe = 0; stripe < (bytes.length - 1) / STRIPE; stripe++) {
      accumulate(lanes, input, stripe * STRIPE, stripe % STRIPES_PER_BLOCK * 8);
      if (stripe % STRIPES_PER_BLOCK == STRIPES_PER_BLOCK - 1) {
        for (int n = 0; n < lanes.length; n++) {
          lanes[n] = (lanes[n] ^ lanes[n] >>> 47 ^ SECRET.getLong(lastKey + 8 * n)) * PRIME32_1;
        }
      }
    }
    accumulate(lanes, input, bytes.length - STRIPE, lastKey - 7);
    long high = merge(lanes, lastKey - 11, ~(bytes.length * PRIME64_2));
    long low = merge(lanes, 11, bytes.length * PRIME64_1);
    return new Digest(high, low).toString();
  }

  private static void accumulate(long[] lanes, ByteBuffer input, int at, int key) {
    for (int n = 0; n < lanes.length; n++) {
      long data = input.getLong(at + 8 * n);
      long keyed = data ^ SECRET.getLong(key + 8 * n);
      lanes[n ^ 1] += data;
      lanes[n] += (keyed & 0xffffffffL) * (keyed >>> 32);
    }
  }

  private static long merge(long[] lanes, int key, long start) {
    long sum = start;
    for (int n = 0; n < lanes.length; n += 2) {
      long a = lanes[n] ^ SECRET.getLong(key + 8 * n);
      long b = lanes[n + 1] ^ SECRET.getLong(key + 8 * n + 8);
      long unsignedHigh = Math.multiplyHigh(a, b) + (a >> 63 & b) + (b >> 63 & a);
      sum += a * b ^ unsignedHigh;
    }
    sum = (sum ^ sum >>> 37) * 0x165667919E3779F9L;
    return sum ^ sum >>> 32;
  }

  private static ByteBuffer littleEndian(byte[] bytes) {
    return ByteBuffer.wrap(bytes).order(ByteOrder.LITTLE_ENDIAN);
  }
}
