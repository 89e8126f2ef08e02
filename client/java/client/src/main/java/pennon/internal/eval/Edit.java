package pennon.internal.eval;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.json.Json;

/** An upsert whose long lists are given as added and removed keys. */
record Edit(StateKey key, Fields fields) implements Upsert {
  /** Where an edited list can be. A star is any index. */
  private static final List<List<String>> PATHS =
      List.of(
          List.of("included"),
          List.of("excluded"),
          List.of("targets", "*", "subjects"),
          List.of("rules", "*", "when", "*", "values"));

  @Override
  public State applyTo(State previous) {
    if (previous == null || !previous.hash().equals(Digest.parse(fields.text("base")))) {
      throw mismatch("the client has another base");
    }
    Object base = Json.read(previous.json());
    Map<?, ?> withoutBase = new LinkedHashMap<>(fields.map());
    withoutBase.remove("base");
    Object state = withoutBase;
    for (List<String> path : PATHS) {
      state = resolve(state, base, path);
    }
    return State.read(state);
  }

  /** Copies the value with the edits at this path applied to the base's lists. */
  private Object resolve(Object value, Object base, List<String> path) {
    if (path.isEmpty()) {
      return value instanceof Map<?, ?> ? edited(Fields.of(value), base) : value;
    }
    String step = path.get(0);
    List<String> rest = path.subList(1, path.size());
    if (step.equals("*") && value instanceof List<?> items) {
      List<Object> copy = new ArrayList<>();
      for (int n = 0; n < items.size(); n++) {
        Object before = base instanceof List<?> list && n < list.size() ? list.get(n) : null;
        copy.add(resolve(items.get(n), before, rest));
      }
      return copy;
    }
    if (value instanceof Map<?, ?> object && object.containsKey(step)) {
      Map<Object, Object> copy = new LinkedHashMap<>(object);
      copy.put(
          step,
          resolve(object.get(step), base instanceof Map<?, ?> map ? map.get(step) : null, rest));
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
