package pennon.internal.session;

import java.time.Duration;
import pennon.internal.eval.Snapshot;

/**
 * What evaluations read: a snapshot and what is known about its age.
 *
 * @param clusterId null for a bootstrap snapshot that does not name its cluster
 * @param bound the environment's staleness bound, or the application's if that is stricter
 * @param visibility null while it is unknown
 */
public record Held(
    Snapshot snapshot,
    String clusterId,
    Proof proof,
    long environmentBound,
    long bound,
    Visibility visibility) {
  public long version() {
    return snapshot.version();
  }

  public boolean isFresh(long now) {
    long age = proof.age(now);
    return age <= bound && age != Nanos.NEVER;
  }

  /** Null if it is unknown. */
  public Duration age(long now) {
    long age = proof.age(now);
    return age == Nanos.NEVER ? null : Duration.ofNanos(age);
  }

  /** Whether a node has sent or confirmed it. */
  public boolean isConfirmed() {
    return proof.ageThen() != Nanos.NEVER;
  }

  public boolean isBlocked() {
    return !snapshot.blocked().isEmpty();
  }

  Held with(Snapshot next) {
    return new Held(next, clusterId, proof, environmentBound, bound, visibility);
  }

  Held with(Proof next) {
    return new Held(snapshot, clusterId, next, environmentBound, bound, visibility);
  }

  Held with(Visibility next) {
    return next == visibility
        ? this
        : new Held(snapshot, clusterId, proof, environmentBound, bound, next);
  }
}
