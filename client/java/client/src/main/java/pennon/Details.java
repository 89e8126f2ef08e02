package pennon;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.OptionalLong;
import pennon.internal.eval.Node;
import pennon.internal.eval.Outcome;
import pennon.internal.session.Held;
import pennon.internal.session.Nanos;
import pennon.internal.session.Visibility;

/**
 * The result of an evaluation, and the snapshot that it was made on. Immutable.
 *
 * <p>Each property also has a bean getter without {@code Optional}, so Jackson can write it with no
 * module or annotation.
 */
public final class Details {
  /** The {@link #detail} of a value that {@link Flags#typedDetails} refused. */
  public static final String TYPE_MISMATCH = "TYPE_MISMATCH";

  private final Outcome outcome;
  private final int bucket;
  private final boolean enabled;
  private final long configVersion;
  private final long version;
  private final boolean fresh;
  private final long age;
  private final String key;
  private final Visibility visibility;

  /** The flag and the held snapshot can be null. */
  Details(Outcome outcome, int bucket, Node flag, Held held, long now) {
    this.outcome = outcome;
    this.bucket = bucket;
    enabled = flag != null && flag.isEnabled();
    configVersion = flag == null ? 0 : flag.configVersion();
    version = held == null ? -1 : held.version();
    fresh = held != null && held.isFresh(now);
    age = held == null ? Nanos.NEVER : held.proof().age(now);
    key = flag == null ? null : flag.key();
    visibility = held == null ? null : held.visibility();
  }

  /**
   * A Boolean, String, Long, Double, Map or List, or a BigInteger from 2^63 on. Collections are
   * unmodifiable. Empty if the caller's default applies.
   */
  public Optional<Object> value() {
    return Optional.ofNullable(outcome.value());
  }

  /** The name of the variant that is served. */
  public Optional<String> variant() {
    return Optional.ofNullable(outcome.variant());
  }

  /** Why this is the result. */
  public Reason reason() {
    return outcome.reason();
  }

  /** Whether the flag's policy is enabled. It says nothing about the value. */
  public boolean enabled() {
    return enabled;
  }

  /** The rule that decided. */
  public Optional<String> ruleId() {
    return Optional.ofNullable(outcome.ruleId());
  }

  /** The experiment that decided. */
  public Optional<String> experiment() {
    return Optional.ofNullable(outcome.experiment());
  }

  /**
   * {@code ARCHIVED}, {@code NEEDS_UPGRADE}, {@code BUCKETING_KEY_MISSING}, {@code GRAPH_UNSOUND}
   * or {@code TYPE_MISMATCH}.
   */
  public Optional<String> detail() {
    return Optional.ofNullable(outcome.detail());
  }

  /** The subject's bucket in the rollout that decided. */
  public OptionalInt bucket() {
    return bucket < 0 ? OptionalInt.empty() : OptionalInt.of(bucket);
  }

  /** Whether the flag asks for an exposure: an experiment decided, or it is tracked. */
  public boolean exposureDue() {
    return outcome.exposureDue();
  }

  /** The version at which the flag, or anything it uses, last changed; 0 for an unknown flag. */
  public long configVersion() {
    return configVersion;
  }

  /** The flag's metadata, unmodifiable. Each value is a String, Boolean or Number. */
  public Map<String, Object> metadata() {
    if (key == null || visibility == null) {
      return Map.of();
    }
    return visibility.metadata().getOrDefault(key, Map.of());
  }

  /** The version of the snapshot; empty before the first one. */
  public OptionalLong version() {
    return version < 0 ? OptionalLong.empty() : OptionalLong.of(version);
  }

  /** Whether the snapshot was proved to be within the staleness bound. */
  public boolean fresh() {
    return fresh;
  }

  /** An upper bound on the snapshot's age; empty if it is unknown. */
  public Optional<Duration> age() {
    return age == Nanos.NEVER ? Optional.empty() : Optional.of(Duration.ofNanos(age));
  }

  /** {@link #value}, or null. */
  public Object getValue() {
    return outcome.value();
  }

  /** {@link #variant}, or null. */
  public String getVariant() {
    return outcome.variant();
  }

  /** {@link #reason}. */
  public Reason getReason() {
    return reason();
  }

  /** {@link #enabled}, which says nothing about the value. */
  public boolean isEnabled() {
    return enabled;
  }

  /** {@link #ruleId}, or null. */
  public String getRuleId() {
    return outcome.ruleId();
  }

  /** {@link #experiment}, or null. */
  public String getExperiment() {
    return outcome.experiment();
  }

  /** {@link #detail}, or null. */
  public String getDetail() {
    return outcome.detail();
  }

  /** {@link #bucket}, or null. */
  public Integer getBucket() {
    return bucket < 0 ? null : bucket;
  }

  /** {@link #exposureDue}. */
  public boolean isExposureDue() {
    return exposureDue();
  }

  /** {@link #configVersion}. */
  public long getConfigVersion() {
    return configVersion;
  }

  /** {@link #metadata}. */
  public Map<String, Object> getMetadata() {
    return metadata();
  }

  /** {@link #version}, or null. */
  public Long getVersion() {
    return version < 0 ? null : version;
  }

  /** {@link #fresh}. */
  public boolean isFresh() {
    return fresh;
  }

  /** {@link #age} in seconds, or null. */
  public Double getAgeSeconds() {
    return age == Nanos.NEVER ? null : age / 1e9;
  }

  @Override
  public String toString() {
    return "Details[value="
        + outcome.value()
        + ", variant="
        + outcome.variant()
        + ", reason="
        + reason()
        + detail().map(detail -> ", detail=" + detail).orElse("")
        + ", fresh="
        + fresh
        + "]";
  }
}
