package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import pennon.internal.usage.Pending;

/** A JSON flag that is read as one of the application's types. */
class TypedJsonTest {
  record Limits(int rows, List<String> plans) {}

  static final class Banner {
    private String text;

    public void setText(String text) {
      this.text = text;
    }
  }

  private static final Subject ADA = Subject.of("ada");
  private static final Limits FALLBACK = new Limits(1, List.of());

  private final ObjectMapper mapper = new ObjectMapper();
  private final TestClient flags = new TestClient();
  private final Logs logs = new Logs();

  @AfterEach
  void stop() {
    logs.close();
  }

  private Limits limits() {
    return flags.getJson("f", ADA, FALLBACK, json -> mapper.convertValue(json, Limits.class));
  }

  private List<Map<String, Object>> counts() {
    Pending pending = new Pending();
    flags.recorder.counts().collect(pending);
    return pending.due(Pending.Scope.GOODBYE).get(0).counts();
  }

  @Test
  void aValueBecomesARecordAndIsAnExposure() {
    flags.set("f", Map.of("rows", 50, "plans", List.of("pro"))).setTracked("f", true);
    assertEquals(new Limits(50, List.of("pro")), limits());
    assertEquals(1, flags.exposures().size());
  }

  @Test
  void aValueBecomesABean() {
    flags.set("f", Map.of("text", "Sale"));
    Banner banner = flags.getJson("f", ADA, null, json -> mapper.convertValue(json, Banner.class));
    assertEquals("Sale", banner.text);
  }

  @Test
  void aMissingFlagGivesTheDefault() {
    assertSame(FALLBACK, limits());
    assertEquals(List.of(Map.of("flag", "f", "result", "not_found", "count", 1L)), counts());
  }

  @Test
  void aValueThatDoesNotFitGivesTheDefaultAndCountsAsAWrongType() {
    flags.set("f", Map.of("rows", "many")).setTracked("f", true);
    assertSame(FALLBACK, limits());
    assertSame(FALLBACK, flags.getJson("f", ADA, FALLBACK, json -> null));
    assertEquals(List.of(Map.of("flag", "f", "result", "wrong_type", "count", 2L)), counts());
    assertEquals(List.of(), flags.exposures());
  }

  @Test
  void aFailedConversionIsLoggedOnceWithItsCause() {
    flags.set("f", Map.of("rows", "many"));
    limits();
    limits();
    assertEquals(1, logs.count("returning the default"));
    assertEquals(1, logs.count("Cannot deserialize value of type `int`"));
  }
}
