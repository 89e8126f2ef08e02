package pennon.internal.session;

import java.util.List;
import pennon.internal.eval.Digest;
import pennon.internal.eval.Snapshot;
import pennon.internal.eval.State;
import pennon.internal.eval.StateKey;
import pennon.internal.eval.Upsert;
import pennon.internal.json.InvalidDataException;

/** A message of the stream protocol. Durations are in nanoseconds. */
public sealed interface Message {
  enum Intent {
    NONE,
    CHANGES,
    FULL
  }

  record Hello(
      String clusterId, String environment, Intent intent, long version, long bound, long heartbeat)
      implements Message {}

  record Full(long version, List<State> states, Digest digest) implements Message {
    /** Throws {@link InvalidDataException} if the digest does not match. */
    public Snapshot load() {
      return Snapshot.load(version, states, digest);
    }
  }

  record Delta(long from, long to, List<Upsert> upserts, List<StateKey> removals, Digest digest)
      implements Message {}

  record Heartbeat(long version) implements Message {}

  record Goodbye(long retry) implements Message {}

  record Reset() implements Message {}

  record Acknowledge(long version) implements Message {}
}
