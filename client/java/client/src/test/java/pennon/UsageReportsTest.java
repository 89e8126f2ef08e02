package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import pennon.internal.eval.Digest;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;

/** A polling client and scripted nodes. */
class UsageReportsTest {
  private static final Map<String, Object> SNAPSHOT =
      Map.of(
          "environment",
          "production",
          "version",
          1,
          "digest",
          new Digest(0, 1).toString(),
          "states",
          List.of(Kit.flag("f", 1, "")));

  private final Logs logs = new Logs();
  private final List<HttpServer> nodes = new ArrayList<>();
  private final List<Fields> reports = new CopyOnWriteArrayList<>();
  private volatile Headers lastHeaders;
  private volatile int firstStatus = 200;
  private volatile boolean isProblem;
  private volatile int boundMillis = 600_000;
  private volatile boolean isDown;

  @AfterEach
  void stop() {
    nodes.forEach(node -> node.stop(0));
    logs.close();
  }

  private String startNode() throws IOException {
    HttpServer node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext("/", this::respond);
    node.start();
    nodes.add(node);
    return "http://127.0.0.1:" + node.getAddress().getPort();
  }

  private void respond(HttpExchange exchange) throws IOException {
    Headers headers = exchange.getResponseHeaders();
    headers.set("Connection", "close");
    int status = isDown ? 502 : 200;
    if (exchange.getRequestURI().getPath().endsWith("/usage")) {
      status = reports.isEmpty() ? firstStatus : 200;
      headers.set("Content-Type", isProblem ? "application/problem+json" : "text/html");
      lastHeaders = exchange.getRequestHeaders();
      reports.add(Fields.of(Json.read(exchange.getRequestBody().readAllBytes())));
    }
    headers.set("Pennon-Usage", "2");
    headers.set("Pennon-Cluster", "c");
    headers.set("Pennon-Staleness-Bound-Ms", Integer.toString(boundMillis));
    headers.set("Pennon-Staleness-Ms", "0");
    exchange.sendResponseHeaders(status, 0);
    exchange.getResponseBody().write(Json.write(SNAPSHOT));
    exchange.close();
  }

  private Client connect(String... urls) throws Exception {
    return Client.builder(urls)
        .environment("production")
        .clientId("id")
        .service("café shop")
        .serviceVersion("2.4.0+" + "é".repeat(100))
        .host("a+b")
        .polling(Polling.ONLY)
        .connectTimeout(Duration.ofMinutes(1))
        .connect();
  }

  private static Map<String, Object> goodbye(long lost, long... counts) {
    List<Object> entries = new ArrayList<>();
    for (long count : counts) {
      entries.add(
          Map.of("flag", "f", "result", "variant", "name", "on", "default", false, "count", count));
    }
    return Map.of(
        "flags", List.of(), "client", "id", "counts", entries, "lost", lost, "closing", true);
  }

  /** The first node gives this status to the goodbye, so that the second gets what is left. */
  private Map<?, ?> reportAfter(int status, boolean isProblemDocument) throws Exception {
    reports.clear();
    firstStatus = status;
    isProblem = isProblemDocument;
    try (Client client = connect(startNode(), startNode())) {
      client.isEnabled("f", "ada");
    }
    return reports.get(1).map();
  }

  @Test
  void aReportThatWasNotCountedIsRepeated() throws Exception {
    assertEquals(goodbye(0, 1), reportAfter(429, false));
    assertEquals(goodbye(0, 1), reportAfter(503, true));
  }

  @Test
  void anUncertainReportBecomesAGap() throws Exception {
    assertEquals(goodbye(1, 0), reportAfter(503, false));
    assertEquals(goodbye(1, 0), reportAfter(500, true));
  }

  @Test
  void onDemandIsReadFromTheEnvironment() throws Exception {
    for (String value : List.of("1", "True", "0")) {
      ClientBuilder.fromVariables(Map.of("PENNON_URL", startNode(), "PENNON_ON_DEMAND", value))
          .environment("production")
          .polling(Polling.ONLY)
          .connectTimeout(Duration.ofMinutes(1))
          .connect()
          .close();
      assertEquals(value.equals("0") ? null : "1", lastHeaders.getFirst("Pennon-On-Demand"));
    }
  }

  @Test
  void anEmptyGoodbyeIsSent() throws Exception {
    connect(startNode()).close();
    assertEquals(List.of(goodbye(0)), reports.stream().map(Fields::map).toList());
  }

  @Test
  void aGoodbyeThatReachesNoNodeTriesTheOthers() throws Exception {
    List<String> urls = List.of(startNode(), startNode());
    try (Client client = connect(urls.get(0), urls.get(1))) {
      nodes.get(urls.indexOf(client.status().endpoint())).stop(0);
      client.isEnabled("f", "ada");
    }
    assertEquals(List.of(goodbye(0, 1)), reports.stream().map(Fields::map).toList());
  }

  @Test
  void aReportNamesItsServiceHostAndVersion() throws Exception {
    try (Client client = connect(startNode())) {
      client.isEnabled("f", "ada");
    }
    assertEquals("caf%C3%A9%20shop", lastHeaders.getFirst("Pennon-Service"));
    assertEquals("2.4.0%2B" + "%C3%A9".repeat(61), lastHeaders.getFirst("Pennon-Service-Version"));
    assertEquals("a%2Bb", lastHeaders.getFirst("Pennon-Host"));
    String version = lastHeaders.getFirst("User-Agent").replace("pennon-java/", "");
    assertTrue(Files.readString(Path.of("pom.xml")).contains("<version>" + version + "<"), version);
  }

  @Test
  void turningStaleAndRecoveringAreLogged() throws Exception {
    boundMillis = 2_000;
    try (Client client = connect(startNode())) {
      client.waitUntilFresh(Duration.ofMinutes(1));
      isDown = true;
      Kit.await(() -> logs.count("flags are stale") > 0);
      isDown = false;
      Kit.await(() -> logs.count("flags are fresh again") > 0);
    }
  }
}
