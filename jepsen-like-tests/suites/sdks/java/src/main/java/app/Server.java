package app;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import pennon.Client;
import pennon.Details;
import pennon.Subject;

/** An application for {@code scripts/chaos --program}. */
final class Server {
  private Server() {}

  static void run() throws IOException {
    System.setProperty("sun.net.httpserver.nodelay", "true");
    // A JVM starts slowly enough for the first fault to come before the first snapshot.
    Client flags = Client.fromEnv().start();
    AtomicLong sequence = new AtomicLong();
    HttpServer server =
        HttpServer.create(
            new InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("PORT"))), 0);
    // One thread handles all requests, so the sequence is the order of the evaluations.
    server.createContext(
        "/",
        exchange -> {
          try (exchange) {
            String[] path = exchange.getRequestURI().getPath().split("/");
            Details details = flags.details(path[1], Subject.of(path[2]));
            Map<String, Object> fields = Results.of(details);
            details.age().ifPresent(age -> fields.put("age_ms", age.toNanos() / 1e6));
            fields.put("process", ProcessHandle.current().pid());
            fields.put("sequence", sequence.getAndIncrement());
            byte[] body = Json.write(fields);
            exchange.sendResponseHeaders(200, body.length);
            exchange.getResponseBody().write(body);
          }
        });
    server.start();
  }
}
