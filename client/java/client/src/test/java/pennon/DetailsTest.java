package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import pennon.internal.eval.Outcome;

/** Jackson writes details without a module. */
class DetailsTest {
  private final ObjectMapper mapper = new ObjectMapper();

  private void assertWrites(String expected, Details details) throws JsonProcessingException {
    assertEquals(mapper.readTree(expected), mapper.readTree(mapper.writeValueAsString(details)));
  }

  @Test
  void jacksonWritesAResult() throws JsonProcessingException {
    TestClient flags = new TestClient().set("f", Map.of("rows", List.of(1))).setStale(true);
    assertWrites(
        """
        {"value": {"rows": [1]}, "variant": "value", "reason": "STATIC", "enabled": true,
         "ruleId": null, "experiment": null, "detail": null, "bucket": null, "exposureDue": false,
         "configVersion": 1, "metadata": {}, "version": 1, "fresh": false, "ageSeconds": 3600.0}
        """,
        flags.details("f", Subject.of("ada")));
  }

  @Test
  void jacksonWritesAResultWithoutASnapshot() throws JsonProcessingException {
    assertWrites(
        """
        {"value": null, "variant": null, "reason": "NOT_READY", "enabled": false,
         "ruleId": null, "experiment": null, "detail": null, "bucket": null, "exposureDue": false,
         "configVersion": 0, "metadata": {}, "version": null, "fresh": false, "ageSeconds": null}
        """,
        new Details(Outcome.NOT_READY, -1, null, null, 0));
  }
}
