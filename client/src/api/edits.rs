//! Edits of a flag's targeting, which the node applies.

use std::collections::BTreeMap;

use serde_json::Value;

api_types! {
    /// Edits that are applied in order, and saved as one version.
    #[serde(deny_unknown_fields)]
    struct TargetingEdits {
        /// The edits.
        edits: Vec<TargetingEdit> [length(min = 1, max = 100)],
    }

    /// One edit. Each operation takes only some of the fields.
    #[serde(deny_unknown_fields)]
    struct TargetingEdit {
        /// `add_rule`, `change_rule`, `move_rule`, `remove_rule`, `set_percentages`, `target`, `remove_targets`, `require`,
        /// `remove_prerequisite`, `copy_rule`, or `restore_default`, which schedules a return to today's default.
        op: String,
        /// The id of a rule, or its position from 1. Without it, `set_percentages` changes the default.
        rule?: String,
        /// A new id for the rule.
        id?: String,
        /// The rule's clauses. Their `values` may be comma-separated text.
        when?: Vec<Value>,
        /// Instead of `when` in `change_rule`: clauses that each replace the one on their attribute, or are added.
        conditions?: Vec<Value>,
        /// Instead of `when` in `change_rule`: clauses that are added, and replace none.
        and?: Vec<Value>,
        /// The environment from which `copy_rule` takes its `rule`. It replaces one with the same id or clauses, or is added.
        from?: String,
        /// The variant of a rule or of targeted subjects. A boolean flag also takes `"true"` and `"false"`.
        variant?: String,
        /// Instead of `variant`: percentages by variant. The off variant takes up the difference to 100.
        percentages?: BTreeMap<String, f64>,
        /// The attribute that percentages hash, instead of the subject key.
        bucket_by?: String,
        /// The rule's new position, from 1. A new rule comes last, but before any rollout, experiment or rule for all subjects.
        position?: usize,
        /// Subject keys.
        subjects?: Vec<String>,
        /// The prerequisite.
        flag?: String,
        /// The variants that the prerequisite must serve. Default: `on`.
        variants?: Vec<String>,
        /// Requires that the prerequisite is disabled or serves another variant.
        negate?: bool,
    }
}

impl TargetingEdits {
    /// The body of [`EditFlag`](super::ops::EditFlag).
    ///
    /// ```no_run
    /// use pennon_client::serde_json;
    /// use pennon_client::api::{TargetingEdit, TargetingEdits, ops};
    /// # async fn example(admin: pennon_client::admin::Admin) -> Result<(), pennon_client::Error> {
    /// let germany = serde_json::json!({"attribute": "country", "op": "in", "values": ["DE"]});
    /// let edits = TargetingEdits::new([
    ///     TargetingEdit::add_rule([germany]).with_percentages([("on", 50.0)]),
    ///     TargetingEdit::target(["acme"], "on"),
    /// ]);
    /// admin.call(ops::EditFlag::new("production", "new-search", &edits)).await?;
    /// # Ok(()) }
    /// ```
    pub fn new(edits: impl IntoIterator<Item = TargetingEdit>) -> Self {
        Self {
            edits: edits.into_iter().collect(),
        }
    }
}

impl TargetingEdit {
    fn of(op: &str, rule: Option<&str>) -> Self {
        Self {
            op: op.into(),
            rule: rule.map(Into::into),
            ..Self::default()
        }
    }

    /// Adds a rule with these clauses. It also needs a variant or percentages.
    pub fn add_rule(when: impl IntoIterator<Item = Value>) -> Self {
        Self {
            when: Some(when.into_iter().collect()),
            ..Self::of("add_rule", None)
        }
    }

    /// Replaces those parts of a rule whose fields you then set.
    pub fn change_rule(rule: &str) -> Self {
        Self::of("change_rule", Some(rule))
    }

    /// Moves a rule to a position, from 1.
    pub fn move_rule(rule: &str, position: usize) -> Self {
        Self {
            position: Some(position),
            ..Self::of("move_rule", Some(rule))
        }
    }

    /// Copies a rule of the same flag from another environment.
    pub fn copy_rule(from: &str, rule: &str) -> Self {
        Self {
            from: Some(from.into()),
            ..Self::of("copy_rule", Some(rule))
        }
    }

    /// Removes a rule.
    pub fn remove_rule(rule: &str) -> Self {
        Self::of("remove_rule", Some(rule))
    }

    /// Sets the percentages of a rule, or else of the default.
    pub fn set_percentages(
        rule: Option<&str>,
        percentages: impl IntoIterator<Item = (impl Into<String>, f64)>,
    ) -> Self {
        Self::of("set_percentages", rule).with_percentages(percentages)
    }

    /// Serves a variant to individual subjects.
    pub fn target(subjects: impl IntoIterator<Item = impl Into<String>>, variant: &str) -> Self {
        let subjects = Some(subjects.into_iter().map(Into::into).collect());
        Self {
            subjects,
            ..Self::of("target", None).with_variant(variant)
        }
    }

    /// Stops targeting individual subjects.
    pub fn remove_targets(subjects: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let subjects = Some(subjects.into_iter().map(Into::into).collect());
        Self {
            subjects,
            ..Self::of("remove_targets", None)
        }
    }

    /// Makes another flag a prerequisite.
    pub fn require(flag: &str) -> Self {
        Self {
            flag: Some(flag.into()),
            ..Self::of("require", None)
        }
    }

    /// Removes a prerequisite.
    pub fn remove_prerequisite(flag: &str) -> Self {
        Self {
            flag: Some(flag.into()),
            ..Self::of("remove_prerequisite", None)
        }
    }

    /// Has a new or changed rule serve one variant.
    #[must_use]
    pub fn with_variant(mut self, variant: &str) -> Self {
        self.variant = Some(variant.into());
        self
    }

    /// Has a new or changed rule serve percentages.
    #[must_use]
    pub fn with_percentages(
        mut self,
        percentages: impl IntoIterator<Item = (impl Into<String>, f64)>,
    ) -> Self {
        let named = percentages
            .into_iter()
            .map(|(variant, percent)| (variant.into(), percent));
        self.percentages = Some(named.collect());
        self
    }
}
