package pennon.internal.eval;

import java.util.Map;
import pennon.Reason;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;

/** Makes the outcomes of a flag while it is read. */
record Variants(Map<?, ?> values, boolean track, String off) {
  static Variants of(Fields flag) {
    return new Variants(
        flag.object("variants").map(), flag.bool("track"), flag.text("off_variant"));
  }

  Object value(String variant) {
    if (!values.containsKey(variant)) {
      throw new InvalidDataException("unknown variant \"" + variant + "\"");
    }
    return values.get(variant);
  }

  Outcome outcome(String variant, Reason reason, String ruleId) {
    return new Outcome(variant.intern(), value(variant), reason, ruleId, null, null, track, null);
  }
}
