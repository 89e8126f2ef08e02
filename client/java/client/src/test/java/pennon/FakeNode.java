package pennon;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;

/** A node that a test scripts on its own thread. */
final class FakeNode implements AutoCloseable {
  private final ServerSocket server = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
  private final List<Socket> sockets = new ArrayList<>();
  private Socket current;
  private BufferedReader in;

  FakeNode() throws IOException {
    server.setSoTimeout(60_000);
  }

  String url() {
    return "http://127.0.0.1:" + server.getLocalPort();
  }

  ClientBuilder client() {
    return Client.builder(url()).environment("production");
  }

  /** Waits for the next stream or poll, and returns the request's head. */
  String accept() throws IOException {
    return accept("GET /v1/");
  }

  /** Leaves requests without this prefix unanswered. */
  String accept(String prefix) throws IOException {
    while (true) {
      current = server.accept();
      current.setSoTimeout(60_000);
      sockets.add(current);
      in =
          new BufferedReader(
              new InputStreamReader(current.getInputStream(), StandardCharsets.UTF_8));
      StringBuilder head = new StringBuilder();
      for (String line = in.readLine(); line != null && !line.isEmpty(); line = in.readLine()) {
        head.append(line).append('\n');
      }
      if (head.indexOf(prefix) == 0) {
        return head.toString();
      }
    }
  }

  /** Reads the ASCII body of the last request. */
  String body(String head) throws IOException {
    int length = Integer.parseInt(head.replaceFirst("(?si).*content-length: (\\d+).*", "$1"));
    StringBuilder body = new StringBuilder();
    while (body.length() < length) {
      body.append((char) in.read());
    }
    return body.toString();
  }

  /** Refuses polls, accepts a stream and sends its hello. Returns the request's head. */
  String stream(String intent, long version) throws IOException {
    String head = accept();
    for (; !head.contains("/stream?"); head = accept()) {
      write("HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
    }
    write("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n");
    send(
        "hello",
        "'cluster_id':'c','environment':'production','staleness_bound_ms':600000,"
            + ("'heartbeat_ms':100000,'intent':'" + intent + "','version':" + version));
    return head;
  }

  /** The fields may use single quotes. */
  void send(String event, String fields) throws IOException {
    write("event: " + event + "\ndata: {'open_ms':0,'fresh_age_ms':0," + fields + "}\n\n");
  }

  void write(String text) throws IOException {
    current.getOutputStream().write(text.replace('\'', '"').getBytes(StandardCharsets.UTF_8));
  }

  Socket socket() {
    return current;
  }

  @Override
  public void close() throws IOException {
    server.close();
    for (Socket socket : sockets) {
      socket.close();
    }
  }
}
