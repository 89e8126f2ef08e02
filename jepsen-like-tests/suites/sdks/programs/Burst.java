import com.google.common.collect.ImmutableList;
import com.google.common.collect.ImmutableMap;
import dev.openfeature.contrib.providers.ofrep.OfrepProvider;
import dev.openfeature.contrib.providers.ofrep.OfrepProviderOptions;
import dev.openfeature.sdk.MutableContext;
import dev.openfeature.sdk.OpenFeatureAPI;
import java.time.Duration;
import java.util.Collections;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.Executors;

/** Reads a flag with OpenFeature's OFREP provider in three bursts, and counts the results. */
public class Burst {
  private static final int THREADS = 500;

  public static void main(String[] args) throws Exception {
    var options =
        OfrepProviderOptions.builder()
            .baseUrl(System.getenv("PENNON_URL"))
            .headers(ImmutableMap.of("Pennon-Environment", ImmutableList.of("production")))
            .requestTimeout(Duration.ofMinutes(2))
            .build();
    var api = OpenFeatureAPI.getInstance();
    api.setProviderAndWait(OfrepProvider.constructProvider(options));
    var flags = api.getClient();
    var user = new MutableContext("user-42");
    // This opens the HTTP/2 connection that all threads then share.
    flags.getBooleanValue("checkout.new-ui", true, user);

    var start = new CyclicBarrier(THREADS);
    Callable<String> read =
        () -> {
          start.await();
          var details = flags.getBooleanDetails("checkout.new-ui", true, user);
          return details.getValue() + " " + details.getReason();
        };
    var pool = Executors.newFixedThreadPool(THREADS);
    var counts = new TreeMap<String, Integer>();
    for (var result : pool.invokeAll(Collections.nCopies(3 * THREADS, read))) {
      counts.merge(result.get(), 1, Integer::sum);
    }
    System.out.println(counts);
    pool.shutdown();
    api.shutdown();
  }
}
