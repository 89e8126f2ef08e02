package pennon;

/**
 * What {@link Client#track} recorded.
 *
 * @param value null if none was given
 */
public record OutcomeEvent(String metric, String subjectKey, Double value) {}
