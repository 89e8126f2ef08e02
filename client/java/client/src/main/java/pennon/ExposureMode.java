package pennon;

/** Which evaluations record an exposure. */
public enum ExposureMode {
  /** Those in an experiment, and those of flags with {@code "track": true}. */
  AUTOMATIC,
  /** Only {@link Flags#recordExposure}. */
  EXPLICIT,
  /** None. */
  OFF
}
