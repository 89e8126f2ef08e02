package pennon;

import java.util.ArrayList;
import java.util.List;
import pennon.internal.eval.Snapshot;
import pennon.internal.events.Recorder;
import pennon.internal.session.Clock;
import pennon.internal.session.Held;
import pennon.internal.session.Nanos;
import pennon.internal.session.Proof;
import pennon.internal.session.Visibility;

/** Evaluates one fresh snapshot at a given time, and keeps the exposures. */
final class FixedFlags extends Flags {
  private static final Clock STOPPED = new Clock(() -> 0, () -> 0);

  private final Held held;

  FixedFlags(Snapshot snapshot) {
    this(snapshot, STOPPED);
  }

  FixedFlags(Snapshot snapshot, long unixMillis) {
    this(snapshot, new Clock(() -> 0, () -> unixMillis));
  }

  FixedFlags(Snapshot snapshot, Clock clock) {
    super(clock, StalePolicy.SERVE_LAST_GOOD, new Recorder(ExposureMode.AUTOMATIC, 10_000));
    held =
        new Held(
            snapshot,
            "test",
            new Proof(0, 0),
            10 * Nanos.SECOND,
            10 * Nanos.SECOND,
            Visibility.ALL);
  }

  @Override
  Held held() {
    return held;
  }

  List<Exposure> takeExposures() {
    List<Exposure> exposures = new ArrayList<>();
    for (Recorder.Queued event = recorder.poll(); event != null; event = recorder.poll()) {
      exposures.add((Exposure) event.event());
    }
    return exposures;
  }
}
