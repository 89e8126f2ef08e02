package pennon.internal.io;

import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpRequest;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Flow;
import pennon.internal.events.Uploads;
import pennon.internal.json.Json;
import pennon.internal.session.Effect;
import pennon.internal.session.Held;
import pennon.internal.session.Nanos;
import pennon.internal.usage.Counts;
import pennon.internal.usage.Pending;

/** Builds every HTTP request of a client. */
final class Requests {
  private static final int USAGE_LEVEL = 2;

  private static final String STATE_FORMAT = "3";
  private static final String USER_AGENT = "pennon-java/0.8.0";

  private final Config config;
  private final String instance = UUID.randomUUID().toString();

  Requests(Config config) {
    this.config = config;
  }

  /** {@code blocked} is the held snapshot if it has blocked flags, otherwise null. */
  HttpRequest connect(Effect.Connect connect, Held blocked, Runnable beforeWrite) {
    StringBuilder resource =
        new StringBuilder(connect.poll() ? "snapshot?consistency=stale&" : "stream?");
    resource.append("client=").append(encode(config.clientId()));
    if (config.application() != null) {
      resource.append("&app=").append(encode(config.application()));
    }
    if (connect.since() != null) {
      resource.append("&since=").append(connect.since());
      resource.append("&cluster=").append(encode(connect.clusterId()));
    }
    HttpRequest.Builder request =
        identified(connect.endpoint(), resource.toString(), connect.poll() ? blocked : null);
    String proposals = config.hasLiveReview() && !connect.poll() ? ", proposals" : "";
    withUsage(request).header("Pennon-Encodings", "tables, edits, visibility" + proposals);
    request.header("Accept", connect.poll() ? "application/json" : "text/event-stream");
    if (connect.poll()) {
      request.header("Accept-Encoding", "gzip");
      if (connect.since() != null) {
        request.header("If-None-Match", "\"" + connect.since() + "\"");
      }
    }
    return request
        .method("GET", new WatchedBody(HttpRequest.BodyPublishers.noBody(), beforeWrite))
        .build();
  }

  /** It does not identify the client, so the node expects no receipts. */
  HttpRequest probe(int endpoint) {
    return at(endpoint, "/readyz?for=stream").build();
  }

  HttpRequest receipt(Effect.Acknowledge receipt, Held blocked) {
    byte[] body = Json.write(Map.of("client", config.clientId(), "version", receipt.version()));
    return post(identified(receipt.endpoint(), "receipts", blocked), body);
  }

  HttpRequest usage(int endpoint, Pending.Report report, Runnable beforeWrite) {
    Map<String, Object> json = new HashMap<>();
    json.put("flags", List.of());
    json.put("client", config.clientId());
    json.put("counts", report.counts());
    json.put("lost", report.lost());
    json.put("closing", report.closing());
    HttpRequest.BodyPublisher body = HttpRequest.BodyPublishers.ofByteArray(Json.write(json));
    return withUsage(identified(endpoint, "usage", null))
        .header("Content-Type", "application/json")
        .POST(new WatchedBody(body, beforeWrite))
        .build();
  }

  HttpRequest proposalCounts(int endpoint, List<Map<String, Object>> counts) {
    byte[] body =
        Json.write(Map.of("flags", List.of(), "client", config.clientId(), "proposals", counts));
    return post(withUsage(identified(endpoint, "usage", null)), body);
  }

  private HttpRequest.Builder withUsage(HttpRequest.Builder request) {
    if (!config.serviceVersion().isEmpty()) {
      request.header("Pennon-Service-Version", encode(Counts.cut(config.serviceVersion())));
    }
    return request
        .header("Pennon-Usage", Integer.toString(USAGE_LEVEL))
        .header("Pennon-Service", encode(Counts.cut(config.service())))
        .header("Pennon-Host", encode(Counts.cut(config.host())));
  }

  HttpRequest upload(Uploads.Upload upload) {
    HttpRequest.Builder request = to(upload.endpoint(), upload.collection());
    if (upload.triedFor() >= 0) {
      request.header("Pennon-Tried-For", upload.triedFor() / Nanos.MILLISECOND + "ms");
    }
    return post(request, upload.body());
  }

  private HttpRequest.Builder identified(int endpoint, String resource, Held blocked) {
    HttpRequest.Builder request = to(endpoint, resource);
    if (config.isOnDemand()) {
      request.header("Pennon-On-Demand", "1");
    }
    if (blocked != null) {
      request.header("Pennon-Needs-Upgrade", Long.toString(blocked.version()));
    }
    return request
        .header("Pennon-Client-Instance", instance)
        .header("Pennon-State-Format", STATE_FORMAT);
  }

  private HttpRequest.Builder to(int endpoint, String resource) {
    HttpRequest.Builder request =
        at(endpoint, "/v1/environments/" + encode(config.environment()) + "/" + resource);
    if (config.token().header() != null) {
      request.header("Authorization", config.token().header());
    }
    return request;
  }

  private HttpRequest.Builder at(int endpoint, String path) {
    String url = config.session().endpoints().get(endpoint) + path;
    HttpRequest.Builder request =
        HttpRequest.newBuilder(URI.create(url)).header("User-Agent", USER_AGENT);
    if (config.proxy() != null && config.proxy().authorization() != null) {
      request.header("Proxy-Authorization", config.proxy().authorization());
    }
    return request;
  }

  private static HttpRequest post(HttpRequest.Builder request, byte[] body) {
    return request
        .header("Content-Type", "application/json")
        .POST(HttpRequest.BodyPublishers.ofByteArray(body))
        .build();
  }

  private static String encode(String text) {
    return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
  }

  /**
   * HttpClient has no callback for an open connection, but it asks for the body's length when it
   * makes the request's head. That is after connecting, and necessarily before the node sees it.
   */
  private record WatchedBody(HttpRequest.BodyPublisher body, Runnable beforeWrite)
      implements HttpRequest.BodyPublisher {
    @Override
    public long contentLength() {
      beforeWrite.run();
      return body.contentLength();
    }

    @Override
    public void subscribe(Flow.Subscriber<? super ByteBuffer> subscriber) {
      body.subscribe(subscriber);
    }
  }
}
