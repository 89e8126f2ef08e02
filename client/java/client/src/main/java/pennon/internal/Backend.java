package pennon.internal;

import java.util.concurrent.TimeoutException;

/** What a client needs besides its snapshot: connections, or a test's memory. */
public interface Backend {
  long eventsSent();

  /** Null if all is well. */
  String cacheWarning();

  /** The timeout is in nanoseconds. */
  void flush(long timeout) throws InterruptedException, TimeoutException;

  void close();
}
