package app;

import dev.openfeature.sdk.Client;
import dev.openfeature.sdk.EvaluationContext;
import dev.openfeature.sdk.FlagEvaluationDetails;
import dev.openfeature.sdk.ImmutableContext;
import dev.openfeature.sdk.ImmutableStructure;
import dev.openfeature.sdk.OpenFeatureAPI;
import dev.openfeature.sdk.Value;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import pennon.openfeature.PennonProvider;

/** Evaluates through OpenFeature's default client. */
final class Features {
  private Features() {}

  /** Sets the provider if the test has not. */
  static Map<String, Object> details(
      pennon.Client flags, String type, String flag, Object fallback, Object context) {
    OpenFeatureAPI api = OpenFeatureAPI.getInstance();
    if (!(api.getProvider() instanceof PennonProvider)) {
      api.setProviderAndWait(new PennonProvider(flags));
    }
    Client client = api.getClient();
    EvaluationContext subject = new ImmutableContext(values(context));
    FlagEvaluationDetails<?> details =
        switch (type) {
          case "boolean" -> client.getBooleanDetails(flag, (Boolean) fallback, subject);
          case "string" -> client.getStringDetails(flag, (String) fallback, subject);
          case "integer" -> client.getIntegerDetails(flag, ((Number) fallback).intValue(), subject);
          case "float" -> client.getDoubleDetails(flag, ((Number) fallback).doubleValue(), subject);
          case "object" -> client.getObjectDetails(flag, value(fallback), subject);
          default -> throw new IllegalArgumentException("unknown type " + type);
        };
    Map<String, Object> fields = new HashMap<>();
    fields.put("value", plain(details.getValue()));
    fields.put("variant", details.getVariant());
    fields.put("reason", details.getReason());
    fields.put("error_code", Objects.toString(details.getErrorCode(), null));
    fields.put("flag_key", details.getFlagKey());
    fields.put("flag_metadata", details.getFlagMetadata().asUnmodifiableMap());
    return fields;
  }

  private static Map<String, Value> values(Object json) {
    Map<String, Value> fields = new HashMap<>();
    Json.object(json).forEach((name, field) -> fields.put(name, value(field)));
    return fields;
  }

  private static Value value(Object json) {
    if (json instanceof Map<?, ?>) {
      return new Value(new ImmutableStructure(values(json)));
    } else if (json instanceof List<?> items) {
      return new Value(items.stream().map(Features::value).toList());
    }
    try {
      return new Value(json);
    } catch (InstantiationException e) {
      throw new IllegalArgumentException("not a JSON value: " + json, e);
    }
  }

  private static Object plain(Object given) {
    if (!(given instanceof Value value)) {
      return given;
    } else if (value.isStructure()) {
      Map<String, Object> fields = new HashMap<>();
      value.asStructure().asMap().forEach((name, field) -> fields.put(name, plain(field)));
      return fields;
    }
    return value.isList()
        ? value.asList().stream().map(Features::plain).toList()
        : value.asObject();
  }
}
