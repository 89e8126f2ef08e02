package pennon.internal.operators;

import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import pennon.internal.json.InvalidDataException;

/** {@code in_cidr}. It parses addresses itself, because InetAddress would resolve host names. */
final class Networks extends Operator {
  /** 128 bits. IPv4 is mapped into {@code ::ffff:0:0/96}. */
  private record Address(long high, long low) {
    boolean isV4() {
      return high == 0 && low >>> 32 == 0xffff;
    }

    Address masked(int prefix) {
      return new Address(high & mask(prefix), low & mask(prefix - 64));
    }

    private static long mask(int bits) {
      return bits <= 0 ? 0 : bits >= 64 ? -1 : -1L << (64 - bits);
    }
  }

  private static final int V4_PREFIX = 96;
  private static final int TEXT_LENGTH_MAX = 45;

  private final Map<Integer, Set<Address>> byPrefix = new HashMap<>();

  Networks(List<String> networks) {
    for (String network : networks) {
      int slash = network.indexOf('/');
      Address address = slash < 0 ? null : parse(network.substring(0, slash));
      int length = decimal(network.substring(slash + 1));
      int prefix = network.contains(":") ? length : length + V4_PREFIX;
      if (address == null || length < 0 || prefix > 128) {
        throw new InvalidDataException("invalid network");
      }
      byPrefix.computeIfAbsent(prefix, unused -> new HashSet<>()).add(address.masked(prefix));
    }
  }

  @Override
  public Match compare(String text) {
    Address address = parse(text);
    return address == null ? Match.INCOMPARABLE : Match.of(contains(address));
  }

  private boolean contains(Address address) {
    for (Map.Entry<Integer, Set<Address>> networks : byPrefix.entrySet()) {
      int prefix = networks.getKey();
      // An IPv6 network such as ::/0 contains no IPv4 address.
      if ((prefix >= V4_PREFIX || !address.isV4())
          && networks.getValue().contains(address.masked(prefix))) {
        return true;
      }
    }
    return false;
  }

  private static Address parse(String text) {
    if (text.length() > TEXT_LENGTH_MAX) {
      return null;
    }
    if (text.indexOf(':') < 0) {
      long v4 = v4(text);
      return v4 < 0 ? null : new Address(0, 0xffffL << 32 | v4);
    }
    int gap = text.indexOf("::");
    int[] head = groups(gap < 0 ? text : text.substring(0, gap), gap < 0);
    int[] tail = groups(gap < 0 ? "" : text.substring(gap + 2), true);
    if (head == null
        || tail == null
        || (gap < 0 ? head.length != 8 : head.length + tail.length > 7)) {
      return null;
    }
    int[] all = Arrays.copyOf(head, 8);
    System.arraycopy(tail, 0, all, 8 - tail.length, tail.length);
    long[] halves = new long[2];
    for (int n = 0; n < 8; n++) {
      halves[n / 4] = halves[n / 4] << 16 | all[n];
    }
    return new Address(halves[0], halves[1]);
  }

  /** The 16-bit groups on one side of {@code ::}, or null. */
  private static int[] groups(String text, boolean mayEndInV4) {
    String[] parts = text.isEmpty() ? new String[0] : text.split(":", -1);
    int[] groups = new int[parts.length + 1];
    for (int n = 0; n < parts.length; n++) {
      String part = parts[n];
      long v4 = mayEndInV4 && n == parts.length - 1 ? v4(part) : -1;
      if (v4 >= 0) {
        groups[n] = (int) (v4 >>> 16);
        groups[n + 1] = (int) (v4 & 0xffff);
        return groups;
      }
      if (part.isEmpty() || part.length() > 4 || !part.chars().allMatch(HexFormat::isHexDigit)) {
        return null;
      }
      groups[n] = HexFormat.fromHexDigits(part);
    }
    return Arrays.copyOf(groups, parts.length);
  }

  /** The 32 bits of a dotted address, or -1. */
  private static long v4(String text) {
    String[] parts = text.split("\\.", -1);
    long bits = 0;
    for (String part : parts) {
      int value = decimal(part);
      if (value < 0 || value > 255) {
        return -1;
      }
      bits = bits << 8 | value;
    }
    return parts.length == 4 ? bits : -1;
  }

  /** One to three digits without a leading zero, or -1. */
  private static int decimal(String text) {
    boolean isDigits =
        !text.isEmpty() && text.length() <= 3 && Texts.skipDigits(text, 0) == text.length();
    return isDigits && (text.length() == 1 || text.charAt(0) != '0') ? Integer.parseInt(text) : -1;
  }
}
