package pennon.internal.eval;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.ref.Reference;
import java.lang.ref.WeakReference;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import pennon.Kit;
import pennon.internal.UnusableValues;
import pennon.internal.json.InvalidDataException;
import pennon.internal.json.Json;

class KeyTableTest {
  private static final int STEPS = 100;
  private static final List<String> KEYS =
      Stream.concat(users(16).stream(), Stream.of("é", "a\\\"b", "new", "Aa", "BB")).toList();

  private static List<String> users(int count) {
    return new ArrayList<>(IntStream.range(0, count).mapToObj(n -> "user-" + n).toList());
  }

  /**
   * Takes the values of a clause, and then the lists of keys. The style varies the rest of a flag.
   */
  private static Map<String, Object> state(boolean isFlag, int style, List<?> lists) {
    Object when = List.of(Map.of("attribute", "subject_key", "op", "in", "values", lists.get(0)));
    Map<String, Object> state = Kit.flag("k", 1, "");
    if (!isFlag) {
      state.keySet().retainAll(List.of("key", "changed_at", "hash"));
      state.put("kind", "segment");
      state.put("included", lists.get(1));
      state.put("excluded", lists.get(2));
      state.put("rules", List.of(Map.of("when", when)));
      return state;
    }
    List<Object> targets = new ArrayList<>();
    for (int n = 1; n < lists.size(); n++) {
      targets.add(Map.of("variant", (n + style) % 2 == 0 ? "on" : "off", "subjects", lists.get(n)));
    }
    state.put("targets", targets);
    state.put("type", "number");
    state.put("variants", Map.of("on", style, "off", -1));
    state.put("enabled", style != 9);
    state.put("rules", List.of(Map.of("id", "r", "when", when, "serve", Map.of("variant", "on"))));
    return state;
  }

  private static State load(Map<String, Object> state) {
    return State.read(Json.read(Json.write(state)));
  }

  /** Sorts the fields, because the order of Map.of differs between runs. */
  private static String upsert(Map<String, Object> state) {
    state.put("base", state.get("hash"));
    return Json.text(SnapshotTest.sorted(state));
  }

  private static State apply(String upsert, State base) {
    return Upsert.read(Json.read(upsert), null).applyTo(base);
  }

  private static List<Object> answers(State state) {
    List<Object> all = new ArrayList<>(List.of(SnapshotTest.sorted(Json.read(state.json()))));
    if (state.problem() != null) {
      return List.of(all, state.problem());
    }
    Snapshot snapshot = Snapshot.load(1, List.of(state), state.hash());
    for (String key : KEYS) {
      Attributes subject = new AttributesBuilder(key, UnusableValues.LOG).build();
      Evaluation evaluation = new Evaluation(snapshot, subject, () -> 0);
      if (state.segment() != null) {
        all.add(state.segment().contains(evaluation));
      } else {
        Outcome outcome = evaluation.decide(snapshot.flag("k"));
        all.add(List.of(outcome.reason(), outcome.variant(), outcome.value()));
      }
    }
    return all;
  }

  private static Object answersOrError(String upsert, State base) {
    try {
      Upsert read = Upsert.read(Json.read(upsert), null);
      return answers(read.applyTo(read.key().equals(base.key()) ? base : null));
    } catch (InvalidDataException e) {
      return e.getMessage();
    }
  }

  private static void checkAgainstFullRead(String upsert, State base) {
    Source withoutTable = new Source(null, null, base.json());
    State unshared =
        new State(base.key(), base.hash(), withoutTable, 1, List.of(), null, null, null, null);
    assertEquals(answersOrError(upsert, unshared), answersOrError(upsert, base), upsert);
  }

  /** Changes the list, and returns it as a delta has it. */
  private static Object editRandomly(Random random, List<String> list) {
    List<String> added = new ArrayList<>();
    List<String> removed = new ArrayList<>();
    if (random.nextBoolean()) {
      String key = KEYS.get(random.nextInt(KEYS.size()));
      (list.remove(key) ? removed : added).add(key);
      list.addAll(added);
    }
    return list.size() < 4 && random.nextBoolean()
        ? list
        : Map.of("add", added, "remove", removed, "count", list.size());
  }

  private static String damage(Random random, String upsert) {
    int at = random.nextInt(upsert.length());
    return switch (random.nextInt(4)) {
      case 0 ->
          upsert.replaceAll(
              "\\[](,\"count\":\\d{3},\"remove\":)\\[]", "[\"user-1\"]$1[\"user-1\"]");
      case 1 -> upsert.replace("[\"user-", "[\"user-1");
      default -> upsert.substring(0, at) + random.nextInt(10) + upsert.substring(at + 1);
    };
  }

  @Test
  void editedStatesAnswerAsLoadedOnes() {
    for (int seed = 0; seed < 6; seed++) {
      checkRandomEdits(seed, seed % 2 == 0);
    }
  }

  private static void checkRandomEdits(int seed, boolean isFlag) {
    Random random = new Random(seed);
    List<List<String>> lists = new ArrayList<>(List.of(users(1), users(640), users(2)));
    State current = load(state(isFlag, 0, lists));
    Map<State, Object> expected = new HashMap<>(Map.of(current, answers(current)));
    int shared = 0;
    for (int step = 0; step < STEPS; step++) {
      if (isFlag && step == 60) {
        lists.remove(3);
      }
      List<Object> edits = new ArrayList<>();
      lists.forEach(list -> edits.add(editRandomly(random, list)));
      if (isFlag && step == 30) {
        lists.add(users(1));
        edits.add(users(1));
      }
      int style = random.nextInt(10);
      String upsert = upsert(state(isFlag, style, edits));
      checkAgainstFullRead(damage(random, upsert), current);
      State next = apply(upsert, current);
      KeyTable table = next.source().keys;
      shared += table.loaded == current.source().keys.loaded ? 1 : 0;
      assertTrue(table.changed.size() <= table.loaded.size() / KeyTable.KEYS_PER_CHANGE);
      expected.put(next, answers(load(state(isFlag, style, lists))));
      current = next;
    }
    assertTrue(shared > STEPS / 2 && shared < STEPS, shared + " edits shared the table");
    // Comparing only now also shows that no edit changed an older state.
    expected.forEach((state, answers) -> assertEquals(answers, answers(state), "seed " + seed));
  }

  private static Object removal(int count) {
    return Map.of("add", List.of(), "remove", List.of("user-" + count % 10), "count", count);
  }

  @Test
  void unusualListsAreEditedAsInAFullRead() {
    List<String> repeating = users(640);
    repeating.add("user-0");
    checkAgainstFullRead(
        upsert(state(true, 0, List.of(KEYS, removal(640)))),
        load(state(true, 0, List.of(KEYS, repeating))));

    List<Object> lists = new ArrayList<>(Collections.nCopies(42, List.of()));
    lists.set(1, users(641));
    lists.set(41, users(1));
    State many = load(state(true, 0, lists));
    lists.set(1, removal(640));
    checkAgainstFullRead(upsert(state(true, 0, lists)), many);
  }

  @Test
  void editsKeepNoOlderStateInMemory() throws InterruptedException {
    State state = load(state(true, 0, List.of(KEYS, users(640))));
    List<WeakReference<Object>> older = new ArrayList<>();
    for (int count = 639; count > 635; count--) {
      older.add(new WeakReference<>(state.json()));
      older.add(new WeakReference<>(state.source().keys));
      state = apply(upsert(state(true, 0, List.of(KEYS, removal(count)))), state);
    }
    Kit.await(
        () -> {
          System.gc();
          return older.stream().allMatch(reference -> reference.refersTo(null));
        });
    Reference.reachabilityFence(state);
  }
}
