package pennon;

import java.util.Map;

/**
 * What {@link Client#track} recorded.
 *
 * @param value null if none was given
 * @param attributes as text
 * @param id as text; null if none was given
 */
public record OutcomeEvent(
    String metric, String subjectKey, Double value, Map<String, String> attributes, String id) {
  /** An outcome without attributes or an id. */
  public OutcomeEvent(String metric, String subjectKey, Double value) {
    this(metric, subjectKey, value, Map.of(), null);
  }
}
