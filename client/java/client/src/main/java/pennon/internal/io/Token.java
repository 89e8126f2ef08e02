package pennon.internal.io;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import pennon.internal.Log;

/** The bearer token. One that comes from a file is read again when a node rejects it. */
public final class Token {
  private static final int FILE_BYTES_MAX = 16 << 10;

  private final Path file;
  private volatile String header;
  private boolean hasWarned;

  private Token(Path file, String header) {
    this.file = file;
    this.header = header;
  }

  public static Token none() {
    return new Token(null, null);
  }

  public static Token of(String token) {
    return new Token(null, bearer(token));
  }

  public static Token ofFile(Path file) {
    return new Token(file, read(file));
  }

  /** The value of {@code Authorization}, or null. */
  String header() {
    return header;
  }

  /** Returns whether the file has a new token. If it is unreadable, the old one stays. */
  synchronized boolean reload() {
    if (file == null) {
      return false;
    }
    String before = header;
    try {
      header = read(file);
      hasWarned = false;
    } catch (IllegalArgumentException e) {
      if (!hasWarned) {
        Log.warn("keeping the previous token: " + e.getMessage());
      }
      hasWarned = true;
    }
    return !header.equals(before);
  }

  private static String read(Path file) {
    try {
      String token = TextFiles.decode(TextFiles.read(file, FILE_BYTES_MAX));
      if (token.isBlank()) {
        throw new IOException("it is empty");
      }
      return bearer(token);
    } catch (IOException e) {
      throw new IllegalArgumentException(
          "cannot read the token file " + file + ": " + TextFiles.describe(e), e);
    }
  }

  private static String bearer(String given) {
    String token = given.strip();
    if (token.chars().anyMatch(Character::isISOControl)) {
      throw new IllegalArgumentException("the token contains an invalid character");
    }
    // HttpClient would quote a header that is not ASCII in an exception. The node rejects it
    // instead.
    return "Bearer "
        + new String(token.getBytes(StandardCharsets.US_ASCII), StandardCharsets.US_ASCII);
  }
}
