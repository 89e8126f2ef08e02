package pennon;

import java.util.Map;

/**
 * A subject saw a variant of a flag.
 *
 * @param experiment the experiment that assigned the variant, or null
 * @param unit the value that the experiment bucketed by; null if that is the subject key
 * @param attributes the experiment's breakdowns
 */
public record Exposure(
    String flag,
    String subjectKey,
    String variant,
    long version,
    String experiment,
    String unit,
    Map<String, String> attributes) {
  /** Copies the attributes. */
  public Exposure {
    attributes = Map.copyOf(attributes);
  }
}
