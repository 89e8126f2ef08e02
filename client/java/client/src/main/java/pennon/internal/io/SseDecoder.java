package pennon.internal.io;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.function.BiConsumer;
import pennon.internal.json.InvalidDataException;

/** Splits the bytes of a stream into Server-Sent Events. */
public final class SseDecoder {
  private static final byte[] EVENT = "event:".getBytes(StandardCharsets.US_ASCII);
  private static final byte[] DATA = "data:".getBytes(StandardCharsets.US_ASCII);
  private static final int BUFFER_BYTES = 1 << 10;

  private final int bytesMax;
  private final BiConsumer<String, byte[]> onEvent;
  private byte[] line = new byte[BUFFER_BYTES];
  private int length;
  private boolean isAfterReturn;
  private String name = "";
  private ByteArrayOutputStream data;

  public SseDecoder(int bytesMax, BiConsumer<String, byte[]> onEvent) {
    this.bytesMax = bytesMax;
    this.onEvent = onEvent;
  }

  /** Throws {@link InvalidDataException} if an event exceeds the limit. */
  public void feed(ByteBuffer bytes) {
    while (bytes.hasRemaining()) {
      byte next = bytes.get();
      if (next != '\r' && next != '\n') {
        append(next);
      } else if (next == '\r' || !isAfterReturn) {
        endLine();
      }
      isAfterReturn = next == '\r';
    }
  }

  /** Whether part of an event has arrived. */
  public boolean isWithinEvent() {
    return length > 0 || data != null || !name.isEmpty();
  }

  private void append(byte next) {
    if (length + (data == null ? 0 : data.size()) >= bytesMax) {
      throw new InvalidDataException("a message exceeds " + bytesMax + " bytes");
    }
    if (length == line.length) {
      line = Arrays.copyOf(line, length * 2);
    }
    line[length++] = next;
  }

  private void endLine() {
    if (length == 0) {
      dispatch();
    } else if (startsWith(EVENT)) {
      name = new String(line, EVENT.length, length - EVENT.length, StandardCharsets.UTF_8).strip();
    } else if (startsWith(DATA)) {
      if (data == null) {
        data = new ByteArrayOutputStream(length);
      }
      // The data is JSON, so a leading space and a final line break do not matter.
      data.write(line, DATA.length, length - DATA.length);
      data.write('\n');
    }
    length = 0;
    if (line.length > BUFFER_BYTES) {
      line = new byte[BUFFER_BYTES];
    }
  }

  private void dispatch() {
    String event = name;
    byte[] bytes = data == null ? null : data.toByteArray();
    name = "";
    data = null;
    if (bytes != null) {
      onEvent.accept(event, bytes);
    }
  }

  private boolean startsWith(byte[] field) {
    return length >= field.length && Arrays.equals(line, 0, field.length, field, 0, field.length);
  }
}
