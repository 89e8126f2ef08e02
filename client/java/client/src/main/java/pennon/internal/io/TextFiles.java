package pennon.internal.io;

import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.nio.file.AccessDeniedException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.HexFormat;

/** Reads files as editors and shells save them. */
public final class TextFiles {
  private static final String INVALID_ENCODING = "invalid text encoding; save it as UTF-8";

  private TextFiles() {}

  public static byte[] read(Path file, int bytesMax) throws IOException {
    try (InputStream in = Files.newInputStream(file)) {
      byte[] bytes = in.readNBytes(bytesMax + 1);
      if (bytes.length > bytesMax) {
        throw new IOException("it exceeds " + bytesMax + " bytes");
      }
      return bytes;
    }
  }

  /** Decodes UTF-8, or UTF-16 if a byte order mark says so. The result has no mark. */
  public static String decode(byte[] bytes) throws IOException {
    Charset charset =
        switch (HexFormat.of().formatHex(bytes, 0, Math.min(bytes.length, 2))) {
          case "fffe" -> StandardCharsets.UTF_16LE;
          case "feff" -> StandardCharsets.UTF_16BE;
          default -> StandardCharsets.UTF_8;
        };
    String text;
    try {
      // Unlike the constructor of String, a decoder reports invalid bytes.
      text = charset.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
    } catch (CharacterCodingException e) {
      throw new IOException(INVALID_ENCODING, e);
    }
    // A NUL means UTF-16 without a mark, UTF-32 or binary data.
    if (text.indexOf('\0') >= 0) {
      throw new IOException(INVALID_ENCODING);
    }
    return text.startsWith("\uFEFF") ? text.substring(1) : text;
  }

  /** The message of many file exceptions is only the path. */
  public static String describe(IOException e) {
    if (e instanceof NoSuchFileException) {
      return "no such file or directory";
    }
    return e instanceof AccessDeniedException
        ? "permission denied"
        : String.valueOf(e.getMessage());
  }
}
