package app;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.OptionalLong;
import pennon.Details;
import pennon.Status;

/** Results with the Python client's field names. */
final class Results {
  private Results() {}

  static Map<String, Object> of(Details details) {
    Map<String, Object> fields = new LinkedHashMap<>();
    details.value().ifPresent(value -> fields.put("value", value));
    details.variant().ifPresent(variant -> fields.put("variant", variant));
    fields.put("reason", details.reason().name());
    fields.put("enabled", details.enabled());
    details.ruleId().ifPresent(id -> fields.put("rule_id", id));
    details.experiment().ifPresent(key -> fields.put("experiment", key));
    details.detail().ifPresent(detail -> fields.put("detail", detail));
    details.bucket().ifPresent(bucket -> fields.put("bucket", bucket));
    fields.put("exposure_due", details.exposureDue());
    fields.put("config_version", details.configVersion());
    details.version().ifPresent(version -> fields.put("version", version));
    fields.put("fresh", details.fresh());
    details.age().ifPresent(age -> fields.put("age", seconds(age)));
    return fields;
  }

  static Map<String, Object> of(Status status) {
    Map<String, Object> fields = new LinkedHashMap<>();
    fields.put("version", orNull(status.version()));
    fields.put("fresh", status.fresh());
    fields.put("age", status.age().map(Results::seconds).orElse(null));
    fields.put("endpoint", status.endpoint());
    fields.put("connected", status.connected());
    fields.put("polling", status.polling());
    fields.put("token_rejected", status.tokenRejected());
    fields.put("needs_upgrade", status.needsUpgrade().keySet());
    fields.put("acknowledged", orNull(status.acknowledged()));
    fields.put("failures", status.failures());
    fields.put("last_error", status.lastError().orElse(null));
    fields.put("last_http_status", status.lastHttpStatus().stream().boxed().findAny().orElse(null));
    fields.put("cache_warning", status.cacheWarning().orElse(null));
    fields.put("events_recorded", status.eventsRecorded());
    fields.put("events_sent", status.eventsSent());
    fields.put("events_rejected", status.eventsRejected());
    fields.put("events_dropped", status.eventsDropped());
    return fields;
  }

  static Long orNull(OptionalLong value) {
    return value.isPresent() ? value.getAsLong() : null;
  }

  private static double seconds(Duration duration) {
    return duration.toNanos() / 1e9;
  }
}
