package pennon.internal.eval;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import pennon.Kit;
import pennon.internal.UnusableValues;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.json.Json;
import pennon.internal.operators.Texts;

class SnapshotTest {
  @Test
  void editVectors() {
    for (Fields vector : Kit.read(Kit.CONFORMANCE.resolve("edits.json")).objects("cases")) {
      State base = State.read(vector.get("base"));
      Upsert upsert = Upsert.read(vector.get("upsert"), null);
      Supplier<State> apply = () -> upsert.applyTo(upsert.key().equals(base.key()) ? base : null);
      if (vector.has("result")) {
        assertNull(apply.get().problem());
        assertEquals(
            sorted(vector.get("result")),
            sorted(Json.read(apply.get().json())),
            vector.text("why"));
      } else {
        assertThrows(InvalidDataException.class, apply::get, vector.text("why"));
      }
    }
  }

  static Object sorted(Object json) {
    if (json instanceof Map<?, ?> map) {
      Map<Object, Object> copy = new TreeMap<>();
      map.forEach((name, value) -> copy.put(name, sorted(value)));
      return copy;
    }
    if (json instanceof List<?> items) {
      return items.stream().allMatch(String.class::isInstance)
          ? items.stream().sorted().toList()
          : items.stream().map(SnapshotTest::sorted).toList();
    }
    return json;
  }

  private static Map<String, Object> requiring(String key, String... others) {
    Map<String, Object> flag = Kit.flag(key, 1, "");
    flag.put(
        "prerequisites",
        Stream.of(others).map(other -> Map.of("flag", other, "variants", List.of("on"))).toList());
    return flag;
  }

  private static Outcome decide(Snapshot snapshot, String flag) {
    Attributes subject = new AttributesBuilder("u", UnusableValues.LOG).build();
    return new Evaluation(snapshot, subject, () -> 0).decide(snapshot.flag(flag));
  }

  @Test
  void cyclesAndLongChainsAreNotEntered() {
    List<Object> states =
        new ArrayList<>(List.of(requiring("a", "b"), requiring("b", "a"), requiring("f0")));
    IntStream.range(1, 10_000).forEach(n -> states.add(requiring("f" + n, "f" + (n - 1))));
    Snapshot snapshot = Kit.snapshot(states);
    assertEquals("on", decide(snapshot, "f20").variant());
    for (String flag : List.of("a", "f21", "f9999")) {
      assertEquals("GRAPH_UNSOUND", decide(snapshot, flag).detail());
    }
  }

  /** Without the memo, this would take 8^20 steps. */
  @Test
  void sharedPrerequisitesAreDecidedOnce() {
    List<Object> states = new ArrayList<>(List.of(requiring("f0")));
    IntStream.rangeClosed(1, 20)
        .forEach(
            n ->
                states.add(
                    requiring(
                        "f" + n, Collections.nCopies(8, "f" + (n - 1)).toArray(new String[0]))));
    assertEquals("on", decide(Kit.snapshot(states), "f20").variant());
  }

  @Test
  void aChangeNamesTheFlagsThatUseIt() {
    Snapshot before =
        Kit.snapshot(List.of(requiring("base"), requiring("top", "base"), requiring("other")));
    assertEquals(
        List.of("base", "top"),
        Kit.snapshot(List.of(Kit.flag("base", 2, ""), requiring("top", "base"), requiring("other")))
            .changedSince(before));
    assertEquals(
        List.of("base", "top"),
        Kit.snapshot(List.of(requiring("top", "base"), requiring("other"))).changedSince(before));
  }

  /** The expected values are from the reference implementation of xxHash. */
  @Test
  void xxh3() {
    Map<Integer, String> hashes =
        Map.of(
            0,
            "99aa06d3014798d86001c324468d497f",
            1025,
            "3cfd5791794dbdf7c180534771fac3f5",
            1088,
            "709ad0d4e6e2fa6e94de54c04a05382f",
            2048,
            "dec1a33812f7f52798938f19774cafef",
            2049,
            "1f40a350df99a159a8593caffc7bb0b4",
            5000,
            "0acf3f2690e48fadeb0f5845c1ec4cc2");
    hashes.forEach(
        (length, hash) ->
            assertEquals(
                hash,
                Xxh3.hex(
                    Texts.utf8("abcdefghijklmnopqrstuvwxyz".repeat(200).substring(0, length)))));
  }
}
