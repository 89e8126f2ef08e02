package app;

import java.util.List;

/** The Java program of the suites. */
public final class Main {
  private Main() {}

  public static void main(String[] arguments) throws Exception {
    // As the manual says: without this, Java sends no password when it opens a tunnel.
    System.setProperty("jdk.http.auth.tunneling.disabledSchemes", "");
    switch (arguments.length == 0 ? "" : arguments[0]) {
      case "driver" -> new Driver().run();
      case "serve" -> Server.run();
      case "bench" ->
          Class.forName("app.Benchmark")
              .getDeclaredMethod("run", List.class)
              .invoke(null, List.of(arguments).subList(1, arguments.length));
      default -> {
        System.err.println("usage: app.Main driver | serve | bench (built with -Pbench)");
        System.exit(2);
      }
    }
  }
}
