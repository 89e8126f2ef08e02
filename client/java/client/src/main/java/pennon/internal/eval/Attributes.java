package pennon.internal.eval;

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.SortedMap;
import java.util.TreeMap;

/**
 * A subject key and its attributes. A value is a well-formed String, a Boolean, an Integer, a Long,
 * an unsigned 64-bit BigInteger, a finite Double, or an Object[] of strings, booleans and doubles.
 */
public final class Attributes {
  public static final String SUBJECT_KEY = "subject_key";

  private final String key;

  /** Names and values in turn. Of equal names, the last counts. */
  private final Object[] entries;

  private final int length;

  /** The fields of nested records by dotted name, or null. */
  private final Map<String, Object> nested;

  /** The value of {@code $host} unless it is an attribute, or null. */
  private final String host;

  Attributes(String key, Object[] entries, int length, Map<String, Object> nested) {
    this(key, entries, length, nested, null);
  }

  private Attributes(
      String key, Object[] entries, int length, Map<String, Object> nested, String host) {
    this.host = host;
    this.key = key;
    this.entries = entries;
    this.length = length;
    this.nested = nested;
  }

  /** The same subject in a process on this host. */
  public Attributes on(String host) {
    return new Attributes(key, entries, length, nested, host);
  }

  /** The same subject in a browser, whose {@code $host} nodes ignore. Only for evaluations. */
  public Attributes inBrowser() {
    Object[] masked = Arrays.copyOf(entries, length + 2);
    masked[length] = "$host";
    masked[length + 1] = null;
    return new Attributes(key, masked, length + 2, nested);
  }

  public String key() {
    return key;
  }

  /** Null if it is missing. */
  public Object get(String name) {
    int hash = name.hashCode();
    for (int at = length - 2; at >= 0; at -= 2) {
      String found = (String) entries[at];
      if (found.hashCode() == hash && found.equals(name)) {
        return entries[at + 1];
      }
    }
    if (name.equals("$host")) {
      return host;
    }
    return nested == null ? null : nested.get(name);
  }

  /** All attributes, with lists as {@link List}. */
  public SortedMap<String, Object> toMap() {
    SortedMap<String, Object> all = new TreeMap<>(nested == null ? Map.of() : nested);
    for (int at = 0; at < length; at += 2) {
      all.put((String) entries[at], entries[at + 1]);
    }
    all.replaceAll((name, value) -> value instanceof Object[] items ? List.of(items) : value);
    return all;
  }
}
