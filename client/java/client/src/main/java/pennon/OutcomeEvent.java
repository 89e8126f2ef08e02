package pennon;

import java.util.Map;

/**
 * What {@link Client#track} recorded.
 *
 * @param value null if none was given
 * @param attributes as text
 */
public record OutcomeEvent(
    String metric, String subjectKey, Double value, Map<String, String> attributes) {
  /** An outcome without attributes. */
  public OutcomeEvent(String metric, String subjectKey, Double value) {
    this(metric, subjectKey, value, Map.of());
  }
}
