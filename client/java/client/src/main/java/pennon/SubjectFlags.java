package pennon;

import java.util.Map;
import java.util.OptionalLong;
import java.util.SortedMap;
import java.util.function.Function;
import java.util.function.Predicate;

/**
 * A {@link Client#pin pin} with one subject, from {@link Client#forSubject}. Make a new one for
 * each request. Threads can share it.
 *
 * <pre>{@code
 * SubjectFlags request = flags.forSubject(user);
 * if (request.isEnabled("checkout.new-ui")) {
 *   request.track("checkout");
 * }
 * }</pre>
 */
public final class SubjectFlags {
  private final Client client;
  private final Pin pin;
  private final Subject subject;

  SubjectFlags(Client client, Subject subject) {
    this.client = client;
    this.subject = subject;
    pin = new Pin(client, subject);
  }

  /** As {@link Flags#isEnabled(String, Subject)}. */
  public boolean isEnabled(String flag) {
    return pin.isEnabled(flag, subject);
  }

  /** As {@link Flags#getBoolean(String, Subject, boolean)}. */
  public boolean getBoolean(String flag, boolean defaultValue) {
    return pin.getBoolean(flag, subject, defaultValue);
  }

  /** As {@link Flags#getString(String, Subject, String)}. */
  public String getString(String flag, String defaultValue) {
    return pin.getString(flag, subject, defaultValue);
  }

  /** As {@link Flags#getInt(String, Subject, int)}. */
  public int getInt(String flag, int defaultValue) {
    return pin.getInt(flag, subject, defaultValue);
  }

  /** As {@link Flags#getLong(String, Subject, long)}. */
  public long getLong(String flag, long defaultValue) {
    return pin.getLong(flag, subject, defaultValue);
  }

  /** As {@link Flags#getDouble(String, Subject, double)}. */
  public double getDouble(String flag, double defaultValue) {
    return pin.getDouble(flag, subject, defaultValue);
  }

  /** As {@link Flags#getJson(String, Subject, Object)}. */
  public Object getJson(String flag, Object defaultValue) {
    return pin.getJson(flag, subject, defaultValue);
  }

  /** As {@link Flags#getJson(String, Subject, Object, Function)}. */
  public <T> T getJson(String flag, T defaultValue, Function<Object, ? extends T> convert) {
    return pin.getJson(flag, subject, defaultValue, convert);
  }

  /** As {@link Flags#details(String, Subject)}. */
  public Details details(String flag) {
    return pin.details(flag, subject);
  }

  /** As {@link Flags#typedDetails(String, Subject, Predicate)}. */
  public Details typedDetails(String flag, Predicate<Object> fits) {
    return pin.typedDetails(flag, subject, fits);
  }

  /** As {@link Flags#booleanDetails(String, Subject, boolean)}. */
  public Details booleanDetails(String flag, boolean defaultValue) {
    return pin.booleanDetails(flag, subject, defaultValue);
  }

  /** As {@link Flags#recordExposure(String, Subject)}. */
  public Details recordExposure(String flag) {
    return pin.recordExposure(flag, subject);
  }

  /** As {@link Flags#allFlags(Subject)}. */
  public SortedMap<String, Details> allFlags() {
    return pin.allFlags(subject);
  }

  /** As {@link Flags#browserFlags(Subject)}. */
  public String browserFlags() {
    return pin.browserFlags(subject);
  }

  /** As {@link Flags#browserFlags(Subject, String)}. */
  public String browserFlags(String application) {
    return pin.browserFlags(subject, application);
  }

  /** As {@link Flags#version()}. */
  public OptionalLong version() {
    return pin.version();
  }

  /** As {@link Client#track(String, Subject)}. */
  public void track(String metric) {
    client.track(metric, subject);
  }

  /** As {@link Client#track(String, Subject, double)}. */
  public void track(String metric, double value) {
    client.track(metric, subject, value);
  }

  /** As {@link Client#track(String, Subject, Map)}. */
  public void track(String metric, Map<String, ?> attributes) {
    client.track(metric, subject, attributes);
  }

  /** As {@link Client#track(String, Subject, double, Map)}. */
  public void track(String metric, double value, Map<String, ?> attributes) {
    client.track(metric, subject, value, attributes);
  }

  /** As {@link Client#track(String, Subject, Map, Object)}. */
  public void track(String metric, Map<String, ?> attributes, Object id) {
    client.track(metric, subject, attributes, id);
  }

  /** As {@link Client#track(String, Subject, double, Map, Object)}. */
  public void track(String metric, double value, Map<String, ?> attributes, Object id) {
    client.track(metric, subject, value, attributes, id);
  }
}
