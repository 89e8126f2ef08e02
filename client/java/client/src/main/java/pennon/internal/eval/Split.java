package pennon.internal.eval;

import java.util.List;
import java.util.Set;
import pennon.Reason;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;

/** A rollout in a flag, with or without an experiment. */
public final class Split {
  private static final Set<String> FIELDS =
      Set.of("bucket_by", "algorithm", "salt", "weights", "if_missing", "experiment");
  private static final Set<String> WEIGHT_FIELDS = Set.of("variant", "weight");
  private static final Set<String> EXPERIMENT_FIELDS =
      Set.of("key", "layer", "holdout", "breakdowns");
  private static final Set<String> LAYER_FIELDS = Set.of("key", "salt", "range");
  private static final int LAYER_SLOTS = 10_000;

  private record Layer(Bucketing slots, long start, long end) {}

  private record Experiment(String key, String holdout, Layer layer, List<String> breakdowns) {}

  private final Bucketing bucketing;
  private final Experiment experiment;

  /** The cumulative weights, and what each range serves. */
  private final int[] ends;

  private final Outcome[] outcomes;
  private final Outcome withoutBucket;

  Split(Fields rollout, String ruleId, Variants variants, List<StateKey> uses) {
    List<Fields> weights = rollout.only(FIELDS).objects("weights");
    ends = new int[weights.size()];
    long total = 0;
    String fallback = null;
    for (int n = 0; n < ends.length; n++) {
      long weight = weights.get(n).only(WEIGHT_FIELDS).count("weight", Integer.MAX_VALUE);
      total += weight;
      ends[n] = (int) total;
      // The off variant if it has a weight, or else the last variant that has.
      if (weight > 0 && !variants.off().equals(fallback)) {
        fallback = weights.get(n).text("variant");
      }
    }
    bucketing = new Bucketing(rollout, total);
    if (rollout.has("experiment") && ruleId == null) {
      throw new InvalidDataException("the default has an experiment");
    }
    experiment =
        rollout.has("experiment")
            ? experiment(rollout.object("experiment"), bucketing, uses)
            : null;
    String key = experiment == null ? null : experiment.key;
    outcomes = new Outcome[ends.length];
    for (int n = 0; n < ends.length; n++) {
      String variant = weights.get(n).text("variant").intern();
      outcomes[n] =
          new Outcome(
              variant,
              variants.value(variant),
              Reason.SPLIT,
              ruleId,
              key,
              null,
              variants.track() || key != null,
              key == null ? null : this,
              variants.reads(variant));
    }
    fallback = (rollout.has("if_missing") ? rollout.text("if_missing") : fallback).intern();
    withoutBucket =
        new Outcome(
            fallback,
            variants.value(fallback),
            Reason.SPLIT,
            ruleId,
            key,
            "BUCKETING_KEY_MISSING",
            false,
            null,
            variants.reads(fallback));
  }

  private static Experiment experiment(Fields fields, Bucketing bucketing, List<StateKey> uses) {
    String holdout = fields.only(EXPERIMENT_FIELDS).textOrNull("holdout");
    if (holdout != null) {
      uses.add(new StateKey(StateKey.SEGMENT, holdout));
    }
    Layer layer = null;
    if (fields.has("layer")) {
      Fields given = fields.object("layer").only(LAYER_FIELDS);
      List<Long> range = given.list("range", Long.class);
      if (range.size() != 2 || range.get(0) < 0) {
        throw new InvalidDataException("invalid range of a layer");
      }
      layer =
          new Layer(
              bucketing.forLayer(given.text("salt"), LAYER_SLOTS), range.get(0), range.get(1));
    }
    return new Experiment(
        fields.text("key"),
        holdout,
        layer,
        fields.has("breakdowns") ? fields.texts("breakdowns") : List.of());
  }

  /** Null if the subject takes no part in the experiment. */
  Outcome serve(Evaluation evaluation) {
    if (experiment != null && !takesPart(evaluation)) {
      return null;
    }
    int bucket = bucketing.bucket(evaluation);
    evaluation.bucket = bucket;
    if (bucket == Bucketing.NONE) {
      return withoutBucket;
    }
    // Counts without a branch, because the range is a matter of chance.
    int passed = 0;
    for (int end : ends) {
      passed += (end - bucket - 1) >>> 31;
    }
    return outcomes[passed];
  }

  private boolean takesPart(Evaluation evaluation) {
    if (experiment.holdout != null
        && !Boolean.FALSE.equals(evaluation.isInSegment(experiment.holdout))) {
      return false;
    }
    if (experiment.layer == null) {
      return true;
    }
    int slot = experiment.layer.slots.bucket(evaluation);
    return slot >= experiment.layer.start && slot < experiment.layer.end;
  }

  String unit(Attributes subject) {
    return bucketing.unit(subject);
  }

  List<String> breakdowns() {
    return experiment.breakdowns;
  }
}
