import com.google.common.collect.ImmutableList;
import com.google.common.collect.ImmutableMap;
import dev.openfeature.contrib.providers.ofrep.OfrepProvider;
import dev.openfeature.contrib.providers.ofrep.OfrepProviderOptions;
import dev.openfeature.sdk.MutableContext;
import dev.openfeature.sdk.OpenFeatureAPI;

/** Evaluates a flag over OFREP with OpenFeature's Java provider. */
public class Shop {
    public static void main(String[] args) {
        var options = OfrepProviderOptions.builder()
                .baseUrl(System.getenv("PENNON_URL"))
                .headers(ImmutableMap.of(
                        "Pennon-Environment", ImmutableList.of(System.getenv("PENNON_ENV")),
                        "Authorization", ImmutableList.of("Bearer " + System.getenv().getOrDefault("PENNON_TOKEN", ""))))
                .build();
        var api = OpenFeatureAPI.getInstance();
        api.setProviderAndWait(OfrepProvider.constructProvider(options));

        var user = new MutableContext("user-42").add("country", "DE");
        var details = api.getClient().getBooleanDetails("checkout.new-ui", false, user);
        System.out.println(details.getValue() + " " + details.getReason());
        api.shutdown();
    }
}
