package app;

import com.launchdarkly.logging.Logs;
import com.launchdarkly.sdk.LDContext;
import com.launchdarkly.sdk.server.Components;
import com.launchdarkly.sdk.server.LDClient;
import com.launchdarkly.sdk.server.LDConfig;
import com.launchdarkly.sdk.server.integrations.FileData;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.lang.management.MemoryMXBean;
import java.lang.management.ThreadMXBean;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.function.IntPredicate;
import java.util.stream.DoubleStream;
import java.util.stream.Stream;
import pennon.Client;
import pennon.Subject;
import pennon.SubjectFlags;

/** Times Pennon beside LaunchDarkly's SDK, which reads a file and sends no events. */
final class Benchmark {
  private static final int WARMUP_ROUNDS = 10;
  private static final int PASSES = 100;
  private static final int READS_PER_REQUEST = 10;

  private record User(
      String key, String country, String email, String app, int seats, String plan, boolean beta) {
    static User of(Object json) {
      List<?> pair = (List<?>) json;
      Map<String, Object> fields = Json.object(pair.get(1));
      return new User(
          (String) pair.get(0),
          (String) fields.get("country"),
          (String) fields.get("email"),
          (String) fields.get("app"),
          (Integer) fields.get("seats"),
          (String) fields.get("plan"),
          (Boolean) fields.get("beta"));
    }

    Subject subject() {
      return Subject.builder(key)
          .set("country", country)
          .set("email", email)
          .set("app", app)
          .set("seats", seats)
          .set("plan", plan)
          .set("beta", beta)
          .build();
    }

    LDContext context() {
      return LDContext.builder(key)
          .set("country", country)
          .set("email", email)
          .set("app", app)
          .set("seats", seats)
          .set("plan", plan)
          .set("beta", beta)
          .build();
    }
  }

  private record Case(String name, IntPredicate pennon, IntPredicate darkly) {}

  private Benchmark() {}

  /**
   * {@code evaluate URL FOLDER ROUNDS}, {@code start-pennon URL} or {@code start-launchdarkly
   * FOLDER}.
   */
  static void run(List<String> arguments) throws Exception {
    if (arguments.get(0).equals("evaluate")) {
      Path folder = Path.of(arguments.get(2));
      try (Client pennon = pennon(arguments.get(1));
          LDClient darkly = darkly(folder)) {
        Map<String, Object> workload =
            Json.object(Json.read(Files.readString(folder.resolve("workload.json"))));
        User[] users = users(workload.get("subjects"));
        compareAnswers(pennon, darkly, users(workload.get("probes")), users);
        time(pennon, darkly, users, Integer.parseInt(arguments.get(3)));
      }
    } else {
      start(arguments.get(0).equals("start-pennon"), arguments.get(1));
    }
  }

  private static Client pennon(String url) throws IOException, InterruptedException {
    return Client.builder(url)
        .environment("production")
        .connectTimeout(Duration.ofMinutes(1))
        .connect();
  }

  private static LDClient darkly(Path folder) {
    return new LDClient(
        "none",
        new LDConfig.Builder()
            .dataSource(FileData.dataSource().filePaths(folder.resolve("launchdarkly.json")))
            .events(Components.noEvents())
            .diagnosticOptOut(true)
            .logging(Components.logging(Logs.none()))
            .build());
  }

  private static User[] users(Object json) {
    return ((List<?>) json).stream().map(User::of).toArray(User[]::new);
  }

  /**
   * The flag {@code imported} is {@code f} with LaunchDarkly's bucketing, so every answer must
   * agree.
   */
  private static void compareAnswers(Client pennon, LDClient darkly, User[] probes, User[] users) {
    for (int n = 0; n < probes.length; n++) {
      check(pennon.isEnabled("f", probes[n].subject()) == n > 0, probes[n]);
      check(darkly.boolVariation("f", probes[n].context(), n == 0) == n > 0, probes[n]);
    }
    for (User user : users) {
      check(
          pennon.isEnabled("imported", user.subject())
              == darkly.boolVariation("f", user.context(), false),
          user);
    }
  }

  private static void time(Client pennon, LDClient darkly, User[] users, int rounds)
      throws InterruptedException {
    Subject[] subjects = Stream.of(users).map(User::subject).toArray(Subject[]::new);
    LDContext[] contexts = Stream.of(users).map(User::context).toArray(LDContext[]::new);
    List<Case> cases =
        List.of(
            new Case(
                "Build a subject and evaluate",
                n -> pennon.isEnabled("f", users[n].subject()),
                n -> darkly.boolVariation("f", users[n].context(), false)),
            new Case(
                "The same with details",
                n -> (Boolean) pennon.details("f", users[n].subject()).value().orElseThrow(),
                n -> darkly.boolVariationDetail("f", users[n].context(), false).getValue()),
            new Case(
                "Subject kept",
                n -> pennon.isEnabled("f", subjects[n]),
                n -> darkly.boolVariation("f", contexts[n], false)),
            new Case(
                "Build a subject and read ten times",
                n -> plainReads(pennon, users[n].subject()),
                n -> darklyReads(darkly, users[n].context())),
            new Case(
                "The same with forSubject",
                n -> subjectReads(pennon.forSubject(users[n].subject())),
                n -> darklyReads(darkly, users[n].context())));
    double[][][] times = new double[cases.size()][2][rounds];
    for (int round = -WARMUP_ROUNDS; round < rounds; round++) {
      for (int n = 0; n < cases.size(); n++) {
        times[n][0][Math.max(round, 0)] = cpuNanos(cases.get(n).pennon, users.length);
        times[n][1][Math.max(round, 0)] = cpuNanos(cases.get(n).darkly, users.length);
      }
    }
    for (int n = 0; n < cases.size(); n++) {
      double ours = median(times[n][0]);
      double theirs = median(times[n][1]);
      print(
          "%s, ns: Pennon %.0f, LaunchDarkly %.0f; ratio %.2f",
          cases.get(n).name, ours, theirs, ours / theirs);
    }
    scale("Two threads against one", cases.get(0).pennon, users.length, rounds);
    scale(
        "The same for a tracked flag",
        n -> pennon.isEnabled("tracked", users[n].subject()),
        users.length,
        rounds);
  }

  private static boolean plainReads(Client pennon, Subject subject) {
    boolean isEnabled = true;
    for (int read = 0; read < READS_PER_REQUEST; read++) {
      isEnabled &= pennon.isEnabled("f", subject);
    }
    return isEnabled;
  }

  private static boolean subjectReads(SubjectFlags request) {
    boolean isEnabled = true;
    for (int read = 0; read < READS_PER_REQUEST; read++) {
      isEnabled &= request.isEnabled("f");
    }
    return isEnabled;
  }

  private static boolean darklyReads(LDClient darkly, LDContext context) {
    boolean isEnabled = true;
    for (int read = 0; read < READS_PER_REQUEST; read++) {
      isEnabled &= darkly.boolVariation("f", context, false);
    }
    return isEnabled;
  }

  private static void scale(String name, IntPredicate evaluate, int count, int rounds)
      throws InterruptedException {
    double[] speedups = new double[rounds];
    for (int round = 0; round < rounds; round++) {
      speedups[round] = 2 * wallNanos(evaluate, count, 1) / wallNanos(evaluate, count, 2);
    }
    print("%s: %.2f times the throughput", name, median(speedups));
  }

  private static double cpuNanos(IntPredicate evaluate, int count) {
    ThreadMXBean threads = ManagementFactory.getThreadMXBean();
    long began = threads.getCurrentThreadCpuTime();
    loop(evaluate, count, PASSES);
    return (double) (threads.getCurrentThreadCpuTime() - began) / count / PASSES;
  }

  private static double wallNanos(IntPredicate evaluate, int count, int threads)
      throws InterruptedException {
    List<Thread> workers =
        Stream.generate(() -> new Thread(() -> loop(evaluate, count, 5 * PASSES)))
            .limit(threads)
            .toList();
    long began = System.nanoTime();
    workers.forEach(Thread::start);
    for (Thread worker : workers) {
      worker.join();
    }
    return System.nanoTime() - began;
  }

  private static void loop(IntPredicate evaluate, int count, int passes) {
    int enabled = 0;
    for (int pass = 0; pass < passes; pass++) {
      for (int n = 0; n < count; n++) {
        enabled += evaluate.test(n) ? 1 : 0;
      }
    }
    check(Math.abs((double) enabled / count / passes - 0.5) < 0.1, "the share of the split");
  }

  /** Prints the CPU seconds and the MiB that starting one engine adds to this JVM. */
  private static void start(boolean isPennon, String source) throws Exception {
    User user = new User("u", "IS", "", "", 0, "", false);
    double memory = memoryMib();
    double cpu = cpuSeconds();
    AutoCloseable engine;
    if (isPennon) {
      Client client = pennon(source);
      check(client.isEnabled("f", user.subject()), user);
      engine = client;
    } else {
      LDClient client = darkly(Path.of(source));
      check(client.boolVariation("f", user.context(), false), user);
      engine = client;
    }
    print("%.3f %.3f", cpuSeconds() - cpu, memoryMib() - memory);
    engine.close();
  }

  private static double cpuSeconds() {
    return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toMillis() / 1e3;
  }

  /** Heap and non-heap. */
  private static double memoryMib() {
    MemoryMXBean memory = ManagementFactory.getMemoryMXBean();
    memory.gc();
    return (memory.getHeapMemoryUsage().getUsed() + memory.getNonHeapMemoryUsage().getUsed())
        / 0x1p20;
  }

  private static double median(double[] values) {
    return DoubleStream.of(values).sorted().toArray()[values.length / 2];
  }

  private static void check(boolean holds, Object what) {
    if (!holds) {
      throw new AssertionError("unexpected result: " + what);
    }
  }

  private static void print(String format, Object... values) {
    System.out.println(String.format(Locale.ROOT, format, values));
  }
}
