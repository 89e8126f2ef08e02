package pennon.internal.session;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import pennon.internal.json.Fields;

/**
 * Which flags a browser may see.
 *
 * @param applications the flags of each application; null if each has all
 */
public record Visibility(Set<String> serverOnly, Map<String, Set<String>> applications) {
  public static final Visibility ALL = new Visibility(Set.of(), null);

  public static Visibility read(Fields fields) {
    Fields lists = fields.object("applications");
    Map<String, Set<String>> applications = new HashMap<>();
    for (Object name : lists.map().keySet()) {
      applications.put((String) name, new HashSet<>(lists.texts((String) name)));
    }
    return new Visibility(new HashSet<>(fields.texts("server_only")), applications);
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
