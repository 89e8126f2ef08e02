package pennon.internal;

import java.util.concurrent.ExecutorService;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** Makes the client's threads. All are daemons, so none keeps the JVM running. */
public final class Threads {
  private Threads() {}

  /** A cached pool. After its shutdown, a late task runs on the caller's thread. */
  public static ExecutorService pool(String name) {
    return new ThreadPoolExecutor(
        0,
        Integer.MAX_VALUE,
        1,
        TimeUnit.MINUTES,
        new SynchronousQueue<>(),
        named(name),
        (task, pool) -> task.run());
  }

  public static ThreadFactory named(String name) {
    return task -> {
      Thread thread = new Thread(null, task, "pennon-" + name, 0, false);
      thread.setDaemon(true);
      return thread;
    };
  }
}
