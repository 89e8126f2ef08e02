package pennon;

/** What evaluations return past the staleness bound. */
public enum StalePolicy {
  /** The last known result, unless the flag has {@code "on_stale": "default"}. */
  SERVE_LAST_GOOD,
  /** The caller's default. */
  RETURN_DEFAULT
}
