package pennon.internal.io;

import java.net.http.HttpHeaders;
import java.nio.ByteBuffer;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import pennon.internal.json.InvalidDataException;
import pennon.internal.session.Event;
import pennon.internal.session.Failure;
import pennon.internal.session.Messages;

/** Turns the response to a stream request into the events of a session. */
final class StreamExchange extends Fetch {
  private final long attempt;
  private final Consumer<HttpHeaders> onOpen;
  private final Consumer<Event> session;
  private final SseDecoder decoder;

  StreamExchange(
      Http http,
      Executor executor,
      long attempt,
      Consumer<HttpHeaders> onOpen,
      Consumer<Event> session) {
    super(
        http,
        executor,
        Messages.BYTES_MAX,
        response -> session.accept(new Event.Failed(attempt, failureOf(response))));
    this.attempt = attempt;
    this.onOpen = onOpen;
    this.session = session;
    decoder =
        new SseDecoder(
            Messages.BYTES_MAX,
            (name, data) -> {
              Event event = Messages.ofStream(attempt, name, data);
              if (event != null) {
                session.accept(event);
              }
            });
  }

  private static Failure failureOf(Response response) {
    return response.failure() != null
        ? response.failure()
        : Failure.of(Failure.Kind.UNREACHABLE, "the node closed the stream");
  }

  @Override
  void onHead(int status, HttpHeaders headers) {
    super.onHead(status, headers);
    if (!isSuccess()) {
      return;
    }
    String type = headers.firstValue("Content-Type").orElse("no content type");
    if (!type.startsWith("text/event-stream")) {
      throw new InvalidDataException("expected an event stream, found " + type);
    }
    onOpen.accept(headers);
  }

  @Override
  void onBytes(ByteBuffer bytes) {
    if (!isSuccess()) {
      super.onBytes(bytes);
      return;
    }
    decoder.feed(bytes);
    if (decoder.isWithinEvent()) {
      session.accept(new Event.Bytes(attempt));
    }
  }
}
