import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Optional;
import pennon.Client;
import pennon.ClientBuilder;
import pennon.Details;
import pennon.Flags;
import pennon.Polling;
import pennon.Subject;

/** released_client.rs for a released Java client: same arguments, same output. */
final class ReleasedClient {
  private ReleasedClient() {}

  private static String describe(Flags page) {
    Details keyless = page.details("split", Subject.of(""));
    String freshness = keyless.fresh() ? "FRESH" : "STALE";
    String variant = keyless.variant().orElse("-");
    StringBuilder bits = new StringBuilder();
    for (int n = 0; n < 20; n++) {
      bits.append(page.isEnabled("split", Subject.of("user-" + n)) ? '1' : '0');
    }
    return keyless.configVersion() + " " + freshness + " " + variant + " " + bits;
  }

  public static void main(String[] arguments) throws IOException, InterruptedException {
    ClientBuilder builder =
        Client.builder(arguments[0].split(","))
            .environment("compat")
            .polling(arguments[1].equals("poll") ? Polling.ONLY : Polling.NEVER)
            .cacheFile(Path.of(arguments[2]))
            .connectTimeout(Duration.ofSeconds(30));
    Optional.ofNullable(System.getenv("PENNON_TOKEN")).ifPresent(builder::token);
    Client client = builder.connect();
    String last = "";
    while (true) {
      String line = describe(client.pin());
      if (!line.equals(last)) {
        System.out.println(line);
        last = line;
      }
      Thread.sleep(100);
    }
  }
}
