package pennon.internal.session;

import pennon.internal.eval.Snapshot;

/** What a session is told. An attempt names one stream or poll, so late events are recognized. */
public sealed interface Event {
  /** A snapshot from the cache or from bootstrap data. Only before the start. */
  record Restored(Snapshot snapshot, String clusterId, long bound) implements Event {}

  /** The disk cache may be written. */
  record Caching() implements Event {}

  record Start() implements Event {}

  record Tick() implements Event {}

  /** TCP is connected, and TLS is not yet. */
  record Reached(long attempt) implements Event {}

  /** The request is about to be written. Ages are counted from this instant. */
  record Requested(long attempt) implements Event {}

  /** Part of a message arrived. */
  record Bytes(long attempt) implements Event {}

  record Received(long attempt, long open, long freshAge, Message message) implements Event {}

  /** A stream's visibility message, which proves nothing about freshness. */
  record Visible(long attempt, Visibility visibility) implements Event {}

  /** A proposal message. It is decoded later, so that it cannot delay or fail the stream. */
  record Proposed(long attempt, byte[] data) implements Event {}

  /** {@code visibility} is null if the response has none. */
  record Polled(
      long attempt,
      String clusterId,
      long bound,
      long freshAge,
      Message message,
      Visibility visibility)
      implements Event {}

  record Failed(long attempt, Failure failure) implements Event {}

  record ReceiptEnded(long receipt, boolean arrived) implements Event {}

  record Saved(boolean done) implements Event {}

  /** An {@link Effect.Probe} found this first choice fresh. */
  record ProbedFresh(int endpoint) implements Event {}
}
