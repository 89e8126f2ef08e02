package pennon;

/** Validates the keys of flags, environments and applications. */
final class Keys {
  private static final int LENGTH_MAX = 256;

  private Keys() {}

  static void check(String what, String key) {
    boolean hasValidCharacters =
        key.chars()
            .allMatch(c -> c < 0x80 && (Character.isLetterOrDigit(c) || "._:/-".indexOf(c) >= 0));
    if (key.isEmpty() || key.length() > LENGTH_MAX || !hasValidCharacters) {
      throw new IllegalArgumentException(
          "invalid "
              + what
              + " \""
              + key
              + "\": a key has 1 to 256 characters of A-Z a-z 0-9 . _ : / -");
    }
  }
}
