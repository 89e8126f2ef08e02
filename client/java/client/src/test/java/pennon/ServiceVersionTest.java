package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.Objects;
import org.junit.jupiter.api.Test;
import pennon.internal.json.Fields;
import pennon.internal.usage.Counts;

/** {@link UsageReportsTest} checks the header's encoding. */
class ServiceVersionTest {
  @Test
  void theVersionIsThatOfTheConformanceKit() {
    Fields kit = Kit.read(Kit.CONFORMANCE.resolve("service-versions.json"));
    for (Fields example : kit.objects("cases")) {
      String header = Objects.requireNonNullElse(example.textOrNull("header"), "");
      String version =
          ServiceVersion.of(example.textOrNull("option"), example.textOrNull("variable"));
      assertEquals(
          URLDecoder.decode(header, StandardCharsets.UTF_8),
          Counts.cut(version),
          example.text("why"));
    }
  }
}
