package pennon.internal.session;

import java.math.BigInteger;
import java.util.Map;
import java.util.Set;
import pennon.internal.eval.Digest;
import pennon.internal.eval.State;
import pennon.internal.eval.StateKey;
import pennon.internal.eval.Upsert;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.json.Json;

/** Decodes messages. Anything malformed throws {@link InvalidDataException}. */
public final class Messages {
  /** The largest message, response or cache file. */
  public static final int BYTES_MAX = 256 << 20;

  private static final long VERSION_MAX = (1L << 53) - 1;
  private static final Set<String> EVENTS =
      Set.of("hello", "snapshot", "delta", "heartbeat", "goodbye", "reset", "acknowledge");

  private Messages() {}

  /** Parses the JSON of a message, a response or a cache file, and loads the states in it. */
  public static Fields parse(byte[] json) {
    return Fields.of(Json.read(json, Map.of("states", State::read, "upserts", Upsert::read)));
  }

  /** Null for an event that this release does not know. */
  public static Event ofStream(long attempt, String event, byte[] data) {
    if (event.equals("visibility")) {
      return new Event.Visible(attempt, Visibility.read(parse(data)));
    }
    if (event.equals("proposal")) {
      return new Event.Proposed(attempt, data);
    }
    if (!EVENTS.contains(event)) {
      return null;
    }
    Fields fields = parse(data);
    return new Event.Received(
        attempt, millis(fields, "open_ms"), millis(fields, "fresh_age_ms"), read(event, fields));
  }

  public static Message read(String event, Fields fields) {
    return switch (event) {
      case "hello" ->
          new Message.Hello(
              fields.text("cluster_id"),
              fields.text("environment"),
              intent(fields),
              version(fields, "version"),
              millis(fields, "staleness_bound_ms"),
              millis(fields, "heartbeat_ms"));
      case "snapshot" -> full(fields);
      case "delta" ->
          new Message.Delta(
              version(fields, "from"),
              version(fields, "to"),
              fields.list("upserts", Upsert.class),
              fields.objects("removals").stream().map(StateKey::of).toList(),
              Digest.parse(fields.text("digest")));
      case "heartbeat" -> new Message.Heartbeat(version(fields, "version"));
      case "goodbye" -> new Message.Goodbye(millis(fields, "retry_ms"));
      case "reset" -> new Message.Reset();
      case "acknowledge" -> new Message.Acknowledge(version(fields, "version"));
      default -> throw new InvalidDataException("unknown event \"" + event + "\"");
    };
  }

  public static Message.Full full(Fields fields) {
    return new Message.Full(
        version(fields, "version"),
        fields.list("states", State.class),
        Digest.parse(fields.text("digest")));
  }

  /** Reads the body of {@code GET …/snapshot} as the message that a stream would have sent. */
  public static Message ofPoll(Fields fields, String environment) {
    if (!fields.text("environment").equals(environment)) {
      throw new InvalidDataException(
          "it is for environment " + fields.text("environment") + ", not " + environment);
    }
    return switch (fields.has("intent") ? intent(fields) : Message.Intent.FULL) {
      case FULL -> read("snapshot", fields);
      case CHANGES -> read("delta", fields);
      case NONE -> read("heartbeat", fields);
    };
  }

  private static Message.Intent intent(Fields fields) {
    return switch (fields.text("intent")) {
      case "none" -> Message.Intent.NONE;
      case "changes" -> Message.Intent.CHANGES;
      case "full" -> Message.Intent.FULL;
      default -> throw new InvalidDataException("unknown intent");
    };
  }

  private static long version(Fields fields, String name) {
    return fields.count(name, VERSION_MAX);
  }

  /** A node that knows nothing about its age sends the largest unsigned integer. */
  public static long millis(Fields fields, String name) {
    return fields.get(name) instanceof BigInteger huge && huge.signum() > 0
        ? Nanos.NEVER
        : Nanos.ofMillis(fields.count(name));
  }
}
