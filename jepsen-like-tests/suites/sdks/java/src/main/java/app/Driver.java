package app;

import dev.openfeature.sdk.OpenFeatureAPI;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeoutException;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import pennon.Client;
import pennon.ClientBuilder;
import pennon.ExposureMode;
import pennon.Polling;
import pennon.StalePolicy;
import pennon.Subject;
import pennon.openfeature.PennonProvider;

/**
 * Calls the client for conftest.py: a line {@code [method, ...arguments]} in, a line of JSON out.
 */
final class Driver {
  private final List<String> changed = new CopyOnWriteArrayList<>();
  private Client client;
  private List<?> call;

  void run() throws IOException, InterruptedException {
    BufferedReader in =
        new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = in.readLine(); line != null; line = in.readLine()) {
      call = (List<?>) Json.read(line);
      System.out.writeBytes(Json.write(reply()));
      System.out.println();
    }
    // Its idle threads would keep the JVM alive for a minute.
    OpenFeatureAPI.getInstance().shutdown();
  }

  private Map<String, Object> reply() throws InterruptedException {
    try {
      return Collections.singletonMap("result", result());
    } catch (IllegalArgumentException e) {
      return Map.of("error", e.getMessage(), "name", "ValueError");
    } catch (IOException e) {
      return Map.of("error", e.getMessage(), "name", "ConnectionError");
    } catch (TimeoutException e) {
      return Map.of("error", e.getMessage(), "name", "TimeoutError");
    }
  }

  private Object result() throws IOException, InterruptedException, TimeoutException {
    return switch (text(0)) {
      case "changed" -> changed;
      case "is_enabled" -> client.isEnabled(text(1), subject(2));
      case "get_bool" -> client.getBoolean(text(1), subject(2), (Boolean) at(4));
      case "get_str" -> client.getString(text(1), subject(2), text(4));
      case "get_int" -> client.getLong(text(1), subject(2), number(4).longValue());
      case "get_float" -> client.getDouble(text(1), subject(2), number(4).doubleValue());
      case "get_json" -> client.getJson(text(1), subject(2), at(4));
      case "details" -> Results.of(client.details(text(1), subject(2)));
      case "record_exposure" -> Results.of(client.recordExposure(text(1), subject(2)));
      case "all_flags" ->
          client.allFlags(subject(1)).entrySet().stream()
              .collect(Collectors.toMap(Map.Entry::getKey, flag -> Results.of(flag.getValue())));
      case "browser_flags" -> client.browserFlags(subject(1), text(3));
      case "provider_details" -> Features.details(client, text(1), text(2), at(3), at(4));
      case "version" -> Results.orNull(client.version());
      case "status" -> Results.of(client.status());
      case "flush" -> client.flush(seconds(at(1), 5));
      case "provider_state" -> OpenFeatureAPI.getInstance().getClient().getProviderState().name();
      default -> {
        act();
        yield null;
      }
    };
  }

  private void act() throws IOException, InterruptedException, TimeoutException {
    switch (text(0)) {
      case "connect" -> connect();
      case "close" -> client.close();
      case "wait_for" -> client.waitFor(number(1).longValue(), seconds(at(2), 10));
      case "wait_until_fresh" -> client.waitUntilFresh(seconds(at(1), 10));
      case "evaluate_many" ->
          IntStream.range(0, number(2).intValue())
              .forEach(n -> client.isEnabled(text(1), "user-" + n));
      case "track" -> {
        if (at(3) == null) {
          client.track(text(1), Subject.of(at(2)), Json.object(at(4)), at(5));
        } else {
          client.track(
              text(1), Subject.of(at(2)), number(3).doubleValue(), Json.object(at(4)), at(5));
        }
      }
      case "set_provider" ->
          OpenFeatureAPI.getInstance().setProviderAndWait(new PennonProvider(client));
      case "shut_down_provider" -> OpenFeatureAPI.getInstance().shutdown();
      default -> throw new IllegalArgumentException("unknown method " + text(0));
    }
  }

  private void connect() throws IOException, InterruptedException {
    ClientBuilder builder =
        at(1) instanceof List<?> urls
            ? Client.builder(urls.stream().map(String.class::cast).toList())
            : Client.builder(text(1));
    Map<String, Object> options = Json.object(at(2));
    boolean waits = options.getOrDefault("connect_timeout", 10) != null;
    options.values().removeIf(Objects::isNull);
    options.forEach((name, value) -> configure(builder, name, value));
    client = waits ? builder.connect() : builder.start();
    client.onChange(change -> changed.addAll(change.flags()));
  }

  private static void configure(ClientBuilder builder, String option, Object value) {
    String text = value.toString();
    switch (option) {
      case "fallback_urls" ->
          builder.fallbackUrls(((List<?>) value).stream().map(String.class::cast).toList());
      case "environment" -> builder.environment(text);
      case "application" -> builder.application(text);
      case "client_id" -> builder.clientId(text);
      case "service" -> builder.service(text);
      case "service_version" -> builder.serviceVersion(text);
      case "host" -> builder.host(text);
      case "on_demand" -> builder.onDemand((Boolean) value);
      case "live_review" -> builder.liveReview((Boolean) value);
      case "token" -> builder.token(text);
      case "token_file" -> builder.tokenFile(Path.of(text));
      case "ca_file" -> builder.caFile(Path.of(text));
      case "proxy" -> builder.proxy(text);
      case "cache_file" -> builder.cacheFile(Path.of(text));
      case "bootstrap" -> builder.bootstrap(text.getBytes(StandardCharsets.UTF_8));
      case "staleness_max" -> builder.stalenessMax(seconds(value, 0));
      case "stale_policy" -> builder.stalePolicy(choice(StalePolicy.values(), text));
      case "polling" -> builder.polling(choice(Polling.values(), text));
      case "exposures" -> builder.exposures(choice(ExposureMode.values(), text));
      case "exposure_capacity" -> builder.exposureCapacity(Integer.parseInt(text));
      case "connect_timeout" -> builder.connectTimeout(seconds(value, 0));
      default -> throw new IllegalArgumentException("unknown option " + option);
    }
  }

  private static <T extends Enum<T>> T choice(T[] choices, String name) {
    return Stream.of(choices)
        .filter(choice -> choice.name().equalsIgnoreCase(name.replace('-', '_')))
        .findAny()
        .orElseThrow(() -> new IllegalArgumentException("unknown choice " + name));
  }

  private static Duration seconds(Object given, int otherwise) {
    return given instanceof Number seconds
        ? Duration.ofNanos((long) (seconds.doubleValue() * 1e9))
        : Duration.ofSeconds(otherwise);
  }

  private Object at(int index) {
    return index < call.size() ? call.get(index) : null;
  }

  private String text(int index) {
    return (String) at(index);
  }

  private Number number(int index) {
    return (Number) at(index);
  }

  /** A key, and after it the attributes. */
  private Subject subject(int index) {
    return Subject.of(index < call.size() ? at(index) : "", Json.object(at(index + 1)));
  }
}
