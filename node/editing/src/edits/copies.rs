//! Copies one rule of a flag from another environment.

use pennon_evaluator::document::{Policy, Rule, Serve};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;

use super::EditError;
use super::percentages::Split;
use super::targeting::{Choice, Edit, Targeting, find_rule, insertion_point, is_block, refuse};
use crate::managed::Owners;
use crate::stored;

/// The rule to copy from the policy `object`.
pub(super) fn source(view: &Machine, object: ObjectId, name: &str) -> Result<Rule, EditError> {
    let Some(Policy { mut rules, .. }) = stored::policy(view, &object) else {
        return Err(EditError::Missing(object));
    };
    let at = find_rule(&rules, name)?;
    // As a plain split, it would cover the subjects outside its experiment.
    let owners = Owners::of(view, &object, &rules);
    refuse(
        format!("rule {} of the {object}", at + 1),
        owners.of_rule(&rules[at]),
    )?;
    Ok(rules.swap_remove(at))
}

impl Targeting {
    /// Replaces the rule with the same id or else the same conditions, or adds one.
    pub(super) fn copy_rule(&mut self, source: Rule) -> Result<Vec<Warning>, EditError> {
        let rules = &self.policy.rules;
        let free = || (0..rules.len()).filter(|at| self.owners.of_rule(&rules[*at]).is_none());
        let named = free().find(|at| source.id.is_some() && rules[*at].id == source.id);
        let replaced = named.or_else(|| free().find(|at| rules[*at].when == source.when));
        let at = match replaced {
            Some(at) => at,
            None if is_block(&source, &self.flag) => self.block_point(),
            None => insertion_point(rules, &self.owners),
        };
        // Only the percentages are copied, so that the subjects who have the variant here keep it (E2).
        let serve = match source.serve.variant() {
            Some(variant) => Choice::Variant(variant.into()),
            None => {
                let shares = source.serve.percentages().into_iter();
                Choice::Split(Split {
                    percentages: shares
                        .map(|(name, percent)| (name.into(), percent))
                        .collect(),
                    bucket_by: None,
                })
            }
        };
        let mut notes = Vec::new();
        if replaced.is_some() {
            notes = self.apply(Edit::ChangeRule {
                rule: self.policy.rules[at].name(at),
                id: source.id,
                when: None,
                serve: Some(serve),
            })?;
        } else {
            let mut rule = Rule::new(Vec::new(), self.serve(serve)?);
            rule.id = source.id;
            self.add(rule, at + 1)?;
        }
        let copy = &mut self.policy.rules[at];
        copy.when = source.when;
        if let (Serve::Rollout(own), Some(split)) = (&mut copy.serve, source.serve.rollout()) {
            own.bucketing
                .bucket_by
                .clone_from(&split.bucketing.bucket_by);
            own.if_missing.clone_from(&split.if_missing);
        }
        Ok(notes)
    }
}
