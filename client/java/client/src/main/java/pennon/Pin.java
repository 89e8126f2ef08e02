package pennon;

import pennon.internal.Current;
import pennon.internal.eval.Snapshot;
import pennon.internal.session.Held;

/** One snapshot of a client. Past the staleness bound, it follows the client's kill switches. */
final class Pin extends Flags {
  private final Client client;
  private final Current current;

  /** Null if it was pinned before the first snapshot. */
  private final Held pinned;

  Pin(Client client) {
    super(client.clock, client.stalePolicy, client.recorder, client.staleReads);
    this.client = client;
    current = client.current;
    pinned = client.held();
  }

  @Override
  Held held() {
    return pinned;
  }

  @Override
  void onRead(String flag, Subject subject) {
    client.onRead(flag, subject);
  }

  @Override
  Held heldFor(String flag) {
    return sourceOf(flag, pinned, currentIfStalePin());
  }

  @Override
  Held currentIfStalePin() {
    Held newest = current.held();
    // Until the client receives anything, a pin reads as its client does, and needs no clock.
    if (newest == pinned || newest == null) {
      return null;
    }
    long now = clock.now();
    if (pinned != null && pinned.isFresh(now)) {
      return null;
    }
    // A stale client has its own warning.
    if (newest.isFresh(now)) {
      staleReads.warnOfStalePin();
    }
    return newest;
  }

  /** The snapshot from which to read a flag. {@code newest} is from {@link #currentIfStalePin}. */
  static Held sourceOf(String flag, Held held, Held newest) {
    if (newest == null) {
      return held;
    }
    Snapshot earlier = held == null ? Snapshot.empty() : held.snapshot();
    return newest.snapshot().isDisabledSince(earlier, flag) ? newest : held;
  }
}
