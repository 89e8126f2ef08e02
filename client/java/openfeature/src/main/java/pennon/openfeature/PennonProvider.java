package pennon.openfeature;

import dev.openfeature.sdk.ErrorCode;
import dev.openfeature.sdk.EvaluationContext;
import dev.openfeature.sdk.EventProvider;
import dev.openfeature.sdk.ImmutableMetadata;
import dev.openfeature.sdk.Metadata;
import dev.openfeature.sdk.ProviderEvaluation;
import dev.openfeature.sdk.ProviderEvent;
import dev.openfeature.sdk.ProviderEventDetails;
import dev.openfeature.sdk.Reason;
import dev.openfeature.sdk.TrackingEventDetails;
import dev.openfeature.sdk.Value;
import dev.openfeature.sdk.exceptions.GeneralError;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Function;
import java.util.function.Predicate;
import pennon.Client;
import pennon.Details;
import pennon.Health;
import pennon.Status;
import pennon.Subject;
import pennon.Subscription;

/**
 * An OpenFeature provider that evaluates locally. It is {@code READY} while results are fresh,
 * {@code STALE} while they are not, and in {@code ERROR} without a snapshot, with a rejected token
 * or with a closed client. Shutting down flushes the client's events and leaves it open.
 */
public final class PennonProvider extends EventProvider {
  private static final String NAME = "pennon";

  /** The tracking detail that is the outcome's id, and no attribute. */
  private static final String ID_DETAIL = "pennonId";

  private static final long SNAPSHOT_WAIT_SECONDS = 10;
  private static final long FIRST_EVENT_MILLIS = 50;
  private static final long SECOND_EVENT_MILLIS = 1_000;

  private final Client client;
  private final List<Subscription> subscriptions = new ArrayList<>();

  /** The state that the SDK has; null until shortly after initialization. */
  private ProviderEvent announced;

  /** Wraps a client, which may be a {@link pennon.TestClient}. */
  public PennonProvider(Client client) {
    this.client = Objects.requireNonNull(client, "client");
  }

  @Override
  public Metadata getMetadata() {
    return () -> NAME;
  }

  /** Waits up to ten seconds for the first snapshot, but not if the token is rejected. */
  @Override
  public void initialize(EvaluationContext context) throws InterruptedException {
    CountDownLatch decided = new CountDownLatch(1);
    synchronized (this) {
      unsubscribe();
      subscriptions.add(
          client.onChange(
              change ->
                  emitProviderConfigurationChanged(
                      ProviderEventDetails.builder().flagsChanged(change.flags()).build())));
      subscriptions.add(
          client.onHealth(
              health -> {
                decided.countDown();
                announce();
              }));
    }
    if (client.status().health() == Health.NO_SNAPSHOT) {
      decided.await(SNAPSHOT_WAIT_SECONDS, TimeUnit.SECONDS);
    }
    Status status = client.status();
    boolean isFailed = status.version().isEmpty() || status.health() == Health.CLOSED;
    ProviderEvent initial = isFailed ? ProviderEvent.PROVIDER_ERROR : ProviderEvent.PROVIDER_READY;
    Thread thread = new Thread(() -> follow(initial, eventOf(status)), "pennon-provider");
    thread.setDaemon(true);
    synchronized (this) {
      // A provider that was shut down meanwhile has no subscriptions.
      if (!subscriptions.isEmpty()) {
        subscriptions.add(thread::interrupt);
        thread.start();
      }
    }
    if (isFailed) {
      throw new GeneralError(messageOf(status));
    }
  }

  /**
   * When initialization ends, the SDK sets {@code initial} and overwrites any earlier event. It
   * does not tell the provider when, so a different state is emitted after a pause, and once more
   * in case the SDK's thread was delayed.
   */
  private void follow(ProviderEvent initial, ProviderEvent actual) {
    try {
      Thread.sleep(FIRST_EVENT_MILLIS);
      announceAfter(initial);
      if (actual != initial) {
        Thread.sleep(SECOND_EVENT_MILLIS);
        announceAfter(initial);
      }
    } catch (InterruptedException e) {
      // The provider was shut down or initialized again.
    }
  }

  private synchronized void announceAfter(ProviderEvent initial) {
    if (Thread.currentThread().isInterrupted()) {
      return;
    }
    // A return to the initial state must still be emitted, if another one was.
    if (announced == null || announced == eventOf(client.status())) {
      announced = initial;
    }
    announce();
  }

  private synchronized void announce() {
    Status status = client.status();
    ProviderEvent event = eventOf(status);
    if (announced != null && event != announced) {
      announced = event;
      boolean isError = event == ProviderEvent.PROVIDER_ERROR;
      emit(
          event,
          ProviderEventDetails.builder()
              .message(isError ? messageOf(status) : null)
              .errorCode(isError ? ErrorCode.GENERAL : null)
              .build());
    }
  }

  private static ProviderEvent eventOf(Status status) {
    return switch (status.health()) {
      case FRESH -> ProviderEvent.PROVIDER_READY;
      case STALE -> ProviderEvent.PROVIDER_STALE;
      default -> ProviderEvent.PROVIDER_ERROR;
    };
  }

  private static String messageOf(Status status) {
    return status.health() == Health.CLOSED
        ? "the Pennon client is closed"
        : "cannot get flags from Pennon: " + status.lastError().orElse("no response");
  }

  @Override
  public void shutdown() {
    unsubscribe();
    try {
      client.flush();
    } catch (TimeoutException e) {
      System.getLogger(NAME).log(System.Logger.Level.WARNING, e.getMessage());
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
    super.shutdown();
  }

  private synchronized void unsubscribe() {
    subscriptions.forEach(Subscription::close);
    subscriptions.clear();
    announced = null;
  }

  @Override
  public void track(String metric, EvaluationContext context, TrackingEventDetails details) {
    Optional<Number> value = details == null ? Optional.empty() : details.getValue();
    Subject subject = Values.subject(context);
    Map<String, Object> attributes = Values.attributes(details);
    Object id = attributes.remove(ID_DETAIL);
    value.ifPresentOrElse(
        number -> client.track(metric, subject, number.doubleValue(), attributes, id),
        () -> client.track(metric, subject, attributes, id));
  }

  @Override
  public ProviderEvaluation<Boolean> getBooleanEvaluation(
      String flag, Boolean defaultValue, EvaluationContext context) {
    // Usage reports have no null default.
    if (defaultValue == null) {
      return resolve(flag, null, context, value -> value instanceof Boolean bool ? bool : null);
    }
    Details details = client.booleanDetails(flag, Values.subject(context), defaultValue);
    return evaluation(flag, details, (Boolean) details.value().orElse(defaultValue));
  }

  @Override
  public ProviderEvaluation<String> getStringEvaluation(
      String flag, String defaultValue, EvaluationContext context) {
    return resolve(
        flag, defaultValue, context, value -> value instanceof String text ? text : null);
  }

  @Override
  public ProviderEvaluation<Integer> getIntegerEvaluation(
      String flag, Integer defaultValue, EvaluationContext context) {
    return resolve(
        flag,
        defaultValue,
        context,
        value ->
            value instanceof Number number && number.doubleValue() == number.intValue()
                ? number.intValue()
                : null);
  }

  /** Overrides a method of newer SDKs, whose default is exact only up to 2^53. */
  public ProviderEvaluation<Long> getLongEvaluation(
      String flag, Long defaultValue, EvaluationContext context) {
    return resolve(flag, defaultValue, context, Values::exactLong);
  }

  @Override
  public ProviderEvaluation<Double> getDoubleEvaluation(
      String flag, Double defaultValue, EvaluationContext context) {
    return resolve(
        flag,
        defaultValue,
        context,
        value -> value instanceof Number number ? number.doubleValue() : null);
  }

  @Override
  public ProviderEvaluation<Value> getObjectEvaluation(
      String flag, Value defaultValue, EvaluationContext context) {
    return resolve(
        flag,
        defaultValue,
        context,
        value -> value instanceof Map<?, ?> || value instanceof List<?> ? Values.of(value) : null);
  }

  /** {@code convert} returns null for a value of another type. */
  private <T> ProviderEvaluation<T> resolve(
      String flag, T defaultValue, EvaluationContext context, Function<Object, T> convert) {
    AtomicReference<T> value = new AtomicReference<>();
    Predicate<Object> fits =
        given -> {
          value.setPlain(convert.apply(given));
          return value.getPlain() != null;
        };
    Details details = client.typedDetails(flag, Values.subject(context), fits);
    return evaluation(flag, details, details.value().isPresent() ? value.getPlain() : defaultValue);
  }

  /** The value is the caller's default if the details have none. */
  private <T> ProviderEvaluation<T> evaluation(String flag, Details details, T value) {
    ErrorCode error =
        switch (details.reason()) {
          case FLAG_NOT_FOUND -> ErrorCode.FLAG_NOT_FOUND;
          case NOT_READY -> ErrorCode.PROVIDER_NOT_READY;
          default ->
              details.detail().equals(Optional.of(Details.TYPE_MISMATCH))
                  ? ErrorCode.TYPE_MISMATCH
                  : null;
        };
    if (error != null) {
      String message =
          "flag "
              + flag
              + ": "
              + details
                  .detail()
                  .filter(unused -> error == ErrorCode.FLAG_NOT_FOUND)
                  .orElse(error.name());
      return ProviderEvaluation.<T>builder()
          .value(value)
          .reason(Reason.ERROR.name())
          .errorCode(error)
          .errorMessage(message)
          .build();
    }
    ImmutableMetadata.ImmutableMetadataBuilder metadata =
        ImmutableMetadata.builder()
            .addLong("config_version", details.configVersion())
            .addString("version", Long.toString(details.configVersion()))
            .addString("flagSetId", client.environment());
    details.experiment().ifPresent(key -> metadata.addString("experiment", key));
    details.detail().ifPresent(detail -> metadata.addString("detail", detail));
    details.metadata().forEach((name, entry) -> addEntry(metadata, name, entry));
    return ProviderEvaluation.<T>builder()
        .value(value)
        .variant(details.variant().orElse(null))
        .reason(reasonOf(details))
        .flagMetadata(metadata.build())
        .build();
  }

  private static void addEntry(
      ImmutableMetadata.ImmutableMetadataBuilder metadata, String name, Object value) {
    if (value instanceof Boolean isSet) {
      metadata.addBoolean(name, isSet);
    } else if (value instanceof Long integer) {
      metadata.addLong(name, integer);
    } else if (value instanceof Number number) {
      metadata.addDouble(name, number.doubleValue());
    } else {
      metadata.addString(name, value.toString());
    }
  }

  private static String reasonOf(Details details) {
    if (!details.fresh()) {
      return "STALE";
    }
    return switch (details.reason()) {
      case TARGET_MATCH, RULE_MATCH -> Reason.TARGETING_MATCH.name();
      case SPLIT, STATIC, DISABLED -> details.reason().name();
      default -> Reason.DEFAULT.name();
    };
  }
}
