package pennon.internal.eval;

import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import pennon.internal.json.Fields;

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

  /** Comes before the list of excluded keys, so that a key in both is excluded. */
  private static final int INCLUDED = 0;

  final KeyTable keys;
  private final Rule[] rules;

  Segment(Fields state, List<StateKey> uses, KeyTable.Builder lists) {
    lists.add(state.only(FIELDS), "included");
    lists.add(state, "excluded");
    keys = lists.build();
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
    int list = keys.isEmpty() ? -1 : keys.find(evaluation.subject.key());
    if (list >= 0) {
      return list == INCLUDED;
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
