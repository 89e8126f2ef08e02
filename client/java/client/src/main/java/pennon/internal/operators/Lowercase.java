package pennon.internal.operators;

import java.util.Arrays;

/**
 * {@code ignore_case}. It uses the evaluator's table, because the JDK has another Unicode version.
 */
public final class Lowercase {
  private static final int RUN_LENGTH = 4;
  private static final int[] RUNS = LowercaseTable.RUNS.codePoints().toArray();

  /** The first code point of each run, for a binary search. */
  private static final int[] FIRSTS = new int[RUNS.length / RUN_LENGTH];

  static {
    Arrays.setAll(FIRSTS, run -> RUNS[run * RUN_LENGTH]);
  }

  private Lowercase() {}

  public static String of(String text) {
    StringBuilder out = new StringBuilder(text.length());
    for (int i = 0; i < text.length(); ) {
      int c = text.codePointAt(i);
      i += Character.charCount(c);
      if (c < 0x80) {
        out.append((char) (c >= 'A' && c <= 'Z' ? c + 32 : c));
        continue;
      }
      String expansion = LowercaseTable.expansion(c);
      if (expansion == null) {
        out.appendCodePoint(map(c));
      } else {
        out.append(expansion);
      }
    }
    return out.toString();
  }

  /** The first run is ASCII, so every other code point has a run that starts at or before it. */
  private static int map(int c) {
    int found = Arrays.binarySearch(FIRSTS, c);
    int at = RUN_LENGTH * (found >= 0 ? found : -found - 2);
    int first = RUNS[at];
    int last = RUNS[at + 1];
    int step = RUNS[at + 2];
    int lowercaseOfFirst = RUNS[at + 3];
    boolean isInRun = c <= last && (c - first) % step == 0;
    return isInRun ? lowercaseOfFirst + (c - first) : c;
  }
}
