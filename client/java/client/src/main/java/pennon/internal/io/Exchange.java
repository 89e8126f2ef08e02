package pennon.internal.io;

import java.net.http.HttpClient;
import java.net.http.HttpHeaders;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Executor;
import java.util.concurrent.Flow;
import java.util.concurrent.atomic.AtomicBoolean;
import pennon.internal.json.InvalidDataException;

/**
 * One request in flight. A subclass gets the response in order on the given executor, and the next
 * bytes only when it has taken the previous ones.
 */
abstract class Exchange {
  private final Executor executor;
  private final AtomicBoolean isOver = new AtomicBoolean();
  private volatile CompletableFuture<HttpResponse<Void>> request;
  private volatile Flow.Subscription subscription;
  private volatile boolean hasHead;

  Exchange(Executor executor) {
    this.executor = executor;
  }

  abstract void onHead(int status, HttpHeaders headers);

  /** Like the other steps, it may throw {@link InvalidDataException} to fail the exchange. */
  abstract void onBytes(ByteBuffer bytes);

  abstract void onEnd();

  abstract void onFailure(Throwable cause);

  final void start(HttpClient client, HttpRequest outgoing) {
    request =
        client.sendAsync(
            outgoing,
            head -> {
              hasHead = true;
              step(() -> onHead(head.statusCode(), head.headers()));
              return new Body();
            });
    // The future completes on the common pool, which the application may keep busy. So it reports
    // only failures, for which the caller also has a deadline.
    request.whenComplete(
        (response, cause) -> {
          if (cause != null) {
            executor.execute(() -> fail(cause));
          } else if (!hasHead) {
            // A proxy refused the tunnel. HttpClient does not pass that response to the handler.
            step(() -> onHead(response.statusCode(), response.headers()));
            step(this::end);
          }
        });
  }

  /** Closes the connection if the response is unfinished. Nothing more is reported. */
  final void cancel() {
    if (isOver.compareAndSet(false, true)) {
      abort();
    }
  }

  private void abort() {
    if (subscription != null) {
      subscription.cancel();
    }
    if (request != null) {
      request.cancel(true);
    }
  }

  private void end() {
    if (isOver.compareAndSet(false, true)) {
      onEnd();
    }
  }

  private void fail(Throwable cause) {
    if (isOver.compareAndSet(false, true)) {
      abort();
      onFailure(cause);
    }
  }

  private void step(Runnable step) {
    executor.execute(
        () -> {
          try {
            if (!isOver.get()) {
              step.run();
            }
          } catch (InvalidDataException e) {
            fail(e);
          }
        });
  }

  private final class Body implements HttpResponse.BodySubscriber<Void> {
    private final CompletableFuture<Void> done = new CompletableFuture<>();

    @Override
    public CompletionStage<Void> getBody() {
      return done;
    }

    @Override
    public void onSubscribe(Flow.Subscription given) {
      subscription = given;
      if (isOver.get()) {
        given.cancel();
      } else {
        given.request(1);
      }
    }

    @Override
    public void onNext(List<ByteBuffer> buffers) {
      step(
          () -> {
            buffers.forEach(Exchange.this::onBytes);
            subscription.request(1);
          });
    }

    @Override
    public void onError(Throwable cause) {
      executor.execute(() -> fail(cause));
      done.completeExceptionally(cause);
    }

    @Override
    public void onComplete() {
      step(Exchange.this::end);
      done.complete(null);
    }
  }
}
