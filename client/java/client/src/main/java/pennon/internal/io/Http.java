package pennon.internal.io;

import java.io.EOFException;
import java.net.ConnectException;
import java.net.InetSocketAddress;
import java.net.ProxySelector;
import java.net.http.HttpClient;
import java.net.http.HttpHeaders;
import java.nio.channels.UnresolvedAddressException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLHandshakeException;
import javax.net.ssl.SSLParameters;
import pennon.internal.Log;
import pennon.internal.Threads;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.json.Json;
import pennon.internal.session.Failure;

/** A client's connections, and the words for their failures. */
final class Http {
  private static final Duration CONNECT_MAX = Duration.ofSeconds(10);
  private static final int CAUSES_MAX = 10;

  /** A later HttpClient may inspect its TLS context even if no URL needs it. */
  private static final int LAST_JAVA_WITHOUT_QUIC = 25;

  private final Config config;
  private final ExecutorService executor = Threads.pool("http");

  /** Before Java 21, an HttpClient can be closed only by interrupting its selector thread. */
  private final List<Thread> selectors = new ArrayList<>();

  /** Streams have their own client, so that a new one never gets an idle, possibly dead, socket. */
  private HttpClient streams;

  private HttpClient requests;

  Http(Config config) {
    this.config = config;
  }

  synchronized HttpClient forStreams() {
    if (streams == null) {
      streams = create();
    }
    return streams;
  }

  synchronized HttpClient forRequests() {
    if (requests == null) {
      requests = create();
    }
    return requests;
  }

  private HttpClient create() {
    HttpClient.Builder client =
        HttpClient.newBuilder()
            .version(HttpClient.Version.HTTP_1_1)
            .connectTimeout(CONNECT_MAX)
            .executor(executor);
    boolean isPlain =
        config.session().endpoints().stream().noneMatch(url -> url.startsWith("https:"));
    if (config.tls() != null) {
      client.sslContext(config.tls());
    } else if (isPlain && Runtime.version().feature() <= LAST_JAVA_WITHOUT_QUIC) {
      client.sslContext(Tls.unused()).sslParameters(new SSLParameters());
    }
    if (config.proxy() != null) {
      client.proxy(
          ProxySelector.of(
              InetSocketAddress.createUnresolved(config.proxy().host(), config.proxy().port())));
    }
    HttpClient built = client.build();
    if (!(built instanceof AutoCloseable)) {
      selectors.addAll(selectorOf(built));
    }
    return built;
  }

  /**
   * In Java 17 to 20, a client's text ends with its id in parentheses, and its thread is in the
   * creator's group. If none is found, the thread ends when the client is garbage collected.
   */
  private static List<Thread> selectorOf(HttpClient client) {
    String name =
        client.toString().replaceFirst(".*\\((\\d+)\\)$", "HttpClient-$1-SelectorManager");
    Thread[] threads = new Thread[Thread.activeCount() * 2];
    return Arrays.stream(threads, 0, Thread.enumerate(threads))
        .filter(thread -> thread.getName().equals(name))
        .toList();
  }

  synchronized void close() {
    for (HttpClient client : new HttpClient[] {streams, requests}) {
      try {
        if (client instanceof AutoCloseable) {
          HttpClient.class.getMethod("shutdownNow").invoke(client);
        }
      } catch (ReflectiveOperationException e) {
        Log.error("cannot close the HTTP client", e);
      }
    }
    selectors.forEach(Thread::interrupt);
    executor.shutdown();
    streams = null;
    requests = null;
  }

  Failure refusal(int status, HttpHeaders headers, byte[] body) {
    if (status == 407) {
      boolean hasPassword = config.proxy() != null && config.proxy().authorization() != null;
      String hint =
          hasPassword
              ? "check the password; for https, Java sends it only with -Djdk.http.auth.tunneling.disabledSchemes="
              : "put a user and password in the proxy's URL";
      return new Failure(
          Failure.Kind.REFUSED, "the proxy requires authentication (407): " + hint, status, -1);
    }
    long seconds = number(headers, "Retry-After");
    long retryAfter = seconds < 0 ? -1 : TimeUnit.SECONDS.toNanos(seconds);
    return new Failure(
        Failure.Kind.REFUSED, explanation(status, headers, body), status, retryAfter);
  }

  /** If no node made the response, this names what did. */
  static String explanation(int status, HttpHeaders headers, byte[] body) {
    boolean isFromNode =
        headers.firstValue("Pennon-Node").isPresent()
            || headers.firstValue("Pennon-Version").isPresent();
    String reason;
    try {
      Fields problem = Fields.of(Json.read(body));
      // A proxy may remove headers that it does not know.
      isFromNode |= problem.has("type") && problem.text("type").startsWith("/problems/");
      reason = problem.text(problem.has("detail") ? "detail" : "title");
    } catch (InvalidDataException e) {
      reason = "the request was refused";
    }
    if (!isFromNode) {
      // The query of a sign-in page can hold a secret.
      String target = headers.firstValue("Location").orElse("").split("\\?", 2)[0];
      if (status / 100 == 3 && !target.isEmpty()) {
        reason = "it redirects to " + target + ", and redirects are not followed";
      }
      String name = headers.firstValue("Server").map(text -> " (" + text + ")").orElse("");
      reason = "a proxy" + name + " responded instead of a node: " + reason;
    }
    return Log.oneLine(reason) + " (" + status + ")";
  }

  /** An unsigned header, saturated; -1 if it is missing or invalid. */
  static long number(HttpHeaders headers, String name) {
    try {
      long value = Long.parseUnsignedLong(headers.firstValue(name).orElse(""));
      return value < 0 ? Long.MAX_VALUE : value;
    } catch (NumberFormatException e) {
      return -1;
    }
  }

  Failure failure(Throwable thrown) {
    String via = config.proxy() == null ? "" : " through the proxy " + config.proxy();
    String message = null;
    boolean isConnect = false;
    Throwable cause = thrown instanceof CompletionException ? thrown.getCause() : thrown;
    for (int n = 0; cause != null && n < CAUSES_MAX; n++, cause = cause.getCause()) {
      if (cause instanceof InvalidDataException) {
        return Failure.protocol("invalid response: " + Log.oneLine(cause.getMessage()));
      } else if (cause instanceof SSLHandshakeException) {
        return Failure.protocol(
            "the TLS handshake failed; check the node's certificate and the CA file: "
                + cause.getMessage());
      } else if (cause instanceof UnresolvedAddressException) {
        return Failure.of(Failure.Kind.UNREACHABLE, "cannot connect" + via + ": unknown host");
      }
      isConnect |= cause instanceof ConnectException;
      if (cause instanceof EOFException) {
        message = "it was closed";
      } else if (cause.getMessage() != null) {
        message = cause.getMessage();
      }
    }
    String what = (isConnect ? "cannot connect" : "the connection failed") + via;
    return Failure.of(
        Failure.Kind.UNREACHABLE, message == null ? what : what + ": " + Log.oneLine(message));
  }
}
