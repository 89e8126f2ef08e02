package pennon.internal.operators;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.function.IntFunction;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class OperatorsTest {
  @Test
  void longListsOfAffixesAgreeWithStringMethods() {
    Random random = new Random(1);
    IntFunction<String> word =
        max ->
            random
                .ints(1 + random.nextInt(max), 0, 4)
                .mapToObj(List.of("a", "b", "\uffff", "\ud83d\ude00")::get)
                .collect(Collectors.joining());
    for (int round = 0; round < 2_000; round++) {
      List<String> values = Stream.generate(() -> word.apply(2) + word.apply(4)).limit(30).toList();
      String text = word.apply(6);
      assertEquals(
          values.stream().anyMatch(text::startsWith),
          new Affixes(Affixes.Position.START, values).matches(text));
      assertEquals(
          values.stream().anyMatch(text::endsWith),
          new Affixes(Affixes.Position.END, values).matches(text));
      assertEquals(
          values.stream().anyMatch(text::contains),
          new Affixes(Affixes.Position.ANYWHERE, values).matches(text));
    }
  }

  @Test
  void numbersHaveTheirShortestDigits() {
    Map<Double, String> json =
        Map.of(
            1.5,
            "1.5",
            0.00001,
            "0.00001",
            1e-6,
            "1e-6",
            9007199254740994.0,
            "9007199254740994.0",
            1e16,
            "1e+16",
            2e23,
            "2e+23",
            -1.25e-300,
            "-1.25e-300",
            Double.MIN_VALUE,
            "5e-324");
    json.forEach((number, text) -> assertEquals(text, Numbers.json(number)));
    assertEquals("200000000000000000000000", Numbers.plain(2e23));
  }

  @Test
  void javasOwnNumberSyntaxIsNotANumber() {
    for (String text :
        List.of(
            "1d", "1f", " 1", "1 ", "0x1p3", "NaN", "Infinity", "1e999", "\u0661", ".", "1e", "")) {
      assertTrue(Double.isNaN(Numbers.parse(text)), text);
    }
  }
}
