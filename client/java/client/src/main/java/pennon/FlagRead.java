package pennon;

import java.util.Map;

/**
 * One read of a flag, as {@link TestClient#reads} lists it.
 *
 * @param attributes those that the caller passed, as in {@link Subject#attributes}
 */
public record FlagRead(String flag, String subjectKey, Map<String, Object> attributes) {
  /** Copies the attributes. */
  public FlagRead {
    attributes = Map.copyOf(attributes);
  }
}
