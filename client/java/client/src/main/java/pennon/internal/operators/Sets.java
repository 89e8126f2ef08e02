package pennon.internal.operators;

import java.util.Set;

/** Chooses the representation of a set that is never modified again. */
public final class Sets {
  private static final int SMALL_MAX = 2;

  private Sets() {}

  /** Large sets stay HashSets, because the probing of Set.copyOf is slow for similar keys. */
  public static <T> Set<T> compact(Set<T> set) {
    return set.size() <= SMALL_MAX ? Set.copyOf(set) : set;
  }
}
