package pennon.internal.session;

import pennon.internal.eval.Snapshot;

/** What the host of a session must do, in order. */
public sealed interface Effect {
  /** Aborts the stream or poll, and the receipt in flight. */
  record Disconnect() implements Effect {}

  /** Opens a stream, or polls once. {@code since} and {@code clusterId} can be null. */
  record Connect(long attempt, int endpoint, Long since, String clusterId, boolean poll)
      implements Effect {}

  /** Lets evaluations read {@link Session#held}. */
  record Publish() implements Effect {}

  /** Sends a receipt. While flags are blocked, its version stays behind the applied one. */
  record Acknowledge(long receipt, int endpoint, long version) implements Effect {}

  /** Passes a proposal message to the live review. */
  record Review(byte[] data, Snapshot held) implements Effect {}

  /** Writes the disk cache. */
  record Save() implements Effect {}

  /** Probes every first choice, in place of the earlier probes. */
  record Probe() implements Effect {}
}
