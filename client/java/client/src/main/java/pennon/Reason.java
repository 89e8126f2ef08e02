package pennon;

/** Why an evaluation has its result. Later releases may add reasons. */
public enum Reason {
  /** The flag is unknown, is archived or needs an upgrade. The caller's default applies. */
  FLAG_NOT_FOUND,
  /** The policy is disabled, so the off variant is served. */
  DISABLED,
  /** A prerequisite failed, so the off variant is served. */
  PREREQUISITE_FAILED,
  /** The policy lists the subject key. */
  TARGET_MATCH,
  /** A rule matched. */
  RULE_MATCH,
  /** A rollout decided. */
  SPLIT,
  /** No target or rule matched. */
  DEFAULT,
  /** The policy has no targets, rules or rollout. */
  STATIC,
  /** No snapshot has arrived. The caller's default applies. */
  NOT_READY,
  /** The snapshot is stale, and the flag or the client asks for the caller's default then. */
  STALE
}
