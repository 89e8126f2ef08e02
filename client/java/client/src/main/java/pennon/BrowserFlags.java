package pennon;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import pennon.internal.Log;
import pennon.internal.eval.Node;
import pennon.internal.eval.Outcome;
import pennon.internal.json.Json;

/** Writes the result of {@link Flags#browserFlags}. */
final class BrowserFlags {
  private static final int WARNINGS_MAX = 256;
  private static final Set<String> WARNED = ConcurrentHashMap.newKeySet();

  private BrowserFlags() {}

  /** One item of OFREP's bulk evaluation. */
  static Map<String, Object> item(Node flag, Outcome outcome, boolean isFresh, boolean isServed) {
    Map<String, Object> metadata = new LinkedHashMap<>();
    metadata.put("config_version", flag.configVersion());
    putIfPresent(metadata, "experiment", outcome.experiment());
    putIfPresent(metadata, "detail", outcome.detail());
    putIfPresent(metadata, "on_stale", flag.isDefaultWhenStale() ? "default" : null);
    Map<String, Object> item = new LinkedHashMap<>();
    item.put("key", flag.key());
    item.put("reason", isFresh ? ofrepReason(outcome.reason()) : "STALE");
    putIfPresent(item, "variant", outcome.variant());
    item.put("metadata", metadata);
    putIfPresent(item, "value", isServed ? outcome.value() : null);
    return item;
  }

  private static void putIfPresent(Map<String, Object> fields, String name, Object value) {
    if (value != null) {
      fields.put(name, value);
    }
  }

  private static String ofrepReason(Reason reason) {
    return switch (reason) {
      case TARGET_MATCH, RULE_MATCH -> "TARGETING_MATCH";
      case SPLIT, STATIC, DISABLED -> reason.name();
      default -> "DEFAULT";
    };
  }

  static String text(long version, String subjectKey, List<Map<String, Object>> items) {
    Map<String, Object> result = new LinkedHashMap<>();
    result.put("version", version);
    result.put("subject_key", subjectKey);
    result.put("flags", items);
    // These characters occur only in strings, where an escape means the same.
    return Json.text(result)
        .replace("<", "\\u003c")
        .replace(">", "\\u003e")
        .replace("&", "\\u0026")
        .replace("\u2028", "\\u2028")
        .replace("\u2029", "\\u2029");
  }

  /** Logs once per name and process. */
  static void warnOfUnknown(String application) {
    String name = Log.oneLine(application);
    if (WARNED.size() < WARNINGS_MAX && WARNED.add(name)) {
      Log.warn(
          "browserFlags returns no flags: no browser token of this environment has the application \""
              + name
              + "\"");
    }
  }
}
