package pennon.internal.operators;

/** The comparison of one value with a clause. */
public enum Match {
  /** The operator does not take such a value. */
  INCOMPARABLE,
  NO,
  YES;

  static Match of(boolean matches) {
    return matches ? YES : NO;
  }
}
