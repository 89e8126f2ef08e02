package pennon.internal.eval;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import pennon.internal.json.Fields;
import pennon.internal.operators.Sets;

/** A segment's lists and rules. */
public final class Segment {
  private static final Set<String> FIELDS =
      Set.of("kind", "key", "changed_at", "policy_at", "hash", "included", "excluded", "rules");
  private static final Set<String> RULE_FIELDS = Set.of("when", "rollout");
  private static final Set<String> SHARE_FIELDS =
      Set.of("bucket_by", "algorithm", "salt", "share", "of", "if_missing");

  private record Share(Bucketing bucketing, long size, boolean includesMissing) {
    boolean contains(Evaluation evaluation) {
      int bucket = bucketing.bucket(evaluation);
      return bucket == Bucketing.NONE ? includesMissing : bucket < size;
    }
  }

  private record Rule(Clause[] when, Share share) {}

  private final Set<String> included;
  private final Set<String> excluded;
  private final Rule[] rules;

  Segment(Fields state, List<StateKey> uses) {
    included = Sets.compact(new HashSet<>(state.only(FIELDS).texts("included")));
    excluded = Sets.compact(new HashSet<>(state.texts("excluded")));
    List<Rule> read = new ArrayList<>();
    for (Fields rule : state.objects("rules")) {
      Share share = null;
      if (rule.only(RULE_FIELDS).has("rollout")) {
        Fields rollout = rule.object("rollout").only(SHARE_FIELDS);
        share =
            new Share(
                new Bucketing(rollout, rollout.count("of")),
                rollout.count("share"),
                rollout.option("if_missing"));
      }
      read.add(new Rule(Clause.readAll(rule, uses), share));
    }
    rules = read.toArray(new Rule[0]);
  }

  boolean contains(Evaluation evaluation) {
    String key = evaluation.subject.key();
    if (excluded.contains(key)) {
      return false;
    }
    if (included.contains(key)) {
      return true;
    }
    for (Rule rule : rules) {
      if (Clause.allHold(rule.when, evaluation)
          && (rule.share == null || rule.share.contains(evaluation))) {
        return true;
      }
    }
    return false;
  }
}
