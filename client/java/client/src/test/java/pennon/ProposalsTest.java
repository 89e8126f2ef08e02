package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import pennon.internal.eval.Digest;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;
import pennon.internal.review.Comparison;
import pennon.internal.review.Proposals;
import pennon.internal.session.Nanos;

class ProposalsTest {
  private static final Fields FILE = Kit.read(Kit.CONFORMANCE.resolve("proposals.json"));

  /** Turns "f" off, except on the host "canary". */
  private static final String CANARY =
      "'id':'p','lease_ms':30000,'flags':['f']," + onlyOn("canary");

  private static String onlyOn(String host) {
    String clause = Json.text(Map.of("attribute", "$host", "op", "in", "values", List.of(host)));
    return "'removals':[],'upserts':[" + Json.text(Kit.flag("f", 2, clause)) + "]";
  }

  @Test
  void sampling() {
    for (Fields one : FILE.objects("sampling")) {
      assertEquals(one.count("weight"), Comparison.weight(one.count("read")), one.toString());
    }
  }

  @TestFactory
  Stream<DynamicTest> cases() {
    return FILE.objects("cases").stream()
        .map(one -> DynamicTest.dynamicTest(one.text("why"), () -> check(one)));
  }

  private static void check(Fields one) {
    FixedFlags flags = new FixedFlags(Kit.snapshot(FILE.object("snapshot").list("states")));
    Proposals proposals = flags.recorder.proposals();
    long now = 0;
    for (Fields step : one.objects("steps")) {
      if (step.has("proposal")) {
        proposals.receive(Json.write(step.get("proposal")), flags.held().snapshot(), now);
      } else if (step.has("wait_ms")) {
        now += Nanos.ofMillis(step.count("wait_ms"));
        proposals.expire(now);
      } else {
        read(flags, step);
      }
    }
    assertEquals(sorted(one.list("counts")), sorted(proposals.takeCounts()));
    assertEquals(List.of(), flags.takeExposures());
  }

  private static void read(Flags flags, Fields step) {
    Subject subject = Subject.of(step.text("key"), Kit.copy(step.object("attributes")));
    if (step.has("read_all")) {
      flags.allFlags(subject);
      return;
    }
    for (long left = step.has("times") ? step.count("times") : 1; left > 0; left--) {
      Details details = flags.details(step.text("read"), subject);
      assertEquals(
          step.get("served"), details.value().isEmpty() ? null : details.variant().orElseThrow());
    }
  }

  private static List<String> sorted(List<?> entries) {
    return entries.stream().map(Kit::canonical).map(Json::text).sorted().toList();
  }

  @Test
  void aReportRestartsTheSampling() {
    FixedFlags flags = new FixedFlags(Kit.snapshot(List.of(Kit.flag("f", 1, ""))));
    byte[] message = Json.write(Json.read("{" + CANARY.replace('\'', '"') + "}"));
    flags.recorder.proposals().receive(message, flags.held().snapshot(), 0);
    for (int report = 0; report < 2; report++) {
      for (int read = 0; read < 1000; read++) {
        flags.isEnabled("f", "ada");
      }
      assertEquals(1000L, flags.recorder.proposals().takeCounts().get(0).get("reads"));
    }
  }

  /** Serves "f", sends the proposals, and then turns "f" off. Returns the stream request's head. */
  private static String propose(FakeNode node, Client client, String... proposals)
      throws Exception {
    String head = node.stream("full", 1);
    String state = Json.text(Kit.flag("f", 1, ""));
    node.send(
        "snapshot", "'version':1,'digest':'" + new Digest(0, 1) + "','states':[" + state + "]");
    for (String proposal : proposals) {
      node.send("proposal", proposal);
    }
    node.send("delta", "'from':1,'to':2,'digest':'" + new Digest(0, 2) + "'," + onlyOn("other"));
    client.waitFor(2, Duration.ofMinutes(1));
    return head;
  }

  @Test
  void aProposalIsReportedOnceAndIgnoresLaterDeltas() throws Exception {
    Object expected =
        Json.read(
            """
            {"flags": [], "client": "id", "proposals": [{"id": "p", "flag": "f", "bulk": false,
             "result": "same", "before": "on", "after": "on", "reads": 1, "weight": 1}]}
            """);
    Proposals proposals;
    try (FakeNode node = new FakeNode();
        Client client = node.client().clientId("id").host("canary").start()) {
      proposals = client.recorder.proposals();
      assertTrue(propose(node, client, CANARY).contains("proposals"));
      Kit.await(proposals::any);
      for (int report = 0; report < 2; report++) {
        assertFalse(client.isEnabled("f", "ada"));
        String head = node.accept("POST /v1/environments/production/usage");
        assertTrue(head.contains("Pennon-Host: canary"));
        assertEquals(expected, Json.read(node.body(head)));
        node.write("HTTP/1.1 429 Busy\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
      }
    }
    Kit.await(() -> !proposals.any());
  }

  @Test
  void anInvalidProposalKeepsTheStream() throws Exception {
    try (Logs logs = new Logs();
        FakeNode node = new FakeNode();
        Client client = node.client().start()) {
      propose(node, client, "?", CANARY.replace("hash", "hush"));
      Kit.await(() -> logs.count("invalid proposal") == 2);
      assertFalse(client.recorder.proposals().any());
    }
  }

  @Test
  void liveReviewCanBeDisabled() throws Exception {
    try (FakeNode node = new FakeNode();
        Client client =
            ClientBuilder.fromVariables(Map.of("PENNON_URL", node.url(), "PENNON_LIVE_REVIEW", "0"))
                .environment("production")
                .start()) {
      assertFalse(propose(node, client, CANARY).contains("proposals"));
      Thread.sleep(100); // Proposals load in the background.
      assertFalse(client.recorder.proposals().any());
    }
  }
}
