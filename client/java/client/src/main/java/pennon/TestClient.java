package pennon;

import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import pennon.internal.Backend;
import pennon.internal.Current;
import pennon.internal.eval.Digest;
import pennon.internal.eval.Snapshot;
import pennon.internal.eval.State;
import pennon.internal.eval.StateKey;
import pennon.internal.events.Recorder;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;
import pennon.internal.session.Clock;
import pennon.internal.session.Held;
import pennon.internal.session.Link;
import pennon.internal.session.Nanos;
import pennon.internal.session.Proof;
import pennon.internal.session.Visibility;
import pennon.internal.usage.Pending;

/**
 * A {@link Client} whose flags are set from code or loaded from a file. It evaluates real
 * snapshots, and has no threads or connections. Callbacks run before a setter returns.
 *
 * <pre>{@code
 * TestClient flags = new TestClient().set("search.rows", 50);
 * }</pre>
 */
public final class TestClient extends Client {
  private static final long BOUND = 10 * Nanos.SECOND;
  private static final long STALE_AGE = 3_600 * Nanos.SECOND;

  private record Definition(Object value, Map<String, Object> bySubject, boolean track) {}

  private final Memory memory;
  private final Map<String, Definition> definitions = new HashMap<>();
  private final Map<StateKey, State> loaded = new HashMap<>();
  private final Map<StateKey, State> states = new HashMap<>();
  private long version;
  private boolean isStale;

  /** Starts without flags. */
  public TestClient() {
    this(StalePolicy.SERVE_LAST_GOOD);
  }

  /** Starts without flags, and with this policy for {@link #setStale}. */
  public TestClient(StalePolicy stalePolicy) {
    this(stalePolicy, Snapshot.empty());
  }

  private TestClient(StalePolicy stalePolicy, Snapshot snapshot) {
    this(
        stalePolicy,
        snapshot,
        new Memory(
            new Current(Runnable::run),
            new Recorder(ExposureMode.AUTOMATIC, Recorder.CAPACITY_DEFAULT)));
  }

  private TestClient(StalePolicy stalePolicy, Snapshot snapshot, Memory memory) {
    super("test", new Clock(), stalePolicy, memory.recorder, memory.current, memory, new ReadLog());
    this.memory = memory;
    version = snapshot.version();
    snapshot.states().forEach(state -> loaded.put(state.key(), state));
    states.putAll(loaded);
    current.publish(new Link("test", true, false, false, null, 0, null));
    publish();
  }

  /**
   * Starts with the real rules of any environment, and is fresh. The file has what {@link
   * ClientBuilder#bootstrap} takes. That has no metadata, and no flag counts as server-only.
   *
   * @throws java.io.UncheckedIOException if the file cannot be read
   * @throws IllegalArgumentException if it is not a snapshot
   */
  public static TestClient fromSnapshot(Path file) {
    return new TestClient(StalePolicy.SERVE_LAST_GOOD, SnapshotFiles.read(file));
  }

  /** As {@link #fromSnapshot(Path)}, for example from a resource. */
  public static TestClient fromSnapshot(byte[] bytes) {
    return new TestClient(StalePolicy.SERVE_LAST_GOOD, SnapshotFiles.parse(bytes, "snapshot"));
  }

  /**
   * Replaces a flag with one that has this value for every subject. If the loaded flag has a
   * variant with this value, that variant is served, so flags that have it as a prerequisite
   * follow.
   *
   * @param value a boolean, string, number, map or list
   * @throws IllegalArgumentException for any other value, or an invalid key
   */
  public synchronized TestClient set(String flag, Object value) {
    Keys.check("flag", flag);
    return define(flag, new Definition(json(value), Map.of(), false));
  }

  /** Gives one subject another value of the same type. The flag must be set. */
  public synchronized TestClient setFor(String flag, Object subjectKey, Object value) {
    Definition old = definition(flag);
    Object own = json(value);
    if (!type(own).equals(type(old.value))) {
      throw new IllegalArgumentException(
          "flag " + flag + " has the type " + type(old.value) + ", not " + type(own));
    }
    Map<String, Object> bySubject = new TreeMap<>(old.bySubject);
    bySubject.put(Subject.of(subjectKey).key(), own);
    return define(flag, new Definition(old.value, bySubject, old.track));
  }

  /** Makes evaluations of a flag record exposures, or not. The flag must be set. */
  public synchronized TestClient setTracked(String flag, boolean track) {
    Definition old = definition(flag);
    return define(flag, new Definition(old.value, old.bySubject, track));
  }

  /** Removes a flag, so that callers get their defaults. */
  public synchronized TestClient remove(String flag) {
    return define(flag, null);
  }

  /** Moves the snapshot past the staleness bound, or back. */
  public synchronized TestClient setStale(boolean stale) {
    isStale = stale;
    publish();
    return this;
  }

  /** The exposures so far, in order. Repeats are suppressed, as in production. */
  public List<Exposure> exposures() {
    return memory.events(Exposure.class);
  }

  /** What {@link #track} has recorded, in order. */
  public List<OutcomeEvent> outcomes() {
    return memory.events(OutcomeEvent.class);
  }

  /**
   * The latest 10,000 reads of single flags, in order, including those of pins. {@link #allFlags}
   * and {@link #browserFlags} are not listed.
   */
  public List<FlagRead> reads() {
    return readLog.toList();
  }

  private Definition definition(String flag) {
    if (!definitions.containsKey(flag)) {
      throw new IllegalArgumentException("flag " + flag + " is not set from code; call set first");
    }
    return definitions.get(flag);
  }

  private TestClient define(String flag, Definition definition) {
    version++;
    StateKey key = new StateKey(StateKey.FLAG, flag);
    if (definition == null) {
      definitions.remove(flag);
      states.remove(key);
    } else {
      definitions.put(flag, definition);
      states.put(key, state(flag, definition));
    }
    publish();
    return this;
  }

  private State state(String flag, Definition definition) {
    Map<?, ?> loadedVariants = loadedVariants(flag);
    String defaultVariant = variantName(loadedVariants, definition.value, "value");
    Map<String, Object> variants = new HashMap<>(Map.of(defaultVariant, definition.value));
    List<Object> targets = new ArrayList<>();
    definition.bySubject.forEach(
        (subject, value) -> {
          String variant = variantName(loadedVariants, value, "value-" + targets.size());
          variants.put(variant, value);
          targets.add(Map.of("variant", variant, "subjects", List.of(subject)));
        });
    Map<String, Object> state = new HashMap<>();
    state.putAll(
        Map.of(
            "kind",
            "flag",
            "key",
            flag,
            "changed_at",
            version,
            "hash",
            new Digest(0, version).toString()));
    state.putAll(
        Map.of(
            "type",
            type(definition.value),
            "variants",
            variants,
            "off_variant",
            defaultVariant,
            "on_stale",
            "serve",
            "track",
            definition.track,
            "archived",
            false));
    state.putAll(
        Map.of(
            "enabled",
            true,
            "prerequisites",
            List.of(),
            "targets",
            targets,
            "rules",
            List.of(),
            "default",
            Map.of("variant", defaultVariant)));
    return State.read(state);
  }

  /** Empty unless the flag was loaded from a snapshot. */
  private Map<?, ?> loadedVariants(String flag) {
    State state = loaded.get(new StateKey(StateKey.FLAG, flag));
    if (state == null || state.flag() == null) {
      return Map.of();
    }
    return Fields.of(Json.read(state.json())).object("variants").map();
  }

  /** The loaded variant with this value, or else a name that no loaded variant has. */
  private static String variantName(Map<?, ?> loadedVariants, Object value, String proposed) {
    for (Map.Entry<?, ?> variant : loadedVariants.entrySet()) {
      if (value.equals(variant.getValue())) {
        return (String) variant.getKey();
      }
    }
    String name = proposed;
    while (loadedVariants.containsKey(name)) {
      name += "_";
    }
    return name;
  }

  private void publish() {
    Digest digest = states.values().stream().map(State::hash).reduce(Digest.ZERO, Digest::plus);
    Snapshot snapshot = Snapshot.load(version, List.copyOf(states.values()), digest);
    // Nothing reports usage here, and the counters of old states would stay in memory.
    recorder.counts().collect(new Pending());
    // A proof from the end of time does not age.
    current.publish(
        new Held(
            snapshot,
            "test",
            new Proof(Nanos.NEVER, isStale ? STALE_AGE : 0),
            BOUND,
            BOUND,
            Visibility.ALL));
    current.announce();
  }

  /** The value as a node would send it. */
  private static Object json(Object value) {
    if (value == null || value instanceof byte[]) {
      throw new IllegalArgumentException(
          "a flag's value must be a boolean, string, number, map or list");
    }
    return Json.read(Json.write(value));
  }

  private static String type(Object value) {
    if (value instanceof Boolean) {
      return "boolean";
    } else if (value instanceof String) {
      return "string";
    }
    return value instanceof Number ? "number" : "json";
  }

  /** Keeps events instead of uploading them. */
  private static final class Memory implements Backend {
    private final Current current;
    private final Recorder recorder;
    private final List<Object> events = new ArrayList<>();

    Memory(Current current, Recorder recorder) {
      this.current = current;
      this.recorder = recorder;
    }

    synchronized <T> List<T> events(Class<T> type) {
      flush(0);
      return events.stream().filter(type::isInstance).map(type::cast).toList();
    }

    @Override
    public synchronized long eventsSent() {
      return events.size();
    }

    @Override
    public String cacheWarning() {
      return null;
    }

    @Override
    public synchronized void flush(long timeout) {
      for (Recorder.Queued queued = recorder.poll(); queued != null; queued = recorder.poll()) {
        events.add(queued.event());
      }
    }

    @Override
    public void close() {
      flush(0);
      recorder.close();
      current.close();
    }
  }
}
