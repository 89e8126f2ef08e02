package pennon.internal.eval;

import pennon.Details;
import pennon.Reason;
import pennon.internal.usage.Counter;

/**
 * One possible result of a flag. All are made when the flag is loaded.
 *
 * @param value null if the caller's default applies
 * @param randomizedBy the split of the experiment that gave the subject a bucket, or null
 * @param reads the variant's counter, or null without a variant
 */
public record Outcome(
    String variant,
    Object value,
    Reason reason,
    String ruleId,
    String experiment,
    String detail,
    boolean exposureDue,
    Split randomizedBy,
    Counter reads) {
  public static final Outcome NOT_FOUND = byDefault(Reason.FLAG_NOT_FOUND, null);
  public static final Outcome NOT_READY = byDefault(Reason.NOT_READY, null);
  public static final Outcome STALE = byDefault(Reason.STALE, null);
  static final Outcome ARCHIVED = byDefault(Reason.FLAG_NOT_FOUND, "ARCHIVED");
  static final Outcome NEEDS_UPGRADE = byDefault(Reason.FLAG_NOT_FOUND, "NEEDS_UPGRADE");

  private static Outcome byDefault(Reason reason, String detail) {
    return new Outcome(null, null, reason, null, null, detail, false, null, null);
  }

  Outcome because(Reason newReason, String newDetail) {
    return new Outcome(
        variant, value, newReason, ruleId, experiment, newDetail, exposureDue, randomizedBy, reads);
  }

  /** The result for a caller that cannot use the value. */
  public Outcome mismatched() {
    return new Outcome(
        null, null, reason, ruleId, experiment, Details.TYPE_MISMATCH, false, null, null);
  }
}
