package pennon.internal;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import pennon.internal.eval.AttributesBuilder;
import pennon.internal.operators.Texts;

/**
 * Logs one warning per process for unusable subject keys, one for ids, and one per attribute name.
 */
public final class UnusableValues implements AttributesBuilder.Reporter {
  public static final UnusableValues LOG = new UnusableValues(Log::warn);

  private static final int NAMES_MAX = 256;
  private static final int NAME_BYTES_MAX = 256;

  private final Consumer<String> log;
  private final AtomicBoolean hasWarnedOfKey = new AtomicBoolean();
  private final AtomicBoolean hasWarnedOfId = new AtomicBoolean();
  private final AtomicBoolean isFull = new AtomicBoolean();
  private final Set<String> names = ConcurrentHashMap.newKeySet();

  public UnusableValues(Consumer<String> log) {
    this.log = log;
  }

  @Override
  public void unusableKey(Object key) {
    if (!hasWarnedOfKey.get() && !hasWarnedOfKey.getAndSet(true)) {
      log.accept(
          "a subject key ("
              + (key == null ? "null" : key.getClass().getName())
              + ") cannot be used, so it is in no rollout; pass text, a whole number or an object with its own toString");
    }
  }

  public void unusableOutcomeId(Object id) {
    if (!hasWarnedOfId.get() && !hasWarnedOfId.getAndSet(true)) {
      log.accept(
          "the id of an outcome ("
              + id.getClass().getName()
              + ") cannot be used, so a repeat counts again; pass text, a number or an object with its own toString");
    }
  }

  @Override
  public void unusableAttribute(String given) {
    String name = Texts.truncate(given, NAME_BYTES_MAX);
    // Repeats only read, so they take no lock.
    if (isFull.get() || names.contains(name) || !names.add(name)) {
      return;
    }
    log.accept(
        "the attribute \"" + name + "\", or part of it, cannot be used and is treated as missing");
    if (names.size() >= NAMES_MAX && !isFull.getAndSet(true)) {
      log.accept("further unusable attributes are not logged");
    }
  }
}
