package pennon.internal.io;

import static pennon.internal.session.Nanos.SECOND;

import java.net.http.HttpHeaders;
import java.net.http.HttpRequest;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import pennon.internal.session.Clock;
import pennon.internal.usage.Counts;
import pennon.internal.usage.Pending;
import pennon.internal.usage.Pending.Delivery;

/** Sends the counts: new results soon after the start, then all every minute, and at the end. */
final class UsageReporter {
  private static final long INTERVAL_MAX = 60 * SECOND;
  static final long REQUEST_MAX = 3 * SECOND;

  /** For all endpoints together. */
  private static final long GOODBYE_MAX = 5 * SECOND;

  private static final Set<Integer> NOT_COUNTED_STATUSES = Set.of(401, 403, 404, 408, 429);

  /** Makes a request and waits for the response. */
  interface Send {
    Fetch.Response send(HttpRequest request, long timeout) throws InterruptedException;
  }

  private final Clock clock;
  private final Requests requests;
  private final Connection connection;
  private final Counts counts;
  private final Send send;
  private final Pending pending = new Pending();
  private long dueAt;
  private long interval;

  UsageReporter(Clock clock, Requests requests, Connection connection, Counts counts, Send send) {
    this.clock = clock;
    this.requests = requests;
    this.connection = connection;
    this.counts = counts;
    this.send = send;
  }

  synchronized void reportIfDue() throws InterruptedException {
    if (clock.now() < dueAt) {
      return;
    }
    collect();
    Integer endpoint = connection.usageEndpoint();
    if (endpoint == null) {
      dueAt = clock.now() + SECOND;
      return;
    }
    interval = Math.min(Math.max(interval * 2, SECOND), INTERVAL_MAX);
    dueAt = clock.now() + interval;
    report(
        endpoint,
        interval < INTERVAL_MAX ? Pending.Scope.UNREPORTED : Pending.Scope.EVERYTHING,
        Long.MAX_VALUE);
  }

  synchronized void reportAll() throws InterruptedException {
    Integer endpoint = connection.usageEndpoint();
    if (endpoint != null) {
      collect();
      report(endpoint, Pending.Scope.EVERYTHING, Long.MAX_VALUE);
    }
  }

  /** Tries the last endpoint first, and then the others. */
  synchronized void sayGoodbye(int endpoints) throws InterruptedException {
    Integer last = connection.usageEndpoint();
    if (last == null) {
      return;
    }
    collect();
    // A report after the goodbye would list the client again, so none follows soon.
    dueAt = clock.now() + INTERVAL_MAX;
    long deadline = clock.now() + GOODBYE_MAX;
    for (int n = 0; n < endpoints && clock.now() < deadline; n++) {
      if (report((last + n) % endpoints, Pending.Scope.GOODBYE, deadline)) {
        return;
      }
    }
  }

  private void collect() {
    counts.collect(pending);
    pending.limit(connection::hasFlag);
  }

  /** False if a request failed. */
  private boolean report(int endpoint, Pending.Scope scope, long deadline)
      throws InterruptedException {
    for (Pending.Report report : pending.due(scope)) {
      // An interrupted request may have arrived.
      Delivery delivery = Delivery.UNCERTAIN;
      try {
        delivery = deliver(endpoint, report, Math.min(REQUEST_MAX, deadline - clock.now()));
      } finally {
        pending.settle(report, delivery);
      }
      if (delivery == Delivery.NOT_COUNTED || delivery == Delivery.UNCERTAIN) {
        return false;
      }
    }
    return true;
  }

  private Delivery deliver(int endpoint, Pending.Report report, long timeout)
      throws InterruptedException {
    AtomicBoolean isConnected = new AtomicBoolean();
    Fetch.Response response =
        send.send(requests.usage(endpoint, report, () -> isConnected.set(true)), timeout);
    if (response.failure() == null) {
      return Delivery.COUNTED;
    }
    boolean isRefused =
        NOT_COUNTED_STATUSES.contains(response.status())
            || (response.status() == 503 && isFromNode(response.headers()));
    return isRefused || !isConnected.get() ? Delivery.NOT_COUNTED : Delivery.UNCERTAIN;
  }

  private static boolean isFromNode(HttpHeaders headers) {
    return headers.firstValue("Pennon-Version").isPresent()
        || headers.firstValue("Content-Type").orElse("").startsWith("application/problem+json");
  }
}
