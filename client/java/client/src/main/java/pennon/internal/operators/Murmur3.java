package pennon.internal.operators;

/** murmur3_x86_32 over input that arrives in parts. */
final class Murmur3 {
  private int hash;
  private int tail;
  private int length;

  Murmur3(int seed) {
    hash = seed;
  }

  Murmur3 copy() {
    Murmur3 copy = new Murmur3(hash);
    copy.tail = tail;
    copy.length = length;
    return copy;
  }

  Murmur3 add(byte[] bytes) {
    for (byte b : bytes) {
      add(b & 0xff);
    }
    return this;
  }

  /** Adds the UTF-8 of well-formed text. ASCII is hashed without encoding it. */
  Murmur3 add(String text) {
    for (int i = 0; i < text.length(); i++) {
      char c = text.charAt(i);
      if (c >= 0x80) {
        return add(Texts.utf8(text.substring(i)));
      }
      add(c);
    }
    return this;
  }

  private void add(int octet) {
    tail |= octet << (8 * (length & 3));
    if ((++length & 3) == 0) {
      hash = Integer.rotateLeft(hash ^ scramble(tail), 13) * 5 + 0xe6546b64;
      tail = 0;
    }
  }

  /** The hash as an unsigned number. */
  long finish() {
    int h = hash ^ scramble(tail) ^ length;
    h = (h ^ h >>> 16) * 0x85ebca6b;
    h = (h ^ h >>> 13) * 0xc2b2ae35;
    return Integer.toUnsignedLong(h ^ h >>> 16);
  }

  private static int scramble(int block) {
    return Integer.rotateLeft(block * 0xcc9e2d51, 15) * 0x1b873593;
  }
}
