package pennon.internal.events;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.math.BigDecimal;
import java.util.Map;
import java.util.UUID;
import org.junit.jupiter.api.Test;

class EventIdsTest {
  @Test
  void numbersAreWrittenAsInJavaScript() {
    Map<Number, String> texts =
        Map.ofEntries(
            Map.entry(1042, "1042"),
            Map.entry(1042.0, "1042"),
            Map.entry(-0.0, "0"),
            Map.entry(Long.MAX_VALUE, "9223372036854775807"),
            Map.entry(new BigDecimal("10.50"), "10.5"),
            Map.entry(1e20, "100000000000000000000"),
            Map.entry(1.5e21, "1.5e+21"),
            Map.entry(1e-6, "0.000001"),
            Map.entry(-1e-7, "-1e-7"));
    texts.forEach((number, text) -> assertEquals(text, EventIds.asText(number)));
  }

  @Test
  void aUuidIsItsText() {
    assertEquals("00000000-0000-0000-0000-000000000007", EventIds.asText(new UUID(0, 7)));
  }

  @Test
  void anEmptyOrUnusableIdIsNone() {
    assertNull(EventIds.asText(""));
    assertNull(EventIds.asText(new Object()));
    assertNull(EventIds.asText(Double.NaN));
  }

  @Test
  void aGeneratedIdIsValidAndRandom() {
    String longest = EventIds.randomPrefix() + "-" + Long.MAX_VALUE;
    assertEquals(longest, EventIds.encode(longest));
    assertNotEquals(EventIds.randomPrefix(), EventIds.randomPrefix());
  }
}
