package pennon;

/** Whether a client's results can be relied on. */
public enum Health {
  /** The snapshot is within the staleness bound. */
  FRESH,
  /** The snapshot is past the bound, or comes from a cache and is not confirmed yet. */
  STALE,
  /** Evaluations return their defaults until the first snapshot arrives. */
  NO_SNAPSHOT,
  /** A node rejected the token, so no updates arrive. */
  TOKEN_REJECTED,
  /** The client was closed, so no updates arrive. */
  CLOSED
}
