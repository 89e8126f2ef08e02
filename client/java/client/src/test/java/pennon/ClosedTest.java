package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import pennon.internal.eval.Digest;
import pennon.internal.json.Fields;
import pennon.internal.session.Held;
import pennon.internal.session.Nanos;
import pennon.internal.session.Proof;
import pennon.internal.session.Visibility;

/** A closed client warns once, at its first stale read. */
class ClosedTest {
  private static final Subject ADA = Subject.of("ada");
  private static final long BOUND = 3_600 * Nanos.SECOND;

  private final Fields kit = Kit.read(Kit.CONFORMANCE.resolve("stopped.json"));
  private final List<?> states =
      Kit.read(Kit.CONFORMANCE.resolve("usage.json")).object("snapshot").list("states");

  @TestFactory
  Stream<DynamicTest> conformanceKit() {
    return kit.objects("cases").stream()
        .map(one -> DynamicTest.dynamicTest(one.text("why"), () -> check(one)));
  }

  private void check(Fields example) {
    String why = example.text("why");
    boolean returnsDefault = example.text("stale_policy").equals("return-default");
    Client client =
        new TestClient(returnsDefault ? StalePolicy.RETURN_DEFAULT : StalePolicy.SERVE_LAST_GOOD);
    client.current.publish(held(example.text("snapshot")));
    Flags flags = example.bool("pinned") ? client.pin() : client;
    if (example.bool("closed")) {
      client.close();
    }
    long warnings = example.count("warnings");
    List<String> logged = example.texts("logged");
    try (Logs logs = new Logs()) {
      for (int n = 0; n < 3; n++) {
        CountsTest.read(flags, example, ADA);
        assertEquals(warnings, logs.count(kit.text("says")), why);
        assertEquals(warnings, logs.count(kit.text("cause")), why);
        assertEquals(warnings + logged.size(), logs.count(""), why);
        logged.forEach(flag -> assertEquals(1, logs.count('"' + flag + '"'), why));
      }
    }
  }

  private Held held(String snapshot) {
    if (snapshot.equals("none")) {
      return null;
    }
    Proof proof = new Proof(0, snapshot.equals("fresh") ? 0 : 2 * BOUND);
    return new Held(Kit.snapshot(states), "test", proof, BOUND, BOUND, Visibility.ALL);
  }

  @Test
  void aClientThatOutlivesItsTryBlockWarnsOnce() throws Exception {
    try (FakeNode node = new FakeNode()) {
      Client client = node.client().stalenessMax(Duration.ofSeconds(1)).start();
      try (client) {
        node.stream("full", 1);
        node.send("snapshot", "'version':1,'states':[],'digest':'" + Digest.ZERO + "'");
        client.waitFor(1, Duration.ofMinutes(1));
      }
      Kit.await(() -> !client.status().fresh());
      try (Logs logs = new Logs()) {
        client.allFlags(ADA);
        client.allFlags(ADA);
        assertEquals(List.of(1L, 1L), List.of(logs.count(""), logs.count("was closed")));
      }
    }
  }
}
