package pennon.internal;

import pennon.internal.operators.Texts;

/** The logger {@code pennon}. */
public final class Log {
  private static final int LINE_BYTES_MAX = 1_000;

  private Log() {}

  public static void info(String message) {
    System.getLogger("pennon").log(System.Logger.Level.INFO, oneLine(message));
  }

  public static void warn(String message) {
    System.getLogger("pennon").log(System.Logger.Level.WARNING, oneLine(message));
  }

  public static void error(String message, Throwable cause) {
    System.getLogger("pennon").log(System.Logger.Level.ERROR, message, cause);
  }

  /** Makes text from a user or a server safe for a log line. */
  public static String oneLine(String text) {
    StringBuilder line = new StringBuilder();
    Texts.truncate(text, LINE_BYTES_MAX)
        .chars()
        .forEach(c -> line.append(Character.isISOControl(c) ? ' ' : (char) c));
    return line.toString();
  }
}
