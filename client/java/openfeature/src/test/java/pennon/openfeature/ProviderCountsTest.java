package pennon.openfeature;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import dev.openfeature.sdk.EvaluationContext;
import dev.openfeature.sdk.ImmutableContext;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import pennon.Client;
import pennon.Polling;
import pennon.Subject;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;

/** The provider's reads in usage reports, against a node that serves the conformance kit. */
class ProviderCountsTest {
  private final List<Fields> reported = new CopyOnWriteArrayList<>();
  private Fields kit;
  private HttpServer node;

  @BeforeEach
  void start() throws IOException {
    kit = Fields.of(Json.read(Files.readAllBytes(Path.of("../../conformance/usage.json"))));
    node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext("/", this::respond);
    node.start();
  }

  @AfterEach
  void stop() {
    node.stop(0);
  }

  private void respond(HttpExchange exchange) throws IOException {
    if (exchange.getRequestURI().getPath().endsWith("/usage")) {
      Fields report = Fields.of(Json.read(exchange.getRequestBody().readAllBytes()));
      reported.addAll(report.objects("counts"));
    }
    Headers headers = exchange.getResponseHeaders();
    headers.set("Connection", "close");
    headers.set("Pennon-Usage", "2");
    headers.set("Pennon-Cluster", "c");
    headers.set("Pennon-Staleness-Bound-Ms", "600000");
    headers.set("Pennon-Staleness-Ms", "0");
    exchange.sendResponseHeaders(200, 0);
    exchange.getResponseBody().write(Json.write(kit.get("snapshot")));
    exchange.close();
  }

  private Client connect() throws IOException, InterruptedException {
    return Client.builder("http://127.0.0.1:" + node.getAddress().getPort())
        .environment("production")
        .polling(Polling.ONLY)
        .connectTimeout(Duration.ofMinutes(1))
        .connect();
  }

  /** Uses the client for the reads that OpenFeature lacks. */
  private static void read(Client client, PennonProvider provider, Fields read) {
    String flag = read.text("flag");
    EvaluationContext context = new ImmutableContext(read.text("key"));
    switch (read.text("getter")) {
      case "enabled", "boolean" ->
          provider.getBooleanEvaluation(flag, read.option("default"), context);
      case "string" -> provider.getStringEvaluation(flag, "", context);
      case "integer" -> provider.getIntegerEvaluation(flag, 0, context);
      case "json", "details" -> client.details(flag, Subject.of(read.text("key")));
      case "all" -> client.allFlags(Subject.of(read.text("key")));
      default -> throw new AssertionError(read);
    }
  }

  /** The same entry can be in several reports. */
  private static Map<Object, Long> sums(List<Fields> entries) {
    Map<Object, Long> sums = new HashMap<>();
    for (Fields entry : entries) {
      Map<?, ?> key = new HashMap<>(entry.map());
      key.remove("count");
      sums.merge(key, entry.count("count"), Long::sum);
    }
    return sums;
  }

  @Test
  void defaultsAreThoseOfTheConformanceKit() throws Exception {
    for (Fields example : kit.objects("defaults")) {
      reported.clear();
      try (Client client = connect()) {
        PennonProvider provider = new PennonProvider(client);
        for (Fields read : example.objects("reads")) {
          for (long n = 0; n < read.count("times"); n++) {
            read(client, provider, read);
          }
        }
      }
      assertEquals(sums(example.objects("counts")), sums(reported), example.text("why"));
    }
  }
}
