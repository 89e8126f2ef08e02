package pennon.internal.eval;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import pennon.Reason;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;

/** A flag's definition and policy. The order of evaluation is that of {@link #decide}. */
public final class Flag {
  private static final Set<String> FIELDS =
      Set.of(
          "kind",
          "key",
          "changed_at",
          "config_at",
          "policy_at",
          "hash",
          "type",
          "variants",
          "off_variant",
          "salt",
          "on_stale",
          "track",
          "archived",
          "enabled",
          "prerequisites",
          "targets",
          "rules",
          "default");
  private static final Set<String> TYPES = Set.of("boolean", "string", "number", "object", "json");
  private static final Set<String> PREREQUISITE_FIELDS = Set.of("flag", "variants", "negate");
  private static final Set<String> TARGET_FIELDS = Set.of("variant", "subjects");
  private static final Set<String> RULE_FIELDS = Set.of("id", "when", "serve");
  private static final Set<String> SERVE_FIELDS = Set.of("variant", "rollout");

  private record Prerequisite(String flag, Set<String> variants, boolean negate) {}

  /** Serves either a fixed outcome or a split. */
  private record Rule(Clause[] when, Outcome fixed, Split split) {}

  /** The last rule is the default, which has no clauses. */
  private record Policy(
      Prerequisite[] prerequisites, KeyTable keys, Outcome[] targets, Rule[] rules) {}

  private final boolean enabled;
  private final boolean archived;
  private final boolean defaultWhenStale;
  private final Outcome off;
  private final Policy policy;
  private final boolean isSubstitute;

  private Flag(Fields state, Policy policy) {
    enabled = state.bool("enabled");
    archived = state.bool("archived");
    defaultWhenStale =
        switch (state.text("on_stale")) {
          case "serve" -> false;
          case "default" -> true;
          default -> throw new InvalidDataException("unknown value of on_stale");
        };
    Variants variants = Variants.of(state);
    off =
        variants.outcome(
            variants.off(), enabled ? Reason.PREREQUISITE_FAILED : Reason.DISABLED, null);
    isSubstitute =
        state.get("salt") instanceof String salt && salt.startsWith("pennon:needs-state-format-");
    this.policy = policy;
  }

  /** Enough for a disabled or archived flag. */
  static Flag withoutPolicy(Fields state) {
    return new Flag(state, null);
  }

  static Flag read(Fields state, List<StateKey> uses, KeyTable.Builder lists) {
    if (!TYPES.contains(state.only(FIELDS).text("type"))) {
      throw new InvalidDataException("unknown flag type");
    }
    Variants variants = Variants.of(state);
    List<Prerequisite> prerequisites = new ArrayList<>();
    for (Fields prerequisite : state.objects("prerequisites")) {
      String flag = prerequisite.only(PREREQUISITE_FIELDS).text("flag");
      uses.add(new StateKey(StateKey.FLAG, flag));
      prerequisites.add(
          new Prerequisite(
              flag, Set.copyOf(prerequisite.texts("variants")), prerequisite.option("negate")));
    }
    List<Outcome> targets = new ArrayList<>();
    for (Fields target : state.objects("targets")) {
      targets.add(
          variants.outcome(target.only(TARGET_FIELDS).text("variant"), Reason.TARGET_MATCH, null));
      lists.add(target, "subjects");
    }
    KeyTable keys = lists.build();
    List<Rule> rules = new ArrayList<>();
    for (Fields rule : state.objects("rules")) {
      String id = rule.only(RULE_FIELDS).text("id").intern();
      rules.add(
          rule(
              Clause.readAll(rule, uses),
              rule.object("serve"),
              id,
              Reason.RULE_MATCH,
              variants,
              uses));
    }
    Reason last = rules.isEmpty() && keys.isEmpty() ? Reason.STATIC : Reason.DEFAULT;
    rules.add(rule(new Clause[0], state.object("default"), null, last, variants, uses));
    return new Flag(
        state,
        new Policy(
            prerequisites.toArray(new Prerequisite[0]),
            keys.isEmpty() ? null : keys,
            targets.toArray(new Outcome[0]),
            rules.toArray(new Rule[0])));
  }

  private static Rule rule(
      Clause[] when,
      Fields serve,
      String id,
      Reason reason,
      Variants variants,
      List<StateKey> uses) {
    if (serve.only(SERVE_FIELDS).map().size() != 1) {
      throw new InvalidDataException("a rule must serve a variant or a rollout");
    }
    if (serve.has("variant")) {
      return new Rule(when, variants.outcome(serve.text("variant"), reason, id), null);
    }
    return new Rule(when, null, new Split(serve.object("rollout"), id, variants, uses));
  }

  /** Whether it is enabled and not archived. */
  public boolean isOn() {
    return enabled && !archived;
  }

  public boolean isArchived() {
    return archived;
  }

  public boolean isDefaultWhenStale() {
    return defaultWhenStale;
  }

  /** The keys of the direct prerequisites of a flag that {@link Node#isEnabled is enabled}. */
  List<String> prerequisites() {
    return Arrays.stream(policy.prerequisites).map(Prerequisite::flag).toList();
  }

  /** Null without targets. */
  KeyTable keys() {
    return policy.keys;
  }

  boolean isSubstitute() {
    return isSubstitute;
  }

  /** The result if the flag is not {@link #isOn on}, or cannot be evaluated. */
  Outcome off() {
    return archived ? Outcome.ARCHIVED : off;
  }

  Outcome decide(Evaluation evaluation) {
    for (Prerequisite prerequisite : policy.prerequisites) {
      String variant = evaluation.variantOf(prerequisite.flag);
      if (prerequisite.negate == (variant != null && prerequisite.variants.contains(variant))) {
        return off;
      }
    }
    int list = policy.keys == null ? -1 : policy.keys.find(evaluation.subject.key());
    if (list >= 0) {
      return policy.targets[list];
    }
    for (Rule rule : policy.rules) {
      if (Clause.allHold(rule.when, evaluation)) {
        Outcome outcome = rule.fixed != null ? rule.fixed : rule.split.serve(evaluation);
        if (outcome != null) {
          return outcome;
        }
      }
    }
    throw new AssertionError("the default has no experiment, so it always serves");
  }
}
