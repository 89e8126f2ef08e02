package pennon.internal.eval;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BinaryOperator;
import java.util.function.IntFunction;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.json.Json;

/** An upsert whose long lists are given as added and removed keys. */
record Edit(StateKey key, Fields fields) implements Upsert {
  /** Where an edited list can be. A star is any index. */
  private static final List<List<String>> KEY_PATHS =
      List.of(List.of("included"), List.of("excluded"), List.of("targets", "*", "subjects"));

  private static final List<String> VALUES_PATH = List.of("rules", "*", "when", "*", "values");

  @Override
  public State applyTo(State previous) {
    if (previous == null || !previous.hash().equals(Digest.parse(fields.text("base")))) {
      throw mismatch("the client has another base");
    }
    Map<?, ?> withoutBase = new LinkedHashMap<>(fields.map());
    withoutBase.remove("base");
    State shared = sharingKeys(withoutBase, previous.source());
    if (shared != null) {
      return shared;
    }
    Object base = Json.read(previous.json());
    Object state = withoutBase;
    for (List<String> path : KEY_PATHS) {
      state = replace(state, base, path, this::resolve);
    }
    return State.read(replace(state, base, VALUES_PATH, this::resolve));
  }

  /**
   * Applies the edit without rebuilding the table of keys. Returns null if anything is unusual, so
   * that only the full read decides what is invalid.
   */
  private State sharingKeys(Object upsert, Source base) {
    if (base.keys == null) {
      return null;
    }
    try {
      Object withValues = replace(upsert, base.outline, VALUES_PATH, this::resolve);
      State state = State.read(withValues, null, base.keys);
      return state.problem() == null ? state : null;
    } catch (InvalidDataException e) {
      return null;
    }
  }

  /** Copies a readable state with other lists of keys, given by their position. */
  static Object withKeyLists(Object state, IntFunction<List<String>> lists) {
    AtomicInteger position = new AtomicInteger();
    for (List<String> path : KEY_PATHS) {
      state = replace(state, null, path, (list, base) -> lists.apply(position.getAndIncrement()));
    }
    return state;
  }

  private Object resolve(Object list, Object base) {
    return list instanceof Map<?, ?> ? edited(Fields.of(list), base) : list;
  }

  /** Copies the value and converts what it has at the path, given what the base has there. */
  private static Object replace(
      Object value, Object base, List<String> path, BinaryOperator<Object> convert) {
    if (path.isEmpty()) {
      return convert.apply(value, base);
    }
    String step = path.get(0);
    List<String> rest = path.subList(1, path.size());
    if (step.equals("*") && value instanceof List<?> items) {
      List<Object> copy = new ArrayList<>();
      for (int n = 0; n < items.size(); n++) {
        Object before = base instanceof List<?> list && n < list.size() ? list.get(n) : null;
        copy.add(replace(items.get(n), before, rest, convert));
      }
      return copy;
    }
    if (value instanceof Map<?, ?> object && object.containsKey(step)) {
      Map<Object, Object> copy = new LinkedHashMap<>(object);
      Object before = base instanceof Map<?, ?> map ? map.get(step) : null;
      copy.put(step, replace(object.get(step), before, rest, convert));
      return copy;
    }
    return value;
  }

  private List<Object> edited(Fields edit, Object base) {
    if (!(base instanceof List<?> before) || !before.stream().allMatch(String.class::isInstance)) {
      throw mismatch("the base has no list of strings there");
    }
    Set<Object> keys = new LinkedHashSet<>(before);
    for (String added : edit.texts("add")) {
      if (keys.contains(added)) {
        throw mismatch("an added key is already there");
      }
    }
    for (String removed : edit.texts("remove")) {
      if (!keys.remove(removed)) {
        throw mismatch("a removed key is not there");
      }
    }
    keys.addAll(edit.texts("add"));
    if (keys.size() != edit.count("count")) {
      throw mismatch("the number of keys differs");
    }
    return new ArrayList<>(keys);
  }

  private InvalidDataException mismatch(String why) {
    return new InvalidDataException("cannot edit " + key + ": " + why);
  }
}
