package pennon;

import java.util.ArrayDeque;
import java.util.List;
import java.util.Queue;
import pennon.internal.eval.Attributes;

/** The latest reads of a {@link TestClient}. */
final class ReadLog {
  private static final int READS_MAX = 10_000;

  private final Queue<FlagRead> reads = new ArrayDeque<>();

  synchronized void add(String flag, Attributes subject) {
    if (reads.size() == READS_MAX) {
      reads.remove();
    }
    reads.add(new FlagRead(flag, subject.key(), subject.toMap()));
  }

  synchronized List<FlagRead> toList() {
    return List.copyOf(reads);
  }
}
