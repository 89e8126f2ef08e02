package pennon;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;
import pennon.internal.Current;
import pennon.internal.Log;
import pennon.internal.Threads;
import pennon.internal.events.Recorder;
import pennon.internal.io.Addresses;
import pennon.internal.io.CacheFormat;
import pennon.internal.io.Config;
import pennon.internal.io.LiveBackend;
import pennon.internal.io.Tls;
import pennon.internal.io.Token;
import pennon.internal.operators.Texts;
import pennon.internal.session.Clock;
import pennon.internal.session.Event;
import pennon.internal.session.Nanos;
import pennon.internal.session.Session;
import pennon.internal.usage.Counts;

/**
 * The options of a {@link Client}. {@link #connect} and {@link #start} validate them and throw
 * {@link IllegalArgumentException}. Not thread-safe.
 */
public final class ClientBuilder {
  private static final int ENDPOINTS_MAX = 64;
  private static final int CLIENT_ID_BYTES_MAX = 256;
  private static final int HOST_BYTES_MAX = 48;

  private final List<String> urls;
  private List<String> fallbackUrls = List.of();
  private String environment;
  private String application;
  private String clientId;
  private String service;
  private String serviceVersion;
  private String host;
  private boolean isOnDemand;
  private boolean hasLiveReview = true;
  private Supplier<Token> token = Token::none;
  private Supplier<SSLContext> tls = () -> null;
  private String proxy;
  private Path cacheFile;
  private byte[] bootstrap;
  private Duration stalenessMax;
  private StalePolicy stalePolicy = StalePolicy.SERVE_LAST_GOOD;
  private Polling polling = Polling.AUTO;
  private ExposureMode exposures = ExposureMode.AUTOMATIC;
  private int exposureCapacity = Recorder.CAPACITY_DEFAULT;
  private Duration connectTimeout = Duration.ofSeconds(10);

  ClientBuilder(List<String> given) {
    urls = split(given);
  }

  private static List<String> split(List<String> lists) {
    return lists.stream()
        .flatMap(list -> Arrays.stream(list.split(",")))
        .filter(url -> !url.isBlank())
        .toList();
  }

  static ClientBuilder fromVariables(Map<String, String> variables) {
    Function<String, Optional<String>> variable =
        name ->
            Optional.ofNullable(variables.get(name))
                .map(String::strip)
                .filter(value -> !value.isEmpty());
    String urls =
        variable
            .apply("PENNON_URL")
            .orElseThrow(() -> new IllegalArgumentException("PENNON_URL is not set"));
    ClientBuilder builder = new ClientBuilder(List.of(urls));
    variable.apply("PENNON_FALLBACK_URL").ifPresent(builder::fallbackUrls);
    variable.apply("PENNON_ENV").ifPresent(builder::environment);
    variable.apply("PENNON_TOKEN_FILE").map(Path::of).ifPresent(builder::tokenFile);
    variable.apply("PENNON_TOKEN").ifPresent(builder::token);
    variable.apply("PENNON_CA_FILE").map(Path::of).ifPresent(builder::caFile);
    variable.apply("PENNON_PROXY").ifPresent(builder::proxy);
    builder.onDemand(variable.apply("PENNON_ON_DEMAND").orElse("").matches("(?i)1|true"));
    builder.liveReview(!variable.apply("PENNON_LIVE_REVIEW").orElse("").matches("(?i)0|false"));
    return builder;
  }

  /**
   * Nodes that are used only while none of the builder's URLs is fresh, such as those of another
   * region. Each argument is a URL, or several separated by commas.
   */
  public ClientBuilder fallbackUrls(String... urls) {
    return fallbackUrls(List.of(urls));
  }

  /** As {@link #fallbackUrls(String...)}. */
  public ClientBuilder fallbackUrls(List<String> urls) {
    fallbackUrls = split(urls);
    return this;
  }

  /** The environment whose flags are evaluated. Required. */
  public ClientBuilder environment(String key) {
    environment = Objects.requireNonNull(key, "environment");
    return this;
  }

  /** Receives only this application's flags. */
  public ClientBuilder application(String key) {
    application = Objects.requireNonNull(key, "application");
    return this;
  }

  /** The name in receipts. The default has the host name and the process id. */
  public ClientBuilder clientId(String id) {
    clientId = Objects.requireNonNull(id, "clientId");
    return this;
  }

  /**
   * Names this program in usage reports. The default is {@code OTEL_SERVICE_NAME}, or else the name
   * of the jar or main class.
   */
  public ClientBuilder service(String name) {
    service = Objects.requireNonNull(name, "service");
    return this;
  }

  /**
   * The version of this program, for the list of clients and for changes that wait for a deploy.
   * The default is {@code service.version} in {@code OTEL_RESOURCE_ATTRIBUTES}. Rules cannot see
   * it.
   */
  public ClientBuilder serviceVersion(String version) {
    serviceVersion = Objects.requireNonNull(version, "serviceVersion");
    return this;
  }

  /**
   * Sets the attribute {@code $host}, and names this machine in the list of clients. The default is
   * {@code PENNON_HOST}, or else the host name.
   */
  public ClientBuilder host(String name) {
    host = Objects.requireNonNull(name, "host");
    return this;
  }

  /**
   * Marks a process that can be frozen or discarded without notice, such as a serverless function.
   * Nodes do not wait for its receipts or warn when it disappears, and {@link Client#flush()} also
   * sends its evaluation counts.
   */
  public ClientBuilder onDemand(boolean onDemand) {
    isOnDemand = onDemand;
    return this;
  }

  /**
   * Whether the client evaluates proposed changes beside the served flags and reports the counts.
   * The default is true.
   */
  public ClientBuilder liveReview(boolean enabled) {
    hasLiveReview = enabled;
    return this;
  }

  /** A server token. It replaces a {@link #tokenFile}. */
  public ClientBuilder token(String secret) {
    Objects.requireNonNull(secret, "token");
    token = () -> Token.of(secret);
    return this;
  }

  /** A file with the token. It is read again when a node rejects the token. */
  public ClientBuilder tokenFile(Path file) {
    Objects.requireNonNull(file, "tokenFile");
    token = () -> Token.ofFile(file);
    return this;
  }

  /** Trusts the certificates in this PEM file instead of the JVM's. */
  public ClientBuilder caFile(Path file) {
    Objects.requireNonNull(file, "caFile");
    tls = () -> Tls.trusting(file);
    return this;
  }

  /** Uses this context for https URLs. It replaces a {@link #caFile}. */
  public ClientBuilder sslContext(SSLContext context) {
    Objects.requireNonNull(context, "sslContext");
    tls = () -> context;
    return this;
  }

  /**
   * Connects through {@code http://[user:password@]host[:port]} instead of the JVM's default proxy.
   * For https URLs, Java sends the password only if it runs with {@code
   * -Djdk.http.auth.tunneling.disabledSchemes=}.
   */
  public ClientBuilder proxy(String url) {
    proxy = Objects.requireNonNull(url, "proxy");
    return this;
  }

  /** Saves the snapshot, so that the process can restart during an outage. */
  public ClientBuilder cacheFile(Path file) {
    cacheFile = Objects.requireNonNull(file, "cacheFile");
    return this;
  }

  /** Starts from a cache file's bytes, or the body of {@code GET …/snapshot}. */
  public ClientBuilder bootstrap(byte[] bytes) {
    bootstrap = bytes.clone();
    return this;
  }

  /** A staleness bound that applies if it is stricter than the environment's. */
  public ClientBuilder stalenessMax(Duration bound) {
    stalenessMax = Objects.requireNonNull(bound, "stalenessMax");
    return this;
  }

  /** The default is {@link StalePolicy#SERVE_LAST_GOOD}. */
  public ClientBuilder stalePolicy(StalePolicy policy) {
    stalePolicy = Objects.requireNonNull(policy, "stalePolicy");
    return this;
  }

  /** The default is {@link Polling#AUTO}. */
  public ClientBuilder polling(Polling mode) {
    polling = Objects.requireNonNull(mode, "polling");
    return this;
  }

  /** The default is {@link ExposureMode#AUTOMATIC}. */
  public ClientBuilder exposures(ExposureMode mode) {
    exposures = Objects.requireNonNull(mode, "exposures");
    return this;
  }

  /** How many events can wait for upload: 1 to 10,000,000, by default 250,000. */
  public ClientBuilder exposureCapacity(int events) {
    exposureCapacity = events;
    return this;
  }

  /** How long {@link #connect} waits for the first snapshot. The default is 10 seconds. */
  public ClientBuilder connectTimeout(Duration timeout) {
    connectTimeout = Objects.requireNonNull(timeout, "connectTimeout");
    return this;
  }

  /**
   * Starts the client and waits for a snapshot from a node, the cache or the bootstrap bytes.
   *
   * @throws IOException with the reason, after the connect timeout; at once for a rejected token,
   *     an unknown environment or a failure of the client's own thread
   */
  public Client connect() throws IOException, InterruptedException {
    Client client = start();
    try {
      client.awaitStart(connectTimeout, endpoints().size());
      return client;
    } catch (IOException | InterruptedException e) {
      client.close();
      throw e;
    }
  }

  /** Starts the client without waiting. Evaluations return defaults until a snapshot arrives. */
  public Client start() {
    validate();
    if (stalenessMax != null && stalenessMax.compareTo(Duration.ofSeconds(4)) < 0) {
      Log.warn(
          "stalenessMax is below 4 s, but nodes send a heartbeat only every 2 s, so results can turn stale on a healthy cluster; lower the environment's staleness bound instead");
    }
    List<String> endpoints = endpoints();
    Session.Settings session =
        new Session.Settings(
            environment,
            endpoints,
            endpoints.size() - urls.size(),
            stalenessMax == null ? Nanos.NEVER : Nanos.of(stalenessMax),
            polling,
            /* preloads= */ true);
    Config config =
        new Config(
            session,
            application,
            clientId == null ? defaultClientId() : clientId,
            name(service, "OTEL_SERVICE_NAME", ClientBuilder::programName),
            ServiceVersion.of(serviceVersion, System.getenv("OTEL_RESOURCE_ATTRIBUTES")),
            name(host, "PENNON_HOST", ClientBuilder::hostName),
            isOnDemand,
            hasLiveReview,
            token.get(),
            tls.get(),
            proxy == null ? null : Addresses.proxy(proxy),
            cacheFile);
    Event.Restored restored =
        bootstrap == null ? null : new CacheFormat(environment, application).bootstrap(bootstrap);
    Clock clock = new Clock();
    Recorder recorder = new Recorder(exposures, exposureCapacity, Counts.cut(config.host()));
    Current current = new Current(Threads.pool("callback"));
    LiveBackend backend = new LiveBackend(config, clock, current, recorder);
    backend.start(restored);
    return new Client(
        environment, clock, stalePolicy, recorder, current, backend, /* readLog= */ null);
  }

  /** The first choices, and then the fallbacks that are not among them. */
  private List<String> endpoints() {
    List<String> firstChoices = urls.stream().map(Addresses::endpoint).toList();
    Stream<String> fallbacks =
        fallbackUrls.stream()
            .map(Addresses::endpoint)
            .distinct()
            .filter(url -> !firstChoices.contains(url));
    return Stream.concat(firstChoices.stream(), fallbacks).toList();
  }

  private void validate() {
    require(!urls.isEmpty(), "no endpoint is configured");
    int count = urls.size() + fallbackUrls.size();
    require(count <= ENDPOINTS_MAX, "too many endpoints: " + count + ", at most " + ENDPOINTS_MAX);
    require(
        environment != null, "no environment is configured; call environment() or set PENNON_ENV");
    Keys.check("environment", environment);
    if (application != null) {
      Keys.check("application", application);
    }
    require(
        clientId == null
            || (!clientId.isEmpty()
                && Texts.fits(clientId, CLIENT_ID_BYTES_MAX)
                && Texts.wellFormed(clientId).equals(clientId)),
        "a client id must be 1 to 256 bytes of valid Unicode");
    require(stalenessMax == null || !stalenessMax.isNegative(), "stalenessMax cannot be negative");
    require(!connectTimeout.isNegative(), "connectTimeout cannot be negative");
    require(
        exposureCapacity >= 1 && exposureCapacity <= Recorder.CAPACITY_MAX,
        "the exposure capacity must be from 1 to " + Recorder.CAPACITY_MAX);
    require(cacheFile == null || cacheFile.getFileName() != null, "cacheFile must name a file");
  }

  private static void require(boolean isValid, String message) {
    if (!isValid) {
      throw new IllegalArgumentException(message);
    }
  }

  private static String defaultClientId() {
    String suffix = HexFormat.of().toHexDigits(ThreadLocalRandom.current().nextInt());
    return Texts.truncate(hostName(), HOST_BYTES_MAX)
        + "-"
        + ProcessHandle.current().pid()
        + "-"
        + suffix;
  }

  private static String name(String option, String variable, Supplier<String> otherwise) {
    String name = option == null || option.isEmpty() ? System.getenv(variable) : option;
    return name == null || name.isBlank() ? otherwise.get() : name.strip();
  }

  /** Leaves out the command's arguments, which may be secret. */
  private static String programName() {
    String command = System.getProperty("sun.java.command", "java");
    // With -jar, the class path is the jar. Its path may have spaces.
    String jar = System.getProperty("java.class.path", "");
    boolean isJar = jar.endsWith(".jar") && command.startsWith(jar);
    return isJar ? new File(jar).getName().replaceFirst("\\.jar$", "") : command.split(" ", 2)[0];
  }

  /** InetAddress.getLocalHost would wait for DNS. */
  private static String hostName() {
    try {
      return Files.readString(Path.of("/proc/sys/kernel/hostname")).strip();
    } catch (IOException e) {
      return System.getenv()
          .getOrDefault("HOSTNAME", System.getenv().getOrDefault("COMPUTERNAME", "java"));
    }
  }
}
