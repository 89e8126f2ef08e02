package pennon.internal.json;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.core.io.NumberOutput;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import pennon.Kit;
import pennon.internal.operators.Numbers;

/** Jackson is the reference. */
class JsonTest {
  private static final ObjectMapper JACKSON =
      new ObjectMapper().enable(DeserializationFeature.FAIL_ON_TRAILING_TOKENS);
  private static final String SAMPLE =
      "{\"a\": [0, -12, 1.50, -2E+3, 4e-2, true, false, null, {}, []],\r\n\t"
          + "\"b\": \"zoë 😀 \\\"\\\\\\/\\b\\f\\n\\r\\t\\u00e9\\uD83D\"}";

  @Test
  void acceptsAndRejectsWhatJacksonDoes() throws IOException {
    String alphabet = "{}[]\",:\\ \n\f-+.0159eEutn/x";
    Random random = new Random(1);
    int accepted = 0;
    for (int round = 0; round < 10_000; round++) {
      StringBuilder text = new StringBuilder(SAMPLE);
      int at = random.nextInt(text.length());
      int pick = random.nextInt(alphabet.length());
      text.replace(at, at + random.nextInt(3), alphabet.substring(pick, pick + random.nextInt(2)));
      byte[] bytes = text.toString().getBytes(StandardCharsets.UTF_8);
      Object expected;
      try {
        expected = Kit.canonical(JACKSON.readValue(bytes, Object.class));
      } catch (IOException | NumberFormatException e) {
        assertThrows(InvalidDataException.class, () -> Json.read(bytes), text::toString);
        continue;
      }
      Object read = Json.read(bytes);
      assertEquals(expected, Kit.canonical(read));
      assertEquals(expected, Kit.canonical(JACKSON.readValue(Json.write(read), Object.class)));
      accepted++;
    }
    assertTrue(accepted > 1_000 && accepted < 9_000, accepted + " accepted");
  }

  @Test
  void integersAreExact() {
    assertEquals(
        List.of(Long.MIN_VALUE, Long.MAX_VALUE, BigInteger.ONE.shiftLeft(63), 1.0),
        Json.read("[-9223372036854775808, 9223372036854775807, 9223372036854775808, 1.0]"));
  }

  @Test
  void invalidUtf8AndEndlessValuesAreRejected() {
    for (String hex : List.of("22ff22", "22c322", "22c0af22", "22eda08022", "0000000000")) {
      assertThrows(InvalidDataException.class, () -> Json.read(HexFormat.of().parseHex(hex)), hex);
    }
    assertThrows(InvalidDataException.class, () -> Json.read("1".repeat(1_001)));
    List<Object> cycle = new ArrayList<>();
    cycle.add(cycle);
    assertThrows(IllegalArgumentException.class, () -> Json.write(cycle));
  }

  @Test
  void doublesHaveTheShortestDigits() {
    Random random = new Random(1);
    for (int exponent = Double.MIN_EXPONENT; exponent <= Double.MAX_EXPONENT; exponent++) {
      double power = Math.scalb(1.0, exponent);
      for (double number :
          List.of(power, -power, power * (1 + random.nextDouble()), random.nextInt() / 100.0)) {
        BigDecimal expected = new BigDecimal(NumberOutput.toString(number, true));
        assertEquals(expected.stripTrailingZeros().toPlainString(), Numbers.plain(number));
      }
    }
  }
}
