package pennon.internal.eval;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;

/**
 * Indexes the lists of subject keys of one state: included and excluded, or a flag's targets. It
 * never changes once it is built. An edit makes another table, which shares the loaded keys.
 */
final class KeyTable {
  /** A table is rebuilt when more than one key in this many differs from the loaded ones. */
  static final int KEYS_PER_CHANGE = 64;

  /** Has a bit for each of the lists that have a key, and the position of the last one. */
  private record Membership(int lists, int last) {
    static final Membership NONE = new Membership(0, -1);

    boolean has(int list) {
      return (lists & 1 << list) != 0;
    }
  }

  private record ListEdit(List<String> added, List<String> removed, long count) {}

  /** Collects the lists of a state. With a base, they may be edits. */
  static final class Builder {
    private final KeyTable base;
    private final List<List<String>> lists = new ArrayList<>();
    private final List<ListEdit> edits = new ArrayList<>();

    Builder(KeyTable base) {
      this.base = base;
    }

    void add(Fields owner, String name) {
      if (base == null) {
        lists.add(owner.texts(name));
      } else {
        edits.add(base.readEdit(edits.size(), owner, name));
      }
    }

    KeyTable build() {
      return base == null ? new KeyTable(lists) : new KeyTable(base, edits);
    }
  }

  final Map<String, Membership> loaded;

  /** Overrides {@link #loaded}. */
  final Map<String, Membership> changed;

  /** False for a small table, and if a list repeats a key or has no bit in a membership. */
  final boolean isEditable;

  private final List<List<String>> loadedLists;
  private final int[] counts;

  /** Has a bit set for each changed key, so that most lookups skip that map. */
  private final long[] filter;

  private KeyTable(List<List<String>> lists) {
    loadedLists = lists;
    counts = lists.stream().mapToInt(List::size).toArray();
    loaded = new HashMap<>(Arrays.stream(counts).sum() * 4 / 3 + 1);
    changed = Map.of();
    filter = new long[0];
    boolean repeatsKey = false;
    for (int list = 0; list < counts.length; list++) {
      Membership only = new Membership(1 << list, list);
      for (String key : lists.get(list)) {
        Membership before = loaded.put(key, only);
        if (before != null) {
          repeatsKey |= before.has(list);
          loaded.put(key, new Membership(before.lists | only.lists, list));
        }
      }
    }
    isEditable = !repeatsKey && loaded.size() >= KEYS_PER_CHANGE && counts.length <= Integer.SIZE;
  }

  private KeyTable(KeyTable base, List<ListEdit> edits) {
    require(edits.size() == base.counts.length);
    loadedLists = base.loadedLists;
    counts = base.counts.clone();
    loaded = base.loaded;
    changed = new HashMap<>(base.changed);
    isEditable = true;
    for (int list = 0; list < counts.length; list++) {
      ListEdit edit = edits.get(list);
      counts[list] += edit.added.size() - edit.removed.size();
      require(counts[list] == edit.count);
      set(list, edit.removed, false);
      set(list, edit.added, true);
    }
    filter = new long[changed.size()]; // At most one bit in 64 is set.
    for (String key : changed.keySet()) {
      filter[filterWord(key)] |= 1L << key.hashCode();
    }
  }

  /** The position of the last list that has the key, or -1. */
  int find(String key) {
    return (mayHaveChanged(key) ? current(key) : asLoaded(key)).last;
  }

  /** Edits cannot empty a table, because it is rebuilt long before. */
  boolean isEmpty() {
    return loaded.isEmpty();
  }

  /** The current keys of a list. */
  List<String> keys(int list) {
    List<String> keys = new ArrayList<>(loadedLists.get(list));
    keys.removeIf(key -> mayHaveChanged(key) && !current(key).has(list));
    changed.forEach(
        (key, membership) -> {
          if (membership.has(list) && !asLoaded(key).has(list)) {
            keys.add(key);
          }
        });
    return keys;
  }

  private Membership asLoaded(String key) {
    return loaded.getOrDefault(key, Membership.NONE);
  }

  private Membership current(String key) {
    Membership membership = changed.get(key);
    return membership != null ? membership : asLoaded(key);
  }

  private boolean mayHaveChanged(String key) {
    return filter.length > 0 && (filter[filterWord(key)] & 1L << key.hashCode()) != 0;
  }

  /** Spreads the hashes of similar keys, and scales the result to the filter's length. */
  private int filterWord(String key) {
    return (int) (Integer.toUnsignedLong(key.hashCode() * 0x9e3779b9) * filter.length >>> 32);
  }

  /** A list that is given whole replaces all of the current keys. */
  private ListEdit readEdit(int list, Fields owner, String name) {
    require(list < counts.length);
    if (owner.get(name) instanceof List<?> whole) {
      return new ListEdit(owner.texts(name), keys(list), whole.size());
    }
    Fields edit = owner.object(name);
    List<String> added = edit.texts("add");
    for (String key : added) {
      require(!current(key).has(list));
    }
    return new ListEdit(added, edit.texts("remove"), edit.count("count"));
  }

  private void set(int list, List<String> keys, boolean isMember) {
    for (String key : keys) {
      Membership before = current(key);
      require(before.has(list) != isMember);
      int lists = before.lists ^ 1 << list;
      if (lists == asLoaded(key).lists) {
        changed.remove(key);
      } else {
        changed.put(key, new Membership(lists, 31 - Integer.numberOfLeadingZeros(lists)));
      }
      require(changed.size() <= loaded.size() / KEYS_PER_CHANGE);
    }
  }

  private static void require(boolean condition) {
    if (!condition) {
      throw new InvalidDataException("the table of keys must be rebuilt");
    }
  }
}
