import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import pennon.Client;
import pennon.Subject;
import pennon.SubjectFlags;
import pennon.TestClient;

/** The Java program of {@code scripts/bench clients}. */
class Program {
  static final List<String> FLAGS = numbered("flag-", 10);
  static final List<String> USERS = numbered("user-1-", 200);
  static final Map<String, String> ATTRIBUTES =
      Map.of("country", "DE", "email", "ada@customer-7.example");

  static Client flags;
  static int orders;

  static List<String> numbered(String prefix, int count) {
    return IntStream.range(0, count).mapToObj(n -> prefix + n).toList();
  }

  static int plainReads(String user) {
    Subject subject = Subject.of(user, ATTRIBUTES);
    int enabled = 0;
    for (String flag : FLAGS) {
      if (flags.isEnabled(flag, subject)) enabled++;
    }
    return enabled;
  }

  static int subjectReads(String user) {
    SubjectFlags request = flags.forSubject(Subject.of(user, ATTRIBUTES));
    int enabled = 0;
    for (String flag : FLAGS) {
      if (request.isEnabled(flag)) enabled++;
    }
    return enabled;
  }

  static void track(String user) {
    flags.forSubject(Subject.of(user)).track("buy", 1, Map.of(), "order-" + user + "-" + orders++);
  }

  static void useTestClient(Path snapshot, String user) {
    TestClient test = TestClient.fromSnapshot(snapshot).set("edited", true);
    if (!test.isEnabled("edited", user)) throw new AssertionError("the test client ignores set");
  }

  static double bestMicros(int rounds, List<String> users, Consumer<String> work) {
    long best = Long.MAX_VALUE;
    for (int round = 0; round < rounds; round++) {
      long began = System.nanoTime();
      users.forEach(work);
      best = Math.min(best, System.nanoTime() - began);
    }
    return best / 1e3 / users.size();
  }

  public static void main(String[] arguments) throws Exception {
    Path snapshot = Path.of(arguments[0]);
    long began = System.nanoTime();
    flags = Client.fromEnv().connect();
    double connectMillis = (System.nanoTime() - began) / 1e6;

    int enabled = USERS.stream().mapToInt(Program::plainReads).sum();
    if (enabled != USERS.stream().mapToInt(Program::subjectReads).sum()) {
      throw new AssertionError("forSubject gives other results");
    }
    System.out.println(enabled + " " + connectMillis);
    // The JIT compiler needs more rounds than the other programs.
    System.out.println(bestMicros(2000, USERS, Program::plainReads));
    System.out.println(bestMicros(2000, USERS, Program::subjectReads));
    System.out.println(bestMicros(20, USERS, Program::track));
    System.out.println(
        bestMicros(5, USERS.subList(0, 1), user -> useTestClient(snapshot, user)) / 1e3);
    flags.close();
  }
}
