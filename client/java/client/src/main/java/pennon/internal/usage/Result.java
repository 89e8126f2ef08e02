package pennon.internal.usage;

/** What a read gave its caller, or what was wrong with an attribute. */
public enum Result {
  VARIANT,
  DEFAULT,
  NOT_FOUND,
  WRONG_TYPE,
  BULK,
  MISSING_ATTRIBUTE,
  WRONG_ATTRIBUTE_TYPE;

  public boolean isError() {
    return this == NOT_FOUND || this == WRONG_TYPE;
  }

  /** The count of an attribute repeats reads that another result counts. */
  boolean isRead() {
    return this != MISSING_ATTRIBUTE && this != WRONG_ATTRIBUTE_TYPE;
  }
}
