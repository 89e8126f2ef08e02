package pennon.internal.eval;

import java.util.HashMap;
import java.util.Map;
import pennon.Reason;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.usage.CallerDefault;
import pennon.internal.usage.Counter;
import pennon.internal.usage.Result;

/** Makes the outcomes of a flag while it is read. */
record Variants(
    String key, Map<?, ?> values, boolean track, String off, Map<String, Counter> counters) {
  static Variants of(Fields flag) {
    return new Variants(
        flag.text("key"),
        flag.object("variants").map(),
        flag.bool("track"),
        flag.text("off_variant"),
        new HashMap<>());
  }

  Object value(String variant) {
    if (!values.containsKey(variant)) {
      throw new InvalidDataException("unknown variant \"" + variant + "\"");
    }
    return values.get(variant);
  }

  Counter reads(String variant) {
    // A read finds this counter first, so it is the one for the usual getter: isEnabled.
    CallerDefault usual =
        values.get(variant) instanceof Boolean ? CallerDefault.FALSE : CallerDefault.NONE;
    return counters.computeIfAbsent(
        variant.intern(), name -> new Counter(key, Result.VARIANT, name, usual));
  }

  Outcome outcome(String variant, Reason reason, String ruleId) {
    return new Outcome(
        variant.intern(), value(variant), reason, ruleId, null, null, track, null, reads(variant));
  }
}
