package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;
import pennon.internal.session.Clock;
import pennon.internal.session.Nanos;

class FreshnessTest {
  private final AtomicLong monotonic = new AtomicLong(-5);
  private final AtomicLong wall = new AtomicLong(1_800_000_000_000L);
  private final Clock clock = new Clock(monotonic::get, wall::get);

  private Flags flags() {
    Map<String, Object> flag = Kit.flag("careful", 1, "");
    flag.put("on_stale", "default");
    return new FixedFlags(Kit.snapshot(List.of(flag)), clock);
  }

  @Test
  void suspendCountsAsAge() {
    Flags flags = flags();
    wall.addAndGet(10_000);
    assertTrue(flags.isEnabled("careful", "u"));
    wall.addAndGet(6);
    assertFalse(flags.isEnabled("careful", "u"));
    assertEquals(
        Optional.of(Duration.ofMillis(10_006)), flags.details("careful", Subject.of("u")).age());
  }

  @Test
  void settingTheClockBackMakesNothingYounger() {
    monotonic.addAndGet(11 * Nanos.SECOND);
    wall.addAndGet(-3_600_000);
    assertFalse(flags().isEnabled("careful", "u"));
    wall.addAndGet(1_000);
    assertEquals(12 * Nanos.SECOND, clock.now());
  }

  @Test
  void smallJumpsAddUp() {
    for (int n = 0; n < 1_000; n++) {
      wall.addAndGet(3);
      clock.now();
    }
    assertEquals(3 * Nanos.SECOND, clock.now());
  }
}
