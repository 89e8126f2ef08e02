package pennon.internal;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import pennon.Kit;

class CurrentTest {
  @Test
  void aSlowCallbackDelaysNoOtherAndGetsTheNewestValue() throws InterruptedException {
    Current current = new Current(Executors.newCachedThreadPool(Threads.named("test")));
    AtomicInteger value = new AtomicInteger();
    Semaphore gate = new Semaphore(0);
    List<Integer> slow = new CopyOnWriteArrayList<>();
    AtomicInteger fast = new AtomicInteger();
    current.watch(
        value::get,
        (before, after) -> {
          gate.acquireUninterruptibly();
          slow.add(after);
        });
    current.watch(value::get, (before, after) -> fast.set(after));
    while (value.incrementAndGet() < 1_000) {
      current.announce();
    }
    current.announce();
    Kit.await(() -> fast.get() == 1_000);
    gate.release(1_000);
    Kit.await(() -> slow.contains(1_000));
    assertTrue(slow.size() <= 2, slow::toString);
  }
}
