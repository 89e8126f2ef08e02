package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.ref.Reference;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.TimeUnit;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import pennon.internal.eval.Digest;

/** The threads of a connected client. */
class LifecycleTest {
  @Test
  void closeLeavesNoThreadAndNoStream(@TempDir Path directory) throws Exception {
    Set<Thread> before = Thread.getAllStackTraces().keySet();
    try (FakeNode node = new FakeNode()) {
      Client client = node.client().cacheFile(directory.resolve("cache")).start();
      CompletableFuture<Health> closed = new CompletableFuture<>();
      node.stream("full", 1);
      node.send("snapshot", "'version':1,'states':[],'digest':'" + Digest.ZERO + "'");
      client.waitUntilFresh(Duration.ofMinutes(1));
      client.onHealth(closed::complete);

      client.close();
      client.onChange(change -> {}).close();

      assertEquals(Health.CLOSED, closed.get(1, TimeUnit.MINUTES));
      assertEquals(-1, node.socket().getInputStream().read());
      List<Thread> started =
          Thread.getAllStackTraces().keySet().stream()
              .filter(thread -> !before.contains(thread))
              .filter(thread -> !(thread instanceof ForkJoinWorkerThread))
              .toList();
      for (Thread thread : started) {
        // Less than the minute after which a pool's idle threads end anyway.
        thread.join(30_000);
        assertEquals(Thread.State.TERMINATED, thread.getState(), thread.getName());
      }
      Reference.reachabilityFence(client);
    }
  }

  @Test
  void connectReportsAFailureOfItsOwnThread() throws Exception {
    ClientBuilder builder;
    try (FakeNode gone = new FakeNode()) {
      builder = gone.client();
    }
    Error failure = new NoSuchMethodError("an incompatible logging library");
    Logger logger = Logger.getLogger("pennon");
    logger.setFilter(
        line -> {
          if (line.getMessage().startsWith("reconnecting")) {
            throw failure;
          }
          return false;
        });
    try {
      IOException error = assertThrows(IOException.class, builder::connect);
      assertTrue(error.getMessage().contains(failure.toString()), error.getMessage());
      assertSame(failure, error.getCause());
    } finally {
      logger.setFilter(null);
    }
  }
}
