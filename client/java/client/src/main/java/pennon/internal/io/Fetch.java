package pennon.internal.io;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.http.HttpHeaders;
import java.nio.ByteBuffer;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.zip.GZIPInputStream;
import pennon.internal.json.InvalidDataException;
import pennon.internal.session.Failure;

/** An exchange that collects a bounded response. */
class Fetch extends Exchange {
  private static final int ERROR_BYTES_MAX = 64 << 10;

  /** {@code failure} is null for a 2xx or 304 response. */
  record Response(Failure failure, int status, HttpHeaders headers, byte[] body) {}

  private final Http http;
  private final int bytesMax;
  private final Consumer<Response> onResponse;
  private final ByteArrayOutputStream body = new ByteArrayOutputStream();
  private int status;
  private HttpHeaders headers;

  Fetch(Http http, Executor executor, int bytesMax, Consumer<Response> onResponse) {
    super(executor);
    this.http = http;
    this.bytesMax = bytesMax;
    this.onResponse = onResponse;
  }

  @Override
  void onHead(int givenStatus, HttpHeaders givenHeaders) {
    status = givenStatus;
    headers = givenHeaders;
  }

  @Override
  void onBytes(ByteBuffer bytes) {
    if (isSuccess() && bytes.remaining() > bytesMax - body.size()) {
      throw new InvalidDataException("the response exceeds " + bytesMax + " bytes");
    }
    if (isSuccess() || body.size() < ERROR_BYTES_MAX) {
      byte[] chunk = new byte[bytes.remaining()];
      bytes.get(chunk);
      body.writeBytes(chunk);
    }
  }

  @Override
  void onEnd() {
    byte[] bytes;
    try {
      bytes = decoded();
    } catch (IOException e) {
      onFailure(new InvalidDataException("cannot decompress the response: " + e.getMessage()));
      return;
    }
    onResponse.accept(
        new Response(
            isSuccess() ? null : http.refusal(status, headers, bytes), status, headers, bytes));
  }

  @Override
  void onFailure(Throwable cause) {
    onResponse.accept(new Response(http.failure(cause), 0, null, null));
  }

  final boolean isSuccess() {
    return status / 100 == 2 || status == 304;
  }

  private byte[] decoded() throws IOException {
    if (body.size() == 0 || !headers.firstValue("Content-Encoding").orElse("").equals("gzip")) {
      return body.toByteArray();
    }
    try (InputStream in = new GZIPInputStream(new ByteArrayInputStream(body.toByteArray()))) {
      byte[] bytes = in.readNBytes(bytesMax + 1);
      if (bytes.length > bytesMax) {
        throw new IOException("it exceeds " + bytesMax + " bytes");
      }
      return bytes;
    }
  }
}
