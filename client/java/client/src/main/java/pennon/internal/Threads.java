package pennon.internal;

import java.util.concurrent.ThreadFactory;

/** Makes the client's threads. All are daemons, so none keeps the JVM running. */
public final class Threads {
  private Threads() {}

  public static ThreadFactory named(String name) {
    return task -> {
      Thread thread = new Thread(null, task, "pennon-" + name, 0, false);
      thread.setDaemon(true);
      return thread;
    };
  }
}
