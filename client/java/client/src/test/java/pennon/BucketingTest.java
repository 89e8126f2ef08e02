package pennon;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;
import pennon.internal.json.Json;
import pennon.internal.operators.Buckets;

/** Runs the bucketing vectors through rollouts. */
class BucketingTest {
  @TestFactory
  Stream<DynamicTest> vectors() throws IOException {
    return Kit.files(Kit.TESTDATA, ".jsonl").stream()
        .map(
            file ->
                DynamicTest.dynamicTest(
                    file.getFileName().toString(),
                    () -> {
                      List<String> lines = Files.readAllLines(file);
                      assertFalse(lines.isEmpty());
                      for (String line : lines) {
                        List<?> row = (List<?>) Json.read(line);
                        if (file.toString().endsWith("layers.jsonl")) {
                          checkLayer(row);
                        } else if (file.toString().endsWith("vendors.jsonl")) {
                          checkBucket((String) row.get(0), row.subList(1, row.size()));
                        } else {
                          checkBucket("murmur3-v1", row);
                        }
                      }
                    }));
  }

  /** Salt, value, the total or the weights, the bucket, and with weights the place of the share. */
  private static void checkBucket(String algorithm, List<?> row) {
    String salt = (String) row.get(0);
    if (row.get(1).equals("") && algorithm.equals("murmur3-v1")) {
      // Policies do not bucket an empty value.
      assertEquals(
          row.get(3),
          (long) new Buckets(algorithm, salt, (Long) row.get(2)).ofText(""),
          row::toString);
      return;
    }
    List<?> weights =
        row.get(2) instanceof List<?> shares
            ? shares.stream().map(share -> ((List<?>) share).get(1)).toList()
            : List.of(row.get(2));
    Details details = evaluate(Map.of("algorithm", algorithm, "salt", salt), weights, row.get(1));
    assertEquals(
        row.get(3),
        details.bucket().isPresent() ? (Object) (long) details.bucket().getAsInt() : null,
        row::toString);
    if (row.size() > 4) {
      assertEquals("v" + row.get(4), details.variant().orElseThrow(), row::toString);
    }
  }

  private static void checkLayer(List<?> row) {
    long slot = (Long) row.get(2);
    Map<String, Object> layer =
        Map.of("key", row.get(0), "salt", "layer=" + row.get(0), "range", List.of(slot, slot + 1));
    Map<String, Object> rollout =
        Map.of(
            "algorithm", "unleash", "salt", "s", "experiment", Map.of("key", "x", "layer", layer));
    assertEquals(Reason.SPLIT, evaluate(rollout, List.of(1L), row.get(1)).reason(), row::toString);
  }

  private static Details evaluate(Map<String, Object> options, List<?> weights, Object value) {
    Map<String, Object> variants = new HashMap<>(Map.of("off", false));
    List<Object> shares = new ArrayList<>();
    for (Object weight : weights) {
      variants.put("v" + shares.size(), true);
      shares.add(Map.of("variant", "v" + shares.size(), "weight", weight));
    }
    Map<String, Object> rollout = new HashMap<>(options);
    rollout.putAll(Map.of("bucket_by", "value", "weights", shares));
    Map<String, Object> flag = Kit.flag("f", 1, "");
    flag.put("variants", variants);
    flag.put(
        "rules",
        List.of(Map.of("id", "r", "when", List.of(), "serve", Map.of("rollout", rollout))));
    return new FixedFlags(Kit.snapshot(List.of(flag)))
        .allFlags(Subject.of("u", Map.of("value", value)))
        .get("f");
  }
}
