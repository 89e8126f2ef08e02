package pennon.internal.session;

import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import pennon.internal.json.Fields;

/**
 * Which flags a browser may see, and the metadata of flags.
 *
 * @param applications the flags of each application; null if each has all
 * @param metadata by flag, for those that have any
 */
public record Visibility(
    Set<String> serverOnly,
    Map<String, Set<String>> applications,
    Map<String, Map<String, Object>> metadata) {
  public static final Visibility ALL = new Visibility(Set.of(), null, Map.of());

  public static Visibility read(Fields fields) {
    Fields lists = fields.object("applications");
    Map<String, Set<String>> applications = new HashMap<>();
    for (Object name : lists.map().keySet()) {
      applications.put((String) name, new HashSet<>(lists.texts((String) name)));
    }
    return new Visibility(
        new HashSet<>(fields.texts("server_only")), applications, readMetadata(fields));
  }

  private static Map<String, Map<String, Object>> readMetadata(Fields fields) {
    if (!fields.has("metadata")) {
      return Map.of();
    }
    Fields flags = fields.object("metadata");
    Map<String, Map<String, Object>> metadata = new HashMap<>();
    for (Object flag : flags.map().keySet()) {
      Map<String, Object> entries = new LinkedHashMap<>();
      flags.object((String) flag).map().forEach((name, value) -> entries.put((String) name, value));
      metadata.put((String) flag, Collections.unmodifiableMap(entries));
    }
    return metadata;
  }

  /** The application is null for a browser that has none. */
  public boolean knows(String application) {
    return application == null || applications == null || applications.containsKey(application);
  }

  public boolean shows(String flag, String application) {
    if (serverOnly.contains(flag)) {
      return false;
    }
    return application == null
        || applications == null
        || applications.getOrDefault(application, Set.of()).contains(flag);
  }
}
