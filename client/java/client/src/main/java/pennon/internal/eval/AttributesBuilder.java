package pennon.internal.eval;

import java.lang.reflect.Array;
import java.lang.reflect.Method;
import java.lang.reflect.RecordComponent;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import pennon.internal.operators.Texts;

/** Collects the application's values as attributes. No value makes it throw. */
public final class AttributesBuilder {
  /** Hears what cannot be used. Values are left out, because they can be personal data. */
  public interface Reporter {
    void unusableKey(Object key);

    void unusableAttribute(String name);
  }

  private static final int LEVELS_MAX = 16;
  private static final int RECORDS_MAX = 256;
  private static final Object[] NONE = {};

  /** A map or a record whose fields are still to be read. */
  private record Nested(String name, Object record, int level) {}

  private final Reporter reporter;
  private final String key;

  /** Built attributes share it, so it is appended to or copied. */
  private Object[] entries = NONE;

  private int length;
  private Map<String, Object> records;

  public AttributesBuilder(Object givenKey, Reporter reporter) {
    this.reporter = reporter;
    String text =
        givenKey instanceof String plain ? Texts.wellFormed(plain) : HostValues.key(givenKey);
    if (text == null) {
      reporter.unusableKey(givenKey);
    }
    key = text == null ? "" : text;
  }

  public void set(String name, Object value) {
    if (name == null || name.equals(Attributes.SUBJECT_KEY)) {
      reporter.unusableAttribute(String.valueOf(name));
    } else if (value instanceof String text) {
      append(name, Texts.wellFormed(text));
    } else if (value instanceof Integer || value instanceof Boolean || value instanceof Long) {
      append(name, value);
    } else {
      setOther(name, HostValues.unwrap(value));
    }
  }

  public void setAll(Map<?, ?> attributes) {
    try {
      for (Map.Entry<?, ?> entry : attributes.entrySet()) {
        set(
            entry.getKey() instanceof String name ? name : HostValues.key(entry.getKey()),
            entry.getValue());
      }
    } catch (RuntimeException e) {
      reporter.unusableAttribute("*");
    }
  }

  private void setOther(String name, Object value) {
    if (isRecord(value)) {
      if (records == null) {
        records = new LinkedHashMap<>();
      }
      records.put(name, value);
    } else if (records != null) {
      records.remove(name);
    }
    Object converted = convert(name, value);
    if (converted == null) {
      remove(name);
    } else {
      append(name, converted);
    }
  }

  private void remove(String name) {
    for (int at = length - 2; at >= 0; at -= 2) {
      if (name.equals(entries[at])) {
        entries = entries.clone();
        length -= 2;
        System.arraycopy(entries, at + 2, entries, at, length - at);
      }
    }
  }

  private void append(String name, Object value) {
    if (length == entries.length) {
      entries = length == 0 ? new Object[16] : Arrays.copyOf(entries, length * 2);
    }
    entries[length++] = name;
    entries[length++] = value;
  }

  public Attributes build() {
    return new Attributes(key, entries, length, records == null ? null : flatten());
  }

  /** Reads level by level, so that the less nested of two equal names wins. */
  private Map<String, Object> flatten() {
    Map<String, Object> dotted = new HashMap<>();
    List<Nested> queue = new ArrayList<>();
    records.forEach((name, record) -> enqueue(queue, new Nested(name, record, 1)));
    for (int n = 0; n < queue.size(); n++) {
      Nested parent = queue.get(n);
      try {
        fields(parent.record)
            .forEach((field, value) -> addField(parent, field, value, dotted, queue));
      } catch (RuntimeException | ReflectiveOperationException e) {
        reporter.unusableAttribute(parent.name);
      }
    }
    return dotted;
  }

  private void addField(
      Nested parent, Object field, Object given, Map<String, Object> dotted, List<Nested> queue) {
    String fieldName = HostValues.key(field);
    if (fieldName == null) {
      reporter.unusableAttribute(parent.name);
      return;
    }
    String name = parent.name + "." + fieldName;
    Object value = HostValues.unwrap(given);
    if (isRecord(value)) {
      enqueue(queue, new Nested(name, value, parent.level + 1));
    }
    dotted.computeIfAbsent(name, unused -> convert(name, value));
  }

  private void enqueue(List<Nested> queue, Nested nested) {
    if (nested.level > LEVELS_MAX || queue.size() == RECORDS_MAX) {
      reporter.unusableAttribute(nested.name);
    } else {
      queue.add(nested);
    }
  }

  private static boolean isRecord(Object value) {
    return value instanceof Record || value instanceof Map<?, ?>;
  }

  private static Map<?, ?> fields(Object record) throws ReflectiveOperationException {
    if (record instanceof Map<?, ?> map) {
      return map;
    }
    Map<String, Object> fields = new LinkedHashMap<>();
    for (RecordComponent component : record.getClass().getRecordComponents()) {
      Method accessor = component.getAccessor();
      accessor.trySetAccessible();
      fields.put(component.getName(), accessor.invoke(record));
    }
    return fields;
  }

  /** Null if the value is missing or unusable, or has only fields. */
  private Object convert(String name, Object value) {
    if (value == null
        || value instanceof Map<?, ?>
        || (value instanceof Record && !HostValues.hasOwnText(value))) {
      return null;
    }
    boolean isList =
        value instanceof Collection<?>
            || (value.getClass().isArray() && !(value instanceof byte[]));
    Object converted = isList ? list(name, value) : HostValues.scalar(value);
    if (converted == null) {
      reporter.unusableAttribute(name);
    }
    return converted;
  }

  private Object[] list(String name, Object collection) {
    Object array;
    try {
      array = collection instanceof Collection<?> items ? items.toArray() : collection;
    } catch (RuntimeException e) {
      return null;
    }
    List<Object> usable = new ArrayList<>();
    for (int n = 0; n < Array.getLength(array); n++) {
      Object item = HostValues.unwrap(Array.get(array, n));
      Object value = HostValues.scalar(item);
      if (value != null) {
        usable.add(value instanceof Number number ? (Object) number.doubleValue() : value);
      } else if (item != null) {
        reporter.unusableAttribute(name);
      }
    }
    return usable.toArray();
  }
}
