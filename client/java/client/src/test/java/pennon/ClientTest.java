package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeoutException;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import pennon.internal.eval.Digest;
import pennon.internal.json.Json;

/** A client whose node never answers. The suites test it with real nodes. */
class ClientTest {
  private static final byte[] BOOTSTRAP =
      Json.write(
          Map.of(
              "environment",
              "production",
              "version",
              1,
              "digest",
              new Digest(0, 1).toString(),
              "states",
              List.of(Kit.flag("a", 1, ""))));

  private ServerSocket silent;
  private String url;

  @BeforeEach
  void listen() throws IOException {
    silent = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
    url = "http://127.0.0.1:" + silent.getLocalPort();
  }

  @AfterEach
  void stop() throws IOException {
    silent.close();
  }

  private ClientBuilder builder() {
    return Client.builder(url).environment("production");
  }

  @Test
  void defaultsApplyUntilASnapshotArrives() {
    try (Client client = builder().start()) {
      assertEquals(Reason.NOT_READY, client.details("a", Subject.of("u")).reason());
      assertEquals(Health.NO_SNAPSHOT, client.status().health());
      assertEquals(Map.of(), client.allFlags(Subject.of("u")));
    }
  }

  @Test
  void bootstrapBytesReadAsEditorsSaveThem() {
    String text = new String(BOOTSTRAP, StandardCharsets.UTF_8) + "\r\n";
    for (byte[] bytes :
        List.of(
            BOOTSTRAP,
            ("\uFEFF" + text).getBytes(StandardCharsets.UTF_8),
            ("\uFEFF" + text).getBytes(StandardCharsets.UTF_16LE))) {
      try (Client client = builder().bootstrap(bytes).start()) {
        assertTrue(client.isEnabled("a", "u"));
        assertEquals(Health.STALE, client.status().health());
      }
    }
  }

  @Test
  void unsentEventsAreReported() {
    Client client = builder().bootstrap(BOOTSTRAP).exposureCapacity(10).start();
    IntStream.range(0, 5_000).forEach(n -> client.recordExposure("a", Subject.of(n)));
    assertThrows(TimeoutException.class, () -> client.flush(Duration.ofMillis(10)));
    // An interrupt ends the wait for the node, and stays set.
    Thread.currentThread().interrupt();
    client.close();
    assertTrue(Thread.interrupted());
    assertEquals(5_000, client.status().eventsDropped());
  }

  @Test
  void threadsAreDaemons() {
    try (Client client = builder().start()) {
      List<Thread> own =
          Thread.getAllStackTraces().keySet().stream()
              .filter(thread -> thread.getName().startsWith("pennon-"))
              .toList();
      assertTrue(
          own.size() >= 2 && own.stream().allMatch(Thread::isDaemon), client + " has " + own);
    }
  }

  @Test
  void invalidOptionsAreNamed(@TempDir Path directory) throws IOException {
    Path empty = Files.writeString(directory.resolve("empty"), "\n");
    Map<String, ClientBuilder> cases =
        Map.of(
            "no environment", Client.builder(url),
            "user or password", Client.builder(url.replace("//", "//ada:secret@")).environment("p"),
            "invalid application", builder().application("a b"),
            "client id", builder().clientId(""),
            "exposure capacity", builder().exposureCapacity(0),
            "it is empty", builder().tokenFile(empty),
            "no such file", builder().tokenFile(directory.resolve("missing")),
            "CA file", builder().caFile(empty),
            "invalid proxy URL", builder().proxy("socks5://ada:secret@localhost"),
            "not staging", builder().environment("staging").bootstrap(BOOTSTRAP));
    cases.forEach(
        (expected, builder) -> {
          String message =
              assertThrows(IllegalArgumentException.class, builder::start).getMessage();
          assertTrue(message.contains(expected) && !message.contains("secret"), message);
        });
  }

  @Test
  void variablesConfigureAClient(@TempDir Path directory) throws IOException {
    Path token =
        Files.write(
            directory.resolve("token"), "\uFEFFsecret\r\n".getBytes(StandardCharsets.UTF_16LE));
    Map<String, String> variables =
        Map.of(
            "PENNON_URL",
            " " + url + "/pennon/,",
            "PENNON_ENV",
            "production\r",
            "PENNON_TOKEN",
            "",
            "PENNON_TOKEN_FILE",
            token.toString());
    try (Client client = ClientBuilder.fromVariables(variables).start();
        Socket socket = silent.accept()) {
      socket.setSoTimeout(60_000);
      BufferedReader in =
          new BufferedReader(
              new InputStreamReader(socket.getInputStream(), StandardCharsets.UTF_8));
      List<String> head = in.lines().takeWhile(line -> !line.isEmpty()).toList();
      assertTrue(head.get(0).startsWith("GET /pennon/v1/environments/production/"), head.get(0));
      assertTrue(head.contains("Authorization: Bearer secret"), head::toString);
      assertEquals(url + "/pennon", client.status().endpoint());
    }
    assertThrows(IllegalArgumentException.class, () -> ClientBuilder.fromVariables(Map.of()));
  }
}
