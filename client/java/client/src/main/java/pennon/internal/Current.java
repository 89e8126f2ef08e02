package pennon.internal;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BiConsumer;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import pennon.Subscription;
import pennon.internal.session.Held;
import pennon.internal.session.Link;

/** What the connection's thread publishes, and who listens to it. Readers take no lock. */
public final class Current {
  private final Executor callbacks;
  private final List<Listener> listeners = new CopyOnWriteArrayList<>();
  private final Signal signal = new Signal();
  private volatile Held held;
  private volatile Link link;
  private volatile boolean isClosed;
  private volatile Throwable crash;

  public Current(Executor callbacks) {
    this.callbacks = callbacks;
  }

  /** Null before the first snapshot. */
  public Held held() {
    return held;
  }

  public Link link() {
    return link;
  }

  public boolean isClosed() {
    return isClosed;
  }

  public void publish(Held next) {
    held = next;
  }

  public void publish(Link next) {
    link = next;
  }

  /** The last unexpected failure of the connection's thread, or null. */
  public Throwable crash() {
    return crash;
  }

  public void crashed(Throwable cause) {
    crash = cause;
    signal.changed();
  }

  /** Listeners still hear of it, and then their threads end. */
  public void close() {
    isClosed = true;
    announce();
    if (callbacks instanceof ExecutorService pool) {
      pool.shutdown();
    }
  }

  /** Wakes waiting threads and listeners, which then read the newest state. */
  public void announce() {
    signal.changed();
    for (Listener listener : listeners) {
      listener.schedule();
    }
  }

  /** Also returns when the client is closed. */
  public boolean await(BooleanSupplier condition, long timeout) throws InterruptedException {
    signal.await(() -> isClosed || condition.getAsBoolean(), timeout);
    return condition.getAsBoolean();
  }

  /** Calls back with the previous and the current value whenever they differ. */
  public <T> Subscription watch(Supplier<T> value, BiConsumer<T, T> callback) {
    AtomicReference<T> told = new AtomicReference<>(value.get());
    Listener listener =
        new Listener(
            () -> {
              T next = value.get();
              T previous = told.getAndSet(next);
              if (!next.equals(previous)) {
                callback.accept(previous, next);
              }
            });
    listeners.add(listener);
    listener.schedule();
    return () -> {
      listener.isActive = false;
      listeners.remove(listener);
    };
  }

  /** Has no queue and its own task, so a slow callback skips states and delays nothing else. */
  private final class Listener implements Runnable {
    private final Runnable check;
    private final AtomicLong requests = new AtomicLong();
    private volatile boolean isActive = true;

    Listener(Runnable check) {
      this.check = check;
    }

    void schedule() {
      if (requests.getAndIncrement() == 0) {
        callbacks.execute(this);
      }
    }

    @Override
    public void run() {
      for (long seen = requests.get(); seen > 0 && isActive; seen = requests.addAndGet(-seen)) {
        try {
          check.run();
        } catch (Throwable e) {
          Log.error("a callback threw an exception", e);
        }
      }
    }
  }
}
