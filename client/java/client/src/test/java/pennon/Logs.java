package pennon;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

/** Captures the client's log until it is closed. */
final class Logs extends Handler implements AutoCloseable {
  private final Logger logger = Logger.getLogger("pennon");
  private final List<String> lines = new CopyOnWriteArrayList<>();

  Logs() {
    logger.setUseParentHandlers(false);
    logger.addHandler(this);
  }

  long count(String part) {
    return lines.stream().filter(line -> line.contains(part)).count();
  }

  @Override
  public void publish(LogRecord record) {
    lines.add(record.getMessage());
  }

  @Override
  public void flush() {}

  @Override
  public void close() {
    logger.removeHandler(this);
    logger.setUseParentHandlers(true);
  }
}
