package pennon;

import java.util.List;

/**
 * Flags that changed, directly or through a segment or prerequisite.
 *
 * @param version a version that has all of these changes
 * @param flags their keys, sorted
 */
public record Change(long version, List<String> flags) {}
