package pennon.internal.operators;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;

/** {@code matches}. It runs the node's automata; java.util.regex reads patterns differently. */
final class Patterns extends Operator {
  private final List<Automaton> automata = new ArrayList<>();

  Patterns(Fields clause) {
    if (!clause.has("automata")) {
      throw new InvalidDataException(
          "a matches clause has no pattern tables; request them with Pennon-Encodings: tables");
    }
    for (Fields automaton : clause.objects("automata")) {
      automata.add(new Automaton(automaton));
    }
    if (automata.isEmpty() && !clause.texts("values").isEmpty()) {
      throw new InvalidDataException("a matches clause has no pattern tables");
    }
  }

  @Override
  public Match compare(String text) {
    for (Automaton automaton : automata) {
      if (automaton.accepts(text)) {
        return Match.YES;
      }
    }
    return Match.NO;
  }

  private static final class Automaton {
    private static final Set<String> FIELDS =
        Set.of("starts", "letters", "width", "start", "table");
    private static final int MATCHED = 0;
    private static final int DEAD = 1;
    private static final int ROWS_MAX = 65_536;

    private final int[] starts;
    private final int[] letters;
    private final int width;
    private final int start;
    private final char[] table;

    Automaton(Fields fields) {
      fields.only(FIELDS);
      width = (int) fields.count("width", Integer.MAX_VALUE);
      int cells = fields.list("table").size();
      check(width > 1 && cells % width == 0 && cells / width > DEAD && cells / width <= ROWS_MAX);
      start = (int) fields.count("start", cells / width - 1);
      starts = below(Character.MAX_CODE_POINT + 2, fields, "starts");
      letters = below(width - 1, fields, "letters");
      check(starts.length > 0 && starts[0] == 0 && starts.length == letters.length);
      for (int n = 1; n < starts.length; n++) {
        check(starts[n - 1] < starts[n]);
      }
      int[] entries = below(cells / width, fields, "table");
      table = new char[cells];
      for (int n = 0; n < cells; n++) {
        table[n] = (char) entries[n];
      }
    }

    boolean accepts(String text) {
      int state = start;
      for (int i = 0; i < text.length() && state > DEAD; ) {
        int c = text.codePointAt(i);
        i += Character.charCount(c);
        int found = Arrays.binarySearch(starts, c);
        state = table[state * width + letters[found >= 0 ? found : -found - 2]];
      }
      // The last column is the end of the text.
      return table[state * width + width - 1] == MATCHED;
    }

    private static int[] below(int limit, Fields fields, String name) {
      List<Long> items = fields.list(name, Long.class);
      int[] values = new int[items.size()];
      for (int n = 0; n < values.length; n++) {
        check(items.get(n) >= 0 && items.get(n) < limit);
        values[n] = items.get(n).intValue();
      }
      return values;
    }

    private static void check(boolean isValid) {
      if (!isValid) {
        throw new InvalidDataException("invalid pattern table");
      }
    }
  }
}
