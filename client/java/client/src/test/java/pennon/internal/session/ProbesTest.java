package pennon.internal.session;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.Locale;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import pennon.Kit;
import pennon.internal.json.Fields;

/** Replays probes.json of the conformance kit. */
class ProbesTest {
  private static final Fields FILE = Kit.read(Kit.CONFORMANCE.resolve("probes.json"));

  @Test
  void responses() {
    for (Fields response : FILE.objects("responses")) {
      Probes.Result found =
          Probes.Result.of((int) response.count("status"), response.bool("has_version"));
      assertEquals(result(response), found, response.map().toString());
    }
  }

  @TestFactory
  Stream<DynamicTest> cases() {
    return FILE.objects("cases").stream()
        .map(one -> DynamicTest.dynamicTest(one.text("why"), () -> replay(one)));
  }

  private static void replay(Fields one) {
    Probes probes = new Probes((int) one.count("endpoints"), (int) one.count("first"), 0);
    for (Fields step : one.objects("steps")) {
      String where = step.map().toString();
      long now = Messages.millis(step, "at_ms");
      if (step.has("result")) {
        probes.onResult((int) step.count("endpoint"), result(step), now);
      }
      assertEquals(step.has("chosen"), probes.areDone(now), where);
      if (step.has("chosen")) {
        assertEquals(step.count("chosen"), probes.best(), where);
      } else {
        List<Long> expected = step.has("probes") ? step.list("probes", Long.class) : List.of();
        assertEquals(expected, probes.due(now).stream().map(Long::valueOf).toList(), where);
        assertEquals(Messages.millis(step, "wake_ms"), probes.wakeAt(), where);
      }
    }
  }

  private static Probes.Result result(Fields fields) {
    return Probes.Result.valueOf(fields.text("result").toUpperCase(Locale.ROOT));
  }
}
