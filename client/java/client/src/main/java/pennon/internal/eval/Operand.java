package pennon.internal.eval;

/** The attribute that a clause or a rollout names. */
final class Operand {
  private final String name;
  private final boolean isKey;
  private final boolean isAlias;

  Operand(String name) {
    // Names in application code are interned too, so lookups usually compare references.
    this.name = name.intern();
    isKey = name.equals(Attributes.SUBJECT_KEY);
    isAlias = name.equals("targetingKey");
  }

  String name() {
    return name;
  }

  boolean isKey() {
    return isKey;
  }

  /** Null if it is missing. */
  Object of(Attributes subject) {
    if (isKey) {
      return subject.key();
    }
    Object value = subject.get(name);
    return value == null && isAlias && !subject.key().isEmpty() ? subject.key() : value;
  }
}
