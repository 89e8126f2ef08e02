package pennon.internal.eval;

import java.util.List;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.operators.Buckets;
import pennon.internal.operators.Numbers;
import pennon.internal.usage.Result;

/** Which value of a subject a rollout hashes, and how. */
final class Bucketing {
  static final int NONE = -1;

  private final Operand[] by;
  private final Buckets buckets;
  private final boolean hasIfMissing;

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
    // A flag's rollout names a variant there, and a segment's has a boolean.
    hasIfMissing = rollout.has("if_missing") && !Boolean.FALSE.equals(rollout.get("if_missing"));
  }

  private Bucketing(Operand by, Buckets buckets, boolean hasIfMissing) {
    this.by = new Operand[] {by};
    this.buckets = buckets;
    this.hasIfMissing = hasIfMissing;
  }

  /** A layer uses the default algorithm and only the first attribute. */
  Bucketing forLayer(String salt, int slots) {
    return new Bucketing(by[0], new Buckets(Buckets.DEFAULT_ALGORITHM, salt, slots), hasIfMissing);
  }

  int bucket(Evaluation evaluation) {
    Object value = value(evaluation.subject);
    if (value instanceof String text) {
      return buckets.ofText(text);
    }
    if (value != null) {
      return buckets.ofInteger(Numbers.digits(value));
    }
    if (!hasIfMissing) {
      Object first = by[0].of(evaluation.subject);
      boolean isMissing = first == null || first.equals("");
      evaluation.note(isMissing ? Result.MISSING_ATTRIBUTE : Result.WRONG_ATTRIBUTE_TYPE, by[0]);
    }
    return NONE;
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
