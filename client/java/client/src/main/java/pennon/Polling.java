package pennon;

/** Whether a client polls instead of streaming. */
public enum Polling {
  /**
   * Polls if a proxy buffers or cuts streams. Also gets a full snapshot with one compressed poll
   * before it streams.
   */
  AUTO,
  /** Only streams. */
  NEVER,
  /** Only polls. */
  ONLY
}
