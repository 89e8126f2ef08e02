package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import pennon.internal.eval.Digest;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;
import pennon.internal.usage.Pending;

/** Server rendering. */
class BrowserFlagsTest {
  private static final Subject ADA = Subject.of("ada");
  private static final Duration WAIT = Duration.ofMinutes(1);
  private static final String ON_HOST =
      "{\"attribute\": \"$host\", \"op\": \"in\", \"values\": [\"web-1\"]}";
  private static final String DIGEST = "'digest':'" + new Digest(0, 6) + "'";
  private static final String SNAPSHOT =
      "'version':3,'states':"
          + Json.text(
              List.of(Kit.flag("c", 3, ""), Kit.flag("b", 2, ""), Kit.flag("a", 1, ON_HOST)))
          + ","
          + DIGEST;
  private static final String B_IS_SECRET = "'server_only':['b'],'applications':{'shop':['b','c']}";

  private static List<Fields> items(String json) {
    return Fields.of(Json.read(json)).objects("flags");
  }

  private static List<String> keys(String json) {
    return items(json).stream().map(item -> item.text("key")).toList();
  }

  private static void start(FakeNode node, Client client) throws Exception {
    assertTrue(node.stream("full", 3).contains("Pennon-Encodings: tables, edits, visibility"));
    node.write("event: visibility\ndata: {" + B_IS_SECRET + "}\n\n");
    node.send("snapshot", SNAPSHOT);
    client.waitFor(3, WAIT);
  }

  @Test
  void isSafeInAScriptElement() {
    TestClient flags = new TestClient().set("a", "</script>&\u2028\u2029");
    assertEquals(
        "{\"version\":1,\"subject_key\":\"\\u003c\",\"flags\":[{\"key\":\"a\",\"reason\":\"STATIC\","
            + "\"variant\":\"value\",\"metadata\":{\"config_version\":1},"
            + "\"value\":\"\\u003c/script\\u003e\\u0026\\u2028\\u2029\"}]}",
        flags.browserFlags(Subject.of("<"), "any"));
  }

  @Test
  void recordsNothing() {
    TestClient flags = new TestClient().set("a", true).setTracked("a", true);
    assertEquals(List.of("a"), keys(flags.browserFlags(ADA)));
    assertEquals(List.of(), flags.exposures());
    Pending pending = new Pending();
    flags.recorder.counts().collect(pending);
    assertEquals(
        List.of(),
        pending.due(Pending.Scope.EVERYTHING).stream()
            .flatMap(report -> report.counts().stream())
            .toList());
  }

  @Test
  void aStaleFlagHasAValueOnlyIfItIsServed() {
    for (StalePolicy policy : StalePolicy.values()) {
      TestClient flags = new TestClient(policy).set("a", true).setStale(true);
      Fields item = items(flags.browserFlags(ADA)).get(0);
      assertEquals("STALE", item.text("reason"));
      assertEquals(policy == StalePolicy.SERVE_LAST_GOOD, item.has("value"));
    }
  }

  @Test
  void archivedAndBlockedFlagsAreLeftOut() {
    Map<String, Object> archived = Kit.flag("a", 1, "");
    archived.put("archived", true);
    Map<String, Object> blocked = Kit.flag("b", 2, "{\"op\": \"of-a-later-release\"}");
    Flags flags = new FixedFlags(Kit.snapshot(List.of(archived, blocked, Kit.flag("c", 3, ""))));
    assertEquals(List.of("c"), keys(flags.browserFlags(ADA)));
  }

  @Test
  void hasWhatTheBrowserWouldGet() throws Exception {
    try (FakeNode node = new FakeNode();
        Client client = node.client().host("web-1").start();
        Logs logs = new Logs()) {
      assertEquals("null", client.browserFlags(ADA));
      start(node, client);

      assertEquals(List.of("a", "c"), keys(client.browserFlags(ADA)));
      assertEquals(List.of("c"), keys(client.browserFlags(ADA, "shop")));
      assertEquals(List.of(), keys(client.browserFlags(ADA, "shpo")));
      assertEquals(List.of(), keys(client.pin().browserFlags(ADA, "shpo")));
      assertEquals(1, logs.count("no browser token of this environment has the application"));

      assertTrue(client.isEnabled("a", ADA));
      for (Subject subject : List.of(ADA, Subject.of("ada", Map.of("$host", "web-1")))) {
        assertEquals(
            List.of("DEFAULT", "TARGETING_MATCH"),
            items(client.browserFlags(subject)).stream().map(item -> item.text("reason")).toList());
      }
    }
  }

  @Test
  void visibilityBelongsToItsConnection() throws Exception {
    try (FakeNode node = new FakeNode();
        Client client = node.client().start()) {
      start(node, client);
      Flags pinned = client.pin();
      node.send("visibility", "'server_only':['a'],'applications':{}");
      node.send("delta", "'from':3,'to':4,'upserts':[],'removals':[]," + DIGEST);
      client.waitFor(4, WAIT);
      assertEquals(List.of("b", "c"), keys(client.browserFlags(ADA)));
      assertEquals(List.of("a", "c"), keys(pinned.browserFlags(ADA)));

      node.send("visibility", "'server_only':[],'applications':{}");
      node.socket().close();
      node.stream("none", 4);
      assertEquals(List.of("b", "c"), keys(client.browserFlags(ADA)));

      node.send("heartbeat", "'version':5");
      client.waitFor(5, WAIT);
      assertEquals("null", client.browserFlags(ADA));
    }
  }

  @Test
  void aPollHasItInTheBody() throws Exception {
    String head =
        "HTTP/1.1 200 OK\r\nPennon-Cluster: c\r\nPennon-Staleness-Bound-Ms: 3000\r\n"
            + "Pennon-Staleness-Ms: 0\r\n\r\n{'environment':'production',";
    try (FakeNode node = new FakeNode();
        Client client = node.client().polling(Polling.ONLY).start()) {
      assertTrue(node.accept().contains("visibility"));
      node.write(head + SNAPSHOT + ",'visibility':{" + B_IS_SECRET + "}}");
      node.socket().close();
      client.waitFor(3, WAIT);
      assertEquals(List.of("a", "c"), keys(client.browserFlags(ADA)));

      node.accept();
      node.write(head + "'intent':'none','version':4}");
      node.socket().close();
      client.waitFor(4, WAIT);
      assertEquals("null", client.browserFlags(ADA));
    }
  }

  @Test
  void thePollBeforeAStreamHasIt() throws Exception {
    try (FakeNode node = new FakeNode();
        Client client = node.client().start()) {
      assertTrue(node.accept().contains("Accept-Encoding: gzip"));
      node.write(
          "HTTP/1.1 200 OK\r\nPennon-Cluster: c\r\nPennon-Staleness-Bound-Ms: 600000\r\n"
              + "Pennon-Staleness-Ms: 0\r\n\r\n{'environment':'production',"
              + SNAPSHOT
              + ",'visibility':{"
              + B_IS_SECRET
              + "}}");
      node.socket().close();
      assertTrue(node.stream("none", 3).contains("since=3&cluster=c"));
      client.waitFor(3, WAIT);
      assertEquals(List.of("a", "c"), keys(client.browserFlags(ADA)));
    }
  }

  @Test
  void bootstrapDataHasNone() throws Exception {
    String body =
        "{'environment':'production'," + SNAPSHOT + ",'visibility':{" + B_IS_SECRET + "}}";
    byte[] bytes = Json.write(Json.read(body.replace('\'', '"')));
    try (FakeNode node = new FakeNode();
        Client client = node.client().bootstrap(bytes).start()) {
      assertTrue(client.isEnabled("b", ADA));
      assertEquals("null", client.browserFlags(ADA));
    }
  }
}
