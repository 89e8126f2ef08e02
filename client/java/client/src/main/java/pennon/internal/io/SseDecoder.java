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
    // Latin-1 maps bytes to characters one to one, and indexOf is fast even before the JIT has run.
    byte[] chunk = new byte[bytes.remaining()];
    bytes.get(chunk);
    String text = new String(chunk, StandardCharsets.ISO_8859_1).replace('\r', '\n');
    int from = 0;
    for (int end = text.indexOf('\n'); end >= 0; end = text.indexOf('\n', from)) {
      append(chunk, from, end);
      if (chunk[end] == '\r' || !isAfterReturn) {
        endLine();
      }
      isAfterReturn = chunk[end] == '\r';
      from = end + 1;
    }
    append(chunk, from, chunk.length);
  }

  /** Whether part of an event has arrived. */
  public boolean isWithinEvent() {
    return length > 0 || data != null || !name.isEmpty();
  }

  private void append(byte[] chunk, int from, int to) {
    int count = to - from;
    if (count > bytesMax - length - (data == null ? 0 : data.size())) {
      throw new InvalidDataException("a message exceeds " + bytesMax + " bytes");
    }
    if (length + count > line.length) {
      line = Arrays.copyOf(line, Math.max(length + count, line.length * 2));
    }
    System.arraycopy(chunk, from, line, length, count);
    length += count;
    isAfterReturn &= count == 0;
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
