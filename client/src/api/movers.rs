//! Who gains and who loses by a change.

use serde_json::Value;

api_types! {
    /// The subjects whose result a change alters. They are found with test subjects, so a group can be missing.
    struct Movers {
        /// The whole change in a sentence or two. Omitted if it concerns no flag.
        sentence?: String,
        /// Those with losses come first.
        flags: Vec<FlagMovers>,
        /// What was left out.
        notes: Vec<String>,
    }

    /// The movers of one flag.
    struct FlagMovers {
        /// The environment.
        environment: String,
        /// The flag.
        flag: String,
        /// Whether the flag or a prerequisite is off, and this compares it as if it were on.
        if_enabled: bool,
        /// The same in words.
        title: String,
        /// What happens, such as `Goes from 10% to 50% of users. Nobody loses it.`
        sentence?: String,
        /// False if the groups add nothing to the sentence.
        needs_table?: bool,
        /// Losses come first. Empty if no change was found.
        groups: Vec<MovedGroup>,
        /// The new rules and targets that fail to reach some of their subjects.
        unreached?: Vec<UnreachedSubjects>,
        /// Other flags in this environment with the same groups, if there are many. A note names them too.
        same_in?: Vec<String>,
        /// Further sentences.
        notes: Vec<String>,
    }

    /// The subjects of a new rule, or newly targeted ones, for whom another part of the policy decides.
    struct UnreachedSubjects {
        /// The rule's position after the change, from 1. Omitted for targets.
        rule?: usize,
        /// The same in words.
        title: String,
        /// By what decides for them.
        groups: Vec<UnreachedGroup>,
        /// The position at which the rule comes before those rules.
        move_to?: usize,
        /// The CLI commands that let it reach them, once the change is applied.
        commands: Vec<String>,
    }

    /// The subjects who get the same variant from the same part of a policy.
    struct UnreachedGroup {
        /// What they get after the change. Null is the caller's default.
        variant: Option<String>,
        /// The same in words.
        result: String,
        /// Of the subjects with the example's attributes, their share in words. Of a list, their number.
        share: String,
        /// What decides for them.
        by: String,
        /// One of them, as an evaluation request.
        subject: Value,
        /// The same in words.
        example: String,
    }

    /// The subjects who go from one rule and variant to another.
    struct MovedGroup {
        /// `loss`, `gain` or `other`. The feature is `true`, or for other types any variant but the off variant.
        direction: String,
        /// The variant now. Null is the caller's default.
        before: Option<String>,
        /// The variant after the change.
        after: Option<String>,
        /// The same in words.
        change: String,
        /// Of the subjects with the example's attributes, the share that moves in this way. Omitted for an edited list of keys.
        percent?: f64,
        /// That share in words, or the number of keys.
        share: String,
        /// What decides for them before the change.
        was: String,
        /// What decides for them after it.
        now: String,
        /// One of them, as an evaluation request.
        subject: Value,
        /// The same in words.
        example: String,
    }
}
