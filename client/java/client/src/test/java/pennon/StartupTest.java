package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import org.junit.jupiter.api.Test;

/** A client with several URLs that starts during an outage. */
class StartupTest {
  private static final int SILENT = 0;

  /** Returns which node gets the first stream or poll, given how each answers a probe. */
  private static int firstSubscription(Polling polling, int... statuses) throws Exception {
    return firstSubscription(urls -> Client.builder(urls).polling(polling), statuses);
  }

  private static int firstSubscription(
      Function<List<String>, ClientBuilder> builder, int... statuses) throws Exception {
    CompletableFuture<Integer> subscribed = new CompletableFuture<>();
    List<HttpServer> nodes = new ArrayList<>();
    for (int status : statuses) {
      int index = nodes.size();
      nodes.add(node(status, () -> subscribed.complete(index)));
    }
    List<String> urls =
        nodes.stream().map(node -> "http://127.0.0.1:" + node.getAddress().getPort()).toList();
    Client client = builder.apply(urls).environment("production").start();
    try {
      return subscribed.get(1, TimeUnit.MINUTES);
    } finally {
      client.close();
      nodes.forEach(node -> node.stop(0));
    }
  }

  private static HttpServer node(int status, Runnable onSubscription) throws IOException {
    HttpServer node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext("/v1", exchange -> onSubscription.run());
    node.createContext(
        "/readyz",
        exchange -> {
          if (status != SILENT) {
            exchange.getResponseHeaders().set("Pennon-Version", "4");
            exchange.sendResponseHeaders(status, -1);
            exchange.close();
          }
        });
    node.start();
    return node;
  }

  @Test
  void silentNodesAreSkipped() throws Exception {
    for (Polling polling : Polling.values()) {
      assertEquals(2, firstSubscription(polling, SILENT, SILENT, 503));
    }
  }

  @Test
  void aFallbackIsUsedOnlyIfItIsFresher() throws Exception {
    Function<List<String>, ClientBuilder> builder =
        urls ->
            ClientBuilder.fromVariables(
                Map.of("PENNON_URL", urls.get(0), "PENNON_FALLBACK_URL", String.join(",", urls)));
    assertEquals(1, firstSubscription(builder, 503, 200));
    assertEquals(0, firstSubscription(builder, 503, 503));
  }

  @Test
  void aFreshNodeIsUsed() throws Exception {
    for (int run = 0; run < 3; run++) {
      assertEquals(1, firstSubscription(Polling.AUTO, SILENT, 200, SILENT));
    }
  }
}
