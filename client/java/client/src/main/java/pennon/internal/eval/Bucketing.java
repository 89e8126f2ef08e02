package pennon.internal.eval;

import java.util.List;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.operators.Buckets;
import pennon.internal.operators.Numbers;

/** Which value of a subject a rollout hashes, and how. */
final class Bucketing {
  static final int NONE = -1;

  private final Operand[] by;
  private final Buckets buckets;

  Bucketing(Fields rollout, long total) {
    List<String> names =
        rollout.get("bucket_by") instanceof String name
            ? List.of(name)
            : rollout.texts("bucket_by");
    if (names.isEmpty()) {
      throw new InvalidDataException("bucket_by is empty");
    }
    by = new Operand[names.size()];
    for (int n = 0; n < by.length; n++) {
      by[n] = new Operand(names.get(n));
    }
    buckets = new Buckets(rollout.text("algorithm"), rollout.text("salt"), total);
  }

  private Bucketing(Operand by, Buckets buckets) {
    this.by = new Operand[] {by};
    this.buckets = buckets;
  }

  /** A layer uses the default algorithm and only the first attribute. */
  Bucketing forLayer(String salt, int slots) {
    return new Bucketing(by[0], new Buckets(Buckets.DEFAULT_ALGORITHM, salt, slots));
  }

  int bucket(Attributes subject) {
    Object value = value(subject);
    if (value instanceof String text) {
      return buckets.ofText(text);
    }
    return value == null ? NONE : buckets.ofInteger(Numbers.digits(value));
  }

  /** The text that is hashed, or null if that is always the subject key. */
  String unit(Attributes subject) {
    if (by.length == 1 && by[0].isKey()) {
      return null;
    }
    Object value = value(subject);
    return value instanceof String text ? text : Numbers.digits(value);
  }

  /** The first usable text or integer, or null. */
  private Object value(Attributes subject) {
    for (Operand operand : by) {
      Object value = operand.of(subject);
      boolean isUsable =
          value instanceof String text
              ? !text.isEmpty() || (buckets.hashesEmptyText() && !operand.isKey())
              : Numbers.digits(value) != null;
      if (isUsable) {
        return value;
      }
    }
    return null;
  }
}
