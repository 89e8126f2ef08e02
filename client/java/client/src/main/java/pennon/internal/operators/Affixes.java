package pennon.internal.operators;

import java.util.ArrayList;
import java.util.List;

/** {@code starts_with}, {@code ends_with} and {@code contains}, for lists of any length. */
final class Affixes extends Operator {
  enum Position {
    START,
    END,
    ANYWHERE
  }

  /** Up to here, trying each value is faster than a search. */
  private static final int FEW_MAX = 8;

  private final Position position;

  /** Sorted, and none is a prefix of another. For {@code END}, both hold read backwards. */
  private final String[] values;

  Affixes(Position position, List<String> given) {
    this.position = position;
    List<String> sorted = new ArrayList<>(given);
    sorted.sort(this::compare);
    List<String> kept = new ArrayList<>();
    for (String value : sorted) {
      if (kept.isEmpty() || compareAt(kept.get(kept.size() - 1), value, 0) != 0) {
        kept.add(value);
      }
    }
    values = kept.toArray(new String[0]);
  }

  @Override
  public Match compare(String text) {
    return Match.of(matches(text));
  }

  boolean matches(String text) {
    if (values.length > FEW_MAX) {
      return search(text);
    }
    for (String value : values) {
      if (position == Position.END
          ? text.endsWith(value)
          : position == Position.START ? text.startsWith(value) : text.contains(value)) {
        return true;
      }
    }
    return false;
  }

  private boolean search(String text) {
    int last = position == Position.ANYWHERE ? text.length() : 0;
    for (int offset = 0; offset <= last; offset++) {
      int low = 0;
      int high = values.length - 1;
      while (low <= high) {
        int middle = (low + high) >>> 1;
        int order = compareAt(values[middle], text, offset);
        if (order == 0) {
          return true;
        } else if (order < 0) {
          low = middle + 1;
        } else {
          high = middle - 1;
        }
      }
    }
    return false;
  }

  private int compare(String a, String b) {
    int order = compareAt(a, b, 0);
    return order != 0 ? order : a.length() - b.length();
  }

  /** Zero if the text continues with the value at the offset; otherwise their order. */
  private int compareAt(String value, String text, int offset) {
    for (int i = 0; i < value.length(); i++) {
      if (offset + i == text.length()) {
        return 1;
      }
      int order = charAt(value, i) - charAt(text, offset + i);
      if (order != 0) {
        return order;
      }
    }
    return 0;
  }

  private char charAt(String text, int index) {
    return text.charAt(position == Position.END ? text.length() - 1 - index : index);
  }
}
