package pennon.internal.usage;

/** The default that the caller passed to a boolean read. */
public enum CallerDefault {
  /** The read was not a boolean read. */
  NONE,
  FALSE,
  TRUE;

  public static CallerDefault of(boolean value) {
    return value ? TRUE : FALSE;
  }
}
