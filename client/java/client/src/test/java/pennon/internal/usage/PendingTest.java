package pennon.internal.usage;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static pennon.internal.usage.Pending.Scope.EVERYTHING;
import static pennon.internal.usage.Pending.Scope.GOODBYE;
import static pennon.internal.usage.Pending.Scope.UNREPORTED;

import java.util.List;
import org.junit.jupiter.api.Test;
import pennon.internal.usage.Pending.Delivery;
import pennon.internal.usage.Pending.Report;

class PendingTest {
  private static final Pending.Key ON =
      new Pending.Key("f", Result.VARIANT, "on", CallerDefault.NONE);

  private final Pending pending = new Pending();

  @Test
  void earlyReportsRepeatNoResult() {
    pending.add(ON, null, 1);
    pending.settle(pending.due(UNREPORTED).get(0), Delivery.COUNTED);
    pending.add(ON, null, 2);
    assertEquals(List.of(), pending.due(UNREPORTED));
    assertEquals(
        List.of(new Report(List.of(new Pending.Entry(ON, 2)), 0, false)), pending.due(EVERYTHING));
  }

  @Test
  void onlyTheLastPartOfAGoodbyeCloses() {
    for (int n = 0; n < 2_001; n++) {
      pending.add(new Pending.Key("f" + n, Result.VARIANT, "on", CallerDefault.NONE), null, 1);
    }
    List<Report> parts = pending.due(GOODBYE);
    assertEquals(List.of(false, true), parts.stream().map(Report::closing).toList());
    assertEquals(2_000, parts.get(0).entries().size());
  }
}
