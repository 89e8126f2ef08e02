package pennon.internal.session;

import pennon.internal.eval.Snapshot;
import pennon.internal.json.InvalidDataException;

/**
 * Applies messages to the held snapshot. Its version never decreases, another cluster's snapshot is
 * taken only whole, and a proof of freshness counts only for a version that is held.
 */
final class Replica {
  /** The message was not applied, and the attempt must be given up. */
  static final class RejectedException extends Exception {
    private static final long serialVersionUID = 1;

    RejectedException(String message) {
      super(message, null, false, false);
    }
  }

  private final Session.Settings settings;
  private final Endpoints endpoints;
  private final Receipts receipts;
  private final Saves saves;
  private Held held;

  /** Whether the next request must be for a full snapshot. */
  private boolean isFullWanted;

  /** The last version before flags were blocked. */
  private long unblockedVersion;

  Replica(Session.Settings settings, Endpoints endpoints, Receipts receipts, Saves saves) {
    this.settings = settings;
    this.endpoints = endpoints;
    this.receipts = receipts;
    this.saves = saves;
  }

  Held held() {
    return held;
  }

  /** The version to resume from, or null. An upgraded node must send blocked states again. */
  Long since() {
    return held == null || isFullWanted || held.clusterId() == null || held.isBlocked()
        ? null
        : held.version();
  }

  /** The version that a receipt may claim. */
  long deliveredVersion() {
    return held.isBlocked() ? unblockedVersion : held.version();
  }

  /** Returns whether it is newer than what is held. */
  boolean restore(Event.Restored restored) {
    if (held != null && restored.snapshot().version() <= held.version()) {
      return false;
    }
    held = hold(restored.snapshot(), restored.clusterId(), Proof.NONE, restored.bound());
    isFullWanted = restored.snapshot().hasSubstitutes();
    return true;
  }

  /** Returns whether what is held has changed. */
  boolean take(Attempt attempt, Message message, Proof proof, long now) throws RejectedException {
    Held before = held;
    if (message instanceof Message.Hello hello) {
      onHello(attempt, hello, proof, now);
    } else if (attempt.hello == null) {
      throw new RejectedException("the node sent a message before its hello");
    } else if (message instanceof Message.Full full) {
      onFull(attempt, full, proof, now);
    } else if (message instanceof Message.Delta delta) {
      onDelta(attempt, delta, proof, now);
    } else if (message instanceof Message.Heartbeat heartbeat) {
      onHeartbeat(attempt, heartbeat.version(), proof, now);
    } else if (message instanceof Message.Acknowledge acknowledge) {
      receipts.ask(acknowledge.version());
    } else if (message instanceof Message.Reset) {
      attempt.awaitFull(now);
    }
    return held != before;
  }

  private void onHello(Attempt attempt, Message.Hello hello, Proof proof, long now)
      throws RejectedException {
    if (!hello.environment().equals(settings.environment())) {
      throw new RejectedException(
          "the node streams environment "
              + hello.environment()
              + ", not "
              + settings.environment());
    }
    checkCluster(hello.clusterId(), hello.version());
    if (attempt.hello != null && !attempt.hello.clusterId().equals(hello.clusterId())) {
      throw new RejectedException("the node reported a different cluster id than before");
    }
    if (hello.intent() != Message.Intent.FULL && (held == null || !attempt.mayResume())) {
      throw new RejectedException("the node resumed the stream, but the client has no snapshot");
    }
    boolean isOurs = held != null && hello.clusterId().equals(held.clusterId());
    attempt.greet(hello, proof, now);
    if (!isOurs || hello.intent() == Message.Intent.FULL) {
      attempt.awaitFull(now);
    }
    receipts.open(hello.heartbeat());
    if (isOurs) {
      if (hello.bound() != held.environmentBound()) {
        held =
            hold(held.snapshot(), held.clusterId(), held.proof(), hello.bound())
                .with(held.visibility());
      }
      prove(attempt, hello.version(), proof, now);
    }
  }

  private void onFull(Attempt attempt, Message.Full full, Proof proof, long now)
      throws RejectedException {
    String clusterId = attempt.hello.clusterId();
    checkCluster(clusterId, full.version());
    if (held != null && full.version() < held.version()) {
      throw new RejectedException(
          "the node offers version " + full.version() + ", older than " + held.version());
    }
    Snapshot snapshot;
    try {
      snapshot = full.load();
    } catch (InvalidDataException e) {
      isFullWanted = true;
      throw new RejectedException("invalid snapshot: " + e.getMessage());
    }
    // Neither a proof nor a delivered version carries over from another cluster.
    boolean isOurs = held != null && clusterId.equals(held.clusterId());
    unblockedVersion = isOurs ? deliveredVersion() : 0;
    held =
        hold(
                snapshot,
                clusterId,
                isOurs ? held.proof().fresher(proof) : proof,
                attempt.hello.bound())
            .with(attempt.visibility);
    isFullWanted = false;
    attempt.fullArrived();
    changed(now);
    noteFresh(attempt, held.proof(), now);
  }

  private void onDelta(Attempt attempt, Message.Delta delta, Proof proof, long now)
      throws RejectedException {
    if (held == null || attempt.awaitsFull()) {
      throw new RejectedException("the node sent a delta where a snapshot was expected");
    }
    if (delta.from() != held.version() || delta.to() <= held.version()) {
      throw new RejectedException(
          "invalid delta: it leads from version "
              + delta.from()
              + " to "
              + delta.to()
              + ", and the client has "
              + held.version());
    }
    try {
      unblockedVersion = deliveredVersion();
      held =
          held.with(
                  held.snapshot()
                      .apply(delta.to(), delta.upserts(), delta.removals(), delta.digest()))
              .with(attempt.visibility);
    } catch (InvalidDataException e) {
      isFullWanted = true;
      throw new RejectedException("invalid delta: " + e.getMessage());
    }
    changed(now);
    prove(attempt, delta.to(), proof, now);
  }

  private void onHeartbeat(Attempt attempt, long version, Proof proof, long now) {
    if (held == null || attempt.awaitsFull()) {
      return;
    }
    // The stream has no gaps, so nothing changed up to this version.
    if (version > held.version()) {
      held = held.with(held.snapshot().withVersion(version));
    }
    // A node that is behind may not know that a flag has become server-only.
    if (version == held.version()) {
      held = held.with(attempt.visibility);
    }
    prove(attempt, version, proof, now);
  }

  private void changed(long now) {
    receipts.changed(now);
    saves.changed();
  }

  private void prove(Attempt attempt, long version, Proof proof, long now) {
    if (version > held.version()) {
      return;
    }
    if (held.proof().fresher(proof) != held.proof()) {
      held = held.with(proof);
    }
    noteFresh(attempt, proof, now);
  }

  private void noteFresh(Attempt attempt, Proof proof, long now) {
    attempt.prove(proof);
    if (proof.age(now) <= attempt.hello.bound()) {
      endpoints.succeeded();
    }
  }

  /** A cluster that was rebuilt from a backup has another id and higher versions. */
  private void checkCluster(String clusterId, long version) throws RejectedException {
    boolean isForeign =
        held != null && held.clusterId() != null && !held.clusterId().equals(clusterId);
    if (isForeign && version <= held.version()) {
      throw new RejectedException(
          "the node belongs to cluster "
              + clusterId
              + " at version "
              + version
              + "; the client has cluster "
              + held.clusterId()
              + " at version "
              + held.version()
              + ", and versions cannot decrease. If the cluster was rebuilt, run `pennon restore`"
              + " there with a backup, or delete the client's cache file and bootstrap data and"
              + " restart it");
    }
  }

  private Held hold(Snapshot snapshot, String clusterId, Proof proof, long bound) {
    return new Held(
        snapshot, clusterId, proof, bound, Math.min(bound, settings.stalenessMax()), null);
  }
}
