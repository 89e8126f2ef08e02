package pennon.internal.json;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** Typed access to a JSON object. A wrong or missing field throws {@link InvalidDataException}. */
public record Fields(Map<?, ?> map) {
  public static Fields of(Object value) {
    if (value instanceof Map<?, ?> map) {
      return new Fields(map);
    }
    throw new InvalidDataException("expected a JSON object");
  }

  public boolean has(String name) {
    return map.get(name) != null;
  }

  /** Rejects any other field, because it could change what the known ones mean. */
  public Fields only(Set<String> known) {
    for (Object name : map.keySet()) {
      if (!known.contains(name)) {
        throw new InvalidDataException("unknown field \"" + name + "\"");
      }
    }
    return this;
  }

  public Object get(String name) {
    return map.get(name);
  }

  public String text(String name) {
    return typed(name, map.get(name), String.class);
  }

  public String textOrNull(String name) {
    return has(name) ? text(name) : null;
  }

  public boolean bool(String name) {
    return typed(name, map.get(name), Boolean.class);
  }

  /** A boolean that is omitted when false. */
  public boolean option(String name) {
    return map.containsKey(name) && bool(name);
  }

  /** An integer from 0 to {@code max}. */
  public long count(String name, long max) {
    long value = typed(name, map.get(name), Long.class);
    if (value < 0 || value > max) {
      throw new InvalidDataException("field \"" + name + "\" must be from 0 to " + max);
    }
    return value;
  }

  public long count(String name) {
    return count(name, Long.MAX_VALUE);
  }

  public Fields object(String name) {
    return new Fields(typed(name, map.get(name), Map.class));
  }

  public List<?> list(String name) {
    return typed(name, map.get(name), List.class);
  }

  public <T> List<T> list(String name, Class<T> type) {
    List<T> items = new ArrayList<>();
    for (Object item : list(name)) {
      items.add(typed(name, item, type));
    }
    return items;
  }

  public List<String> texts(String name) {
    return list(name, String.class);
  }

  public List<Fields> objects(String name) {
    List<Fields> items = new ArrayList<>();
    for (Object item : list(name)) {
      items.add(new Fields(typed(name, item, Map.class)));
    }
    return items;
  }

  private static <T> T typed(String name, Object value, Class<T> type) {
    if (!type.isInstance(value)) {
      throw new InvalidDataException("field \"" + name + "\" is missing or has the wrong type");
    }
    return type.cast(value);
  }
}
