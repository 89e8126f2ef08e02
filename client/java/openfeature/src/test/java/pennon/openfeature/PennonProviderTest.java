package pennon.openfeature;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import dev.openfeature.sdk.ErrorCode;
import dev.openfeature.sdk.EvaluationContext;
import dev.openfeature.sdk.FeatureProvider;
import dev.openfeature.sdk.FlagEvaluationDetails;
import dev.openfeature.sdk.ImmutableContext;
import dev.openfeature.sdk.ImmutableStructure;
import dev.openfeature.sdk.MutableTrackingEventDetails;
import dev.openfeature.sdk.OpenFeatureAPI;
import dev.openfeature.sdk.ProviderEvaluation;
import dev.openfeature.sdk.ProviderState;
import dev.openfeature.sdk.Structure;
import dev.openfeature.sdk.Value;
import dev.openfeature.sdk.exceptions.GeneralError;
import java.io.IOException;
import java.lang.reflect.Method;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BooleanSupplier;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledIfSystemProperty;
import pennon.Client;
import pennon.Exposure;
import pennon.Health;
import pennon.OutcomeEvent;
import pennon.Subject;
import pennon.TestClient;
import pennon.internal.json.Fields;
import pennon.internal.json.Json;

class PennonProviderTest {
  private static final EvaluationContext ADA = new ImmutableContext("ada");

  private final OpenFeatureAPI api = OpenFeatureAPI.getInstance();
  private final dev.openfeature.sdk.Client features = api.getClient();
  private final TestClient flags = new TestClient().set("on", true);

  @AfterEach
  void shutDown() {
    api.shutdown();
  }

  @Test
  void aClosedClientWarnsOnce() {
    flags.setStale(true).close();
    PennonProvider provider = new PennonProvider(flags);
    List<String> lines = new CopyOnWriteArrayList<>();
    Logger logger = Logger.getLogger("pennon");
    logger.setFilter(line -> !lines.add(line.getMessage()));
    try {
      assertTrue(provider.getBooleanEvaluation("on", false, ADA).getValue());
      assertTrue(provider.getBooleanEvaluation("on", false, ADA).getValue());
    } finally {
      logger.setFilter(null);
    }
    assertEquals(1, lines.size());
    assertTrue(lines.get(0).contains("was closed"), lines.get(0));
  }

  @Test
  void resolvesEveryType() {
    flags.set("text", "blue").set("rows", 50).set("ratio", 0.5).setFor("text", "ada", "red");
    flags.set("object", Map.of("id", 1234567890123456789L, "tags", List.of(1, "a")));
    api.setProviderAndWait(new PennonProvider(flags));

    assertEquals("STATIC", features.getBooleanDetails("on", false).getReason());
    FlagEvaluationDetails<String> text = features.getStringDetails("text", "", ADA);
    assertEquals(List.of("red", "TARGETING_MATCH"), List.of(text.getValue(), text.getReason()));
    assertEquals(
        flags.details("text", Subject.of("")).configVersion(),
        text.getFlagMetadata().getLong("config_version"));
    assertEquals(50, features.getIntegerValue("rows", 0));
    assertEquals(50.0, features.getDoubleValue("rows", 0.0));
    Structure object = features.getObjectValue("object", new Value()).asStructure();
    assertEquals(1234567890123456789L, object.getValue("id").asObject());
    assertEquals(List.of(new Value(1), new Value("a")), object.getValue("tags").asList());
  }

  @Test
  void aMismatchIsNoExposure() {
    api.setProviderAndWait(new PennonProvider(flags.setTracked("on", true)));
    assertEquals(
        ErrorCode.TYPE_MISMATCH, features.getStringDetails("on", "none", ADA).getErrorCode());
    assertEquals(List.of(), flags.exposures());
  }

  @Test
  void metadataIsThatOfTheConformanceKit() throws Exception {
    Fields kit = Fields.of(Json.read(Files.readAllBytes(Path.of("../../conformance/usage.json"))));
    try (ServerSocket silent = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
        Client client =
            Client.builder("http://127.0.0.1:" + silent.getLocalPort())
                .environment("production")
                .bootstrap(Json.write(kit.get("snapshot")))
                .start()) {
      PennonProvider provider = new PennonProvider(client);
      for (Fields read : kit.objects("provider")) {
        ProviderEvaluation<?> result =
            read.text("getter").equals("string")
                ? provider.getStringEvaluation(read.text("flag"), "", ADA)
                : provider.getBooleanEvaluation(read.text("flag"), false, ADA);
        read.object("metadata")
            .map()
            .forEach(
                (name, value) ->
                    assertEquals(value, result.getFlagMetadata().getString((String) name)));
      }
    }
  }

  @Test
  void errorsReturnTheDefault() {
    api.setProviderAndWait(new PennonProvider(flags.set("ratio", 0.5).set("large", 1L << 40)));
    Map<String, ErrorCode> errors =
        Map.of(
            "on",
            ErrorCode.TYPE_MISMATCH,
            "ratio",
            ErrorCode.TYPE_MISMATCH,
            "large",
            ErrorCode.TYPE_MISMATCH,
            "unknown",
            ErrorCode.FLAG_NOT_FOUND);
    errors.forEach(
        (flag, error) -> {
          FlagEvaluationDetails<Integer> found = features.getIntegerDetails(flag, 7);
          assertEquals(List.of(7, error), List.of(found.getValue(), found.getErrorCode()), flag);
        });
  }

  @Test
  void aContextBecomesASubject() throws Exception {
    Structure org = new ImmutableStructure(Map.of("id", new Value((Object) Long.MAX_VALUE)));
    Subject subject =
        Values.subject(
            new ImmutableContext(
                "ada",
                Map.of(
                    "org",
                    new Value(org),
                    "tags",
                    new Value(List.of(new Value("a"), new Value())),
                    "at",
                    new Value(Instant.ofEpochMilli(5)))));
    assertEquals(
        Subject.of("ada", Map.of("org.id", Long.MAX_VALUE, "tags", List.of("a"), "at", 5L)),
        subject);
  }

  @Test
  void recordsExposuresAndOutcomes() {
    api.setProviderAndWait(new PennonProvider(flags.setTracked("on", true)));
    assertTrue(features.getBooleanValue("on", false, ADA));
    features.track("revenue", ADA, new MutableTrackingEventDetails(19.5));
    features.track("visit", ADA);
    assertEquals(List.of("ada"), flags.exposures().stream().map(Exposure::subjectKey).toList());
    assertEquals(
        List.of(new OutcomeEvent("revenue", "ada", 19.5), new OutcomeEvent("visit", "ada", null)),
        flags.outcomes());
  }

  @Test
  void pennonIdIsTheIdOfAnOutcomeAndNoAttribute() {
    api.setProviderAndWait(new PennonProvider(flags));
    features.track("order", ADA, new MutableTrackingEventDetails(2).add("pennonId", "INV/1"));
    features.track("order", ADA, new MutableTrackingEventDetails().add("pennonId", 7));
    features.track(
        "order", ADA, new MutableTrackingEventDetails().add("pennonId", 7.0).add("shop", "a"));
    assertEquals(
        List.of(
            new OutcomeEvent("order", "ada", 2.0, Map.of(), "INV/1"),
            new OutcomeEvent("order", "ada", null, Map.of(), "7"),
            new OutcomeEvent("order", "ada", null, Map.of("shop", "a"), "7")),
        flags.outcomes());
  }

  @Test
  void aNullDefaultOfABooleanReadIsReturned() {
    PennonProvider provider = new PennonProvider(flags);
    assertEquals(true, provider.getBooleanEvaluation("on", null, ADA).getValue());
    assertEquals(null, provider.getBooleanEvaluation("unknown", null, ADA).getValue());
  }

  @Test
  void emitsOneEventPerTransition() throws Exception {
    List<String> events = new CopyOnWriteArrayList<>();
    api.onProviderStale(details -> events.add("stale"));
    api.onProviderError(details -> events.add("error"));
    api.onProviderConfigurationChanged(
        details -> events.add("changed " + details.getFlagsChanged()));
    api.setProviderAndWait(new PennonProvider(flags));

    flags.setStale(true).setStale(true);
    await(() -> features.getProviderState() == ProviderState.STALE && events.size() == 1);
    assertEquals("STALE", features.getBooleanDetails("on", false).getReason());
    flags.setStale(false);
    await(() -> features.getProviderState() == ProviderState.READY);
    flags.set("on", false);
    await(() -> events.size() == 2);
    flags.close();
    await(() -> features.getProviderState() == ProviderState.ERROR && events.size() >= 3);
    assertEquals(List.of("stale", "changed [on]", "error"), events);
  }

  @Test
  void isStaleWhenItStartsFromAnOldSnapshot() throws Exception {
    api.setProviderAndWait(new PennonProvider(flags.setStale(true)));
    await(() -> features.getProviderState() == ProviderState.STALE);
    assertTrue(features.getBooleanValue("on", false));
  }

  @Test
  void onlyObjectsAndListsAreObjects() {
    flags.set("text", "blue").set("rows", 50).set("list", List.of(1));
    api.setProviderAndWait(new PennonProvider(flags));
    Value fallback = new Value("fallback");
    for (String flag : List.of("on", "text", "rows")) {
      FlagEvaluationDetails<Value> found = features.getObjectDetails(flag, fallback);
      assertEquals(ErrorCode.TYPE_MISMATCH, found.getErrorCode(), flag);
      assertEquals(fallback, found.getValue());
    }
    assertEquals(List.of(new Value(1)), features.getObjectValue("list", fallback).asList());
  }

  @Test
  void shutdownFlushes() throws Exception {
    PennonProvider provider = new PennonProvider(flags.setTracked("on", true));
    provider.initialize(ADA);
    provider.getBooleanEvaluation("on", false, ADA);
    assertEquals(0, flags.status().eventsSent());
    provider.shutdown();
    assertEquals(1, flags.status().eventsSent());
    assertEquals(Health.FRESH, flags.status().health());
  }

  @Test
  @EnabledIfSystemProperty(named = "sdk", matches = "newest")
  void worksInAMultiProvider() throws Exception {
    FeatureProvider multi =
        (FeatureProvider)
            Class.forName("dev.openfeature.sdk.multiprovider.MultiProvider")
                .getConstructor(List.class)
                .newInstance(List.of(new PennonProvider(flags.setStale(true))));
    assertTimeoutPreemptively(Duration.ofMinutes(1), () -> api.setProviderAndWait(multi));
    FlagEvaluationDetails<Boolean> found = features.getBooleanDetails("on", false);
    assertEquals(List.of(true, "STALE"), List.of(found.getValue(), found.getReason()));
  }

  @Test
  @EnabledIfSystemProperty(named = "sdk", matches = "newest")
  void aLongIsExact() throws Exception {
    long large = (1L << 53) + 1;
    api.setProviderAndWait(new PennonProvider(flags.set("large", large).set("ratio", 0.5)));
    Method getLong =
        dev.openfeature.sdk.Client.class.getMethod("getLongValue", String.class, Long.class);
    assertEquals(large, getLong.invoke(features, "large", 7L));
    assertEquals(7L, getLong.invoke(features, "ratio", 7L));
  }

  @Test
  void startsFromBootstrapDataWithARejectedToken() throws Exception {
    HttpServer server = rejectingNode();
    Fields kit = Fields.of(Json.read(Files.readAllBytes(Path.of("../../conformance/usage.json"))));
    try (Client client =
        Client.builder("http://127.0.0.1:" + server.getAddress().getPort())
            .environment("production")
            .bootstrap(Json.write(kit.get("snapshot")))
            .connect()) {
      await(() -> client.status().tokenRejected());
      api.setProviderAndWait(new PennonProvider(client));
      await(() -> features.getProviderState() == ProviderState.ERROR);
      String flag =
          kit.objects("provider").stream()
              .filter(read -> read.text("getter").equals("string"))
              .findFirst()
              .orElseThrow()
              .text("flag");
      assertEquals("STALE", features.getStringDetails(flag, "", ADA).getReason());
    } finally {
      server.stop(0);
    }
  }

  private static HttpServer rejectingNode() throws IOException {
    HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    server.createContext(
        "/",
        exchange -> {
          exchange.sendResponseHeaders(401, -1);
          exchange.close();
        });
    server.start();
    return server;
  }

  @Test
  void aRejectedTokenFailsInitialization() throws Exception {
    HttpServer server = rejectingNode();
    try (Client client =
        Client.builder("http://127.0.0.1:" + server.getAddress().getPort())
            .environment("production")
            .start()) {
      await(() -> client.status().tokenRejected());
      GeneralError error =
          assertThrows(
              GeneralError.class, () -> api.setProviderAndWait(new PennonProvider(client)));
      assertTrue(error.getMessage().contains("401"), error.getMessage());
      assertEquals(ProviderState.ERROR, features.getProviderState());
      assertEquals(
          ErrorCode.PROVIDER_NOT_READY, features.getBooleanDetails("on", false).getErrorCode());
    } finally {
      server.stop(0);
    }
  }

  private static void await(BooleanSupplier condition) throws InterruptedException {
    for (int tries = 0; !condition.getAsBoolean(); tries++) {
      assertTrue(tries < 6_000, "the condition never held");
      Thread.sleep(10);
    }
  }
}
