package pennon.internal.io;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import pennon.internal.eval.State;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.json.Json;
import pennon.internal.operators.Texts;
import pennon.internal.session.Event;
import pennon.internal.session.Held;
import pennon.internal.session.Message;
import pennon.internal.session.Messages;
import pennon.internal.session.Nanos;

/**
 * The JSON cache format, which the Go client shares: the line {@code pennon-json-cache 1 SHA-256},
 * then the JSON object that the checksum covers.
 *
 * @param environment null to read the data of any environment and application
 */
public record CacheFormat(String environment, String application) {
  private static final String MAGIC = "pennon-json-cache ";
  private static final String BINARY_MAGIC = "PNCACHE\n";
  private static final int FORMAT = 1;
  private static final int HEAD_BYTES_MAX = 128;
  private static final long BOUND_DEFAULT = 10 * Nanos.SECOND;

  /** The file is intact but not this client's, so it must not be replaced. */
  static final class ForeignException extends InvalidDataException {
    private static final long serialVersionUID = 1;

    ForeignException(String message) {
      super(message);
    }
  }

  public byte[] encode(Held held, long unixMillis) {
    Map<String, Object> fields = new LinkedHashMap<>();
    fields.put("environment", environment);
    fields.put("application", application);
    fields.put("cluster_id", held.clusterId());
    fields.put("staleness_bound_ms", held.environmentBound() / Nanos.MILLISECOND);
    fields.put("written_ms", unixMillis);
    fields.put("version", held.version());
    fields.put("digest", held.snapshot().digest().toString());
    fields.put("states", held.snapshot().states().stream().map(State::json).toList());
    byte[] body = Json.write(fields);
    byte[] head = Texts.utf8(MAGIC + FORMAT + " " + checksum(body) + "\n");
    return ByteBuffer.allocate(head.length + body.length).put(head).put(body).array();
  }

  /** Throws {@link InvalidDataException} for a damaged or foreign file. */
  public Event.Restored decode(byte[] bytes) {
    String head = head(bytes);
    if (head.startsWith(BINARY_MAGIC)) {
      throw new ForeignException(
          "other-format: it is a cache of the Rust, Python or JavaScript client");
    }
    int end = head.indexOf('\n');
    String[] words = head.substring(0, Math.max(end, 0)).stripTrailing().split(" ", -1);
    if (!head.startsWith(MAGIC) || words.length != 3 || !isPositiveInteger(words[1])) {
      throw new InvalidDataException("not a cache file");
    }
    // An editor can add a final line break, which the checksum does not cover.
    int length = bytes.length;
    while (length > end + 1 && " \t\r\n".indexOf(bytes[length - 1]) >= 0) {
      length--;
    }
    byte[] body = Arrays.copyOfRange(bytes, end + 1, length);
    if (!words[2].equals(checksum(body))) {
      throw new InvalidDataException("checksum mismatch");
    }
    if (!words[1].equals(Integer.toString(FORMAT))) {
      throw new ForeignException(
          "newer-format: it has format " + words[1] + ", and this release reads " + FORMAT);
    }
    Fields fields = Messages.parse(body);
    if (environment != null) {
      checkScope(fields);
    }
    return new Event.Restored(
        Messages.full(fields).load(),
        fields.text("cluster_id"),
        Messages.millis(fields, "staleness_bound_ms"));
  }

  private void checkScope(Fields fields) {
    if (!fields.text("environment").equals(environment)) {
      throw new ForeignException(
          "other-environment: it is for " + fields.text("environment") + ", not " + environment);
    }
    if (!Objects.equals(fields.textOrNull("application"), application)) {
      throw new ForeignException(
          "other-application: it is for "
              + scope(fields.textOrNull("application"))
              + ", not "
              + scope(application));
    }
  }

  /** As {@link #readSaved}, but throws {@link IllegalArgumentException}. */
  public Event.Restored bootstrap(byte[] bytes) {
    try {
      return readSaved(bytes);
    } catch (InvalidDataException | IOException e) {
      throw new IllegalArgumentException("invalid bootstrap bytes: " + e.getMessage(), e);
    }
  }

  /** Reads a cache file or the body of {@code GET …/snapshot}. */
  public Event.Restored readSaved(byte[] bytes) throws IOException {
    if (head(bytes).startsWith(BINARY_MAGIC)) {
      return decode(bytes);
    }
    // PowerShell saves a download as UTF-16, and some editors add a byte order mark.
    byte[] text = Texts.utf8(TextFiles.decode(bytes));
    if (head(text).startsWith(MAGIC)) {
      return decode(text);
    }
    Fields fields = Messages.parse(text);
    // `curl -o` also saves the response to a request that failed.
    if (fields.get("detail") instanceof String detail) {
      throw new InvalidDataException("it is an error response: " + detail);
    }
    String expected = environment == null ? fields.text("environment") : environment;
    if (Messages.ofPoll(fields, expected) instanceof Message.Full full) {
      return new Event.Restored(full.load(), null, BOUND_DEFAULT);
    }
    throw new InvalidDataException("expected a full snapshot; request it without since");
  }

  private static String head(byte[] bytes) {
    return new String(
        bytes, 0, Math.min(bytes.length, HEAD_BYTES_MAX), StandardCharsets.ISO_8859_1);
  }

  private static boolean isPositiveInteger(String text) {
    return !text.isEmpty() && text.charAt(0) != '0' && text.chars().allMatch(Character::isDigit);
  }

  private static String scope(String name) {
    return name == null ? "the whole environment" : "application " + name;
  }

  private static String checksum(byte[] body) {
    try {
      return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(body));
    } catch (NoSuchAlgorithmException e) {
      throw new IllegalStateException("every Java platform has SHA-256", e);
    }
  }
}
