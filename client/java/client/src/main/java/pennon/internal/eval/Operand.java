package pennon.internal.eval;

import pennon.internal.usage.Counter;
import pennon.internal.usage.Result;

/** The attribute that a clause or a rollout names. */
final class Operand {
  private final String name;
  private final boolean isKey;
  private final boolean isAlias;

  /** The last one, so that repeats allocate nothing. A race only makes an equal one. */
  private Counter.Problem problem;

  Operand(String name) {
    // Names in application code are interned too, so lookups usually compare references.
    this.name = name.intern();
    isKey = name.equals(Attributes.SUBJECT_KEY);
    isAlias = name.equals("targetingKey");
  }

  Counter.Problem problem(Result result) {
    Counter.Problem last = problem;
    if (last == null || last.result() != result) {
      last = new Counter.Problem(result, name);
      problem = last;
    }
    return last;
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
