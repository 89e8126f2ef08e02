package pennon;

import java.time.Duration;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.OptionalLong;
import java.util.SortedMap;
import pennon.internal.Backend;
import pennon.internal.Current;
import pennon.internal.events.Recorder;
import pennon.internal.session.Failure;
import pennon.internal.session.Held;
import pennon.internal.session.Link;

/** A client at one moment. The event counters cover exposures and outcomes. Immutable. */
public final class Status {
  private final Held held;
  private final Link link;
  private final long now;
  private final Health health;
  private final String cacheWarning;
  private final long eventsRecorded;
  private final long eventsSent;
  private final long eventsRejected;
  private final long eventsDropped;

  Status(Current current, long now, Recorder recorder, Backend backend) {
    held = current.held();
    link = current.link();
    this.now = now;
    health = health(current.isClosed(), link, held, now);
    cacheWarning = backend.cacheWarning();
    eventsSent = backend.eventsSent();
    eventsRejected = recorder.losses().rejected();
    eventsDropped = recorder.losses().dropped();
    eventsRecorded = recorder.recorded();
  }

  static Health health(boolean isClosed, Link link, Held held, long now) {
    if (isClosed) {
      return Health.CLOSED;
    } else if (link.tokenRejected()) {
      return Health.TOKEN_REJECTED;
    } else if (held == null) {
      return Health.NO_SNAPSHOT;
    }
    return held.isFresh(now) ? Health.FRESH : Health.STALE;
  }

  /** A summary for health checks. */
  public Health health() {
    return health;
  }

  /** The version of the snapshot; empty before the first one. */
  public OptionalLong version() {
    return held == null ? OptionalLong.empty() : OptionalLong.of(held.version());
  }

  /** Whether the snapshot is proved to be within the staleness bound. */
  public boolean fresh() {
    return held != null && held.isFresh(now);
  }

  /** An upper bound on the snapshot's age; empty if it is unknown. */
  public Optional<Duration> age() {
    return Optional.ofNullable(held == null ? null : held.age(now));
  }

  /** The flags that return their defaults because a state is unreadable, each with the reason. */
  public SortedMap<String, String> needsUpgrade() {
    return held == null ? Collections.emptySortedMap() : held.snapshot().blocked();
  }

  /** The URL that is in use, or will be tried next. */
  public String endpoint() {
    return link.endpoint();
  }

  /** Whether a stream is open. */
  public boolean connected() {
    return link.connected();
  }

  /** Whether polls replace the stream. */
  public boolean polling() {
    return link.polling();
  }

  /** Whether a stream or poll got 401 or 403, and none has succeeded since. */
  public boolean tokenRejected() {
    return link.tokenRejected();
  }

  /** The newest version in a receipt that arrived. */
  public OptionalLong acknowledged() {
    return link.acknowledged() == null
        ? OptionalLong.empty()
        : OptionalLong.of(link.acknowledged());
  }

  /** The number of streams and polls that failed. */
  public long failures() {
    return link.failures();
  }

  /** The last connection error, which may be long over. */
  public Optional<String> lastError() {
    return Optional.ofNullable(link.lastFailure()).map(Failure::message);
  }

  /** The HTTP status of that error, if it was a response. */
  public OptionalInt lastHttpStatus() {
    int status = link.lastFailure() == null ? 0 : link.lastFailure().status();
    return status == 0 ? OptionalInt.empty() : OptionalInt.of(status);
  }

  /** Why the cache file is not read or not written. */
  public Optional<String> cacheWarning() {
    return Optional.ofNullable(cacheWarning);
  }

  /** Events that were queued. */
  public long eventsRecorded() {
    return eventsRecorded;
  }

  /** Events that nodes have stored. */
  public long eventsSent() {
    return eventsSent;
  }

  /** Events that a node rejected. */
  public long eventsRejected() {
    return eventsRejected;
  }

  /** Events that were invalid, did not fit in the queue, or could not be delivered. */
  public long eventsDropped() {
    return eventsDropped;
  }

  /**
   * All of the above as plain values that any JSON library can write, for a health endpoint. Names
   * are in snake case, {@code age} is in seconds, and an empty value is left out.
   */
  public Map<String, Object> toMap() {
    Map<String, Object> fields = new LinkedHashMap<>();
    fields.put("health", health.name());
    version().ifPresent(version -> fields.put("version", version));
    fields.put("fresh", fresh());
    age().ifPresent(age -> fields.put("age", age.toNanos() / 1e9));
    fields.put("needs_upgrade", new LinkedHashMap<>(needsUpgrade()));
    fields.put("endpoint", endpoint());
    fields.put("connected", connected());
    fields.put("polling", polling());
    fields.put("token_rejected", tokenRejected());
    acknowledged().ifPresent(version -> fields.put("acknowledged", version));
    fields.put("failures", failures());
    lastError().ifPresent(error -> fields.put("last_error", error));
    lastHttpStatus().ifPresent(status -> fields.put("last_http_status", status));
    cacheWarning().ifPresent(warning -> fields.put("cache_warning", warning));
    fields.put("events_recorded", eventsRecorded);
    fields.put("events_sent", eventsSent);
    fields.put("events_rejected", eventsRejected);
    fields.put("events_dropped", eventsDropped);
    return fields;
  }

  @Override
  public String toString() {
    return "Status[health="
        + health
        + ", version="
        + (held == null ? "none" : held.version())
        + ", endpoint="
        + endpoint()
        + lastError().map(error -> ", lastError=" + error).orElse("")
        + "]";
  }
}
