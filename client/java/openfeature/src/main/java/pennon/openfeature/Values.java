package pennon.openfeature;

import dev.openfeature.sdk.EvaluationContext;
import dev.openfeature.sdk.ImmutableStructure;
import dev.openfeature.sdk.Structure;
import dev.openfeature.sdk.Value;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import pennon.Subject;

/** Converts between OpenFeature's values and the client's. */
final class Values {
  /** The client reads 16 levels, and reports what is deeper. */
  private static final int LEVELS_MAX = 18;

  private Values() {}

  static Subject subject(EvaluationContext context) {
    if (context == null) {
      return Subject.of("");
    }
    Subject.Builder subject =
        Subject.builder(Objects.requireNonNullElse(context.getTargetingKey(), ""));
    context
        .asUnmodifiableMap()
        .forEach(
            (name, value) -> {
              if (!EvaluationContext.TARGETING_KEY.equals(name)) {
                subject.set(name, plain(value, 0));
              }
            });
    return subject.build();
  }

  /** The attributes of a tracking event's details, which may be null. */
  static Map<String, Object> attributes(Structure details) {
    Map<String, Object> attributes = new HashMap<>();
    if (details != null) {
      details.asUnmodifiableMap().forEach((name, value) -> attributes.put(name, plain(value, 0)));
    }
    return attributes;
  }

  /** Structure.asObjectMap would turn a long into a double. */
  private static Object plain(Value value, int level) {
    if (value == null || level > LEVELS_MAX) {
      return null;
    }
    if (value.isStructure()) {
      Map<String, Object> fields = new HashMap<>();
      value
          .asStructure()
          .asUnmodifiableMap()
          .forEach((name, field) -> fields.put(name, plain(field, level + 1)));
      return fields;
    }
    return value.isList()
        ? value.asList().stream().map(item -> plain(item, level + 1)).toList()
        : value.asObject();
  }

  /** Null unless it is a whole number that fits. */
  static Long exactLong(Object json) {
    if (json instanceof Double number
        && number == Math.rint(number)
        && Math.abs(number) <= 0x1p53) {
      return number.longValue();
    }
    return json instanceof Long number ? number : null;
  }

  static Value of(Object json) {
    if (json instanceof Map<?, ?> map) {
      Map<String, Value> fields = new HashMap<>();
      map.forEach((name, field) -> fields.put((String) name, of(field)));
      return new Value(new ImmutableStructure(fields));
    }
    if (json instanceof List<?> items) {
      return new Value(items.stream().map(Values::of).toList());
    }
    try {
      return new Value(
          json instanceof Long number && number == number.intValue()
              ? (Object) number.intValue()
              : json);
    } catch (InstantiationException e) {
      throw new IllegalStateException("a JSON scalar is a valid Value", e);
    }
  }
}
