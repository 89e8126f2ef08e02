//! Edits of a percentage that an imported rule keeps in a segment; see [`RuleShare`].

use pennon_evaluator::document::{Policy, Rule, Segment, SegmentRule, Serve, Share};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::RuleShare;

use super::percentages::Split;
use super::targeting::{Edit, Targeting};
use super::{EditError, invalid, note};
use crate::present::words::rounded;

/// The new value of a generated segment.
pub struct ShareEdit {
    pub key: String,
    pub segment: Segment,
    pub notes: Vec<Warning>,
}

fn described(share: &RuleShare) -> String {
    format!(
        "rule {} serves {} to the {}% in segment {}",
        share.rule + 1,
        share.variant,
        rounded(share.percent()),
        share.segment
    )
}

impl Targeting {
    /// What to save instead of the policy, if the edit changes a percentage that is in one of the policy's `shares`.
    pub fn edit_share(
        &self,
        shares: &[RuleShare],
        edit: &Edit,
    ) -> Result<Option<ShareEdit>, EditError> {
        let Edit::Rollout { rule, split } = edit else {
            return Ok(None);
        };
        let share = match rule {
            Some(name) => {
                let at = self.find_serve(Some(name))?;
                shares.iter().find(|one| Some(one.rule) == at)
            }
            None => self.general_share(shares)?,
        };
        share.map(|one| self.resized(one, split)).transpose()
    }

    /// The share that is the flag's one percentage of all subjects.
    fn general_share<'a>(
        &self,
        shares: &'a [RuleShare],
    ) -> Result<Option<&'a RuleShare>, EditError> {
        self.check_default()?;
        let general = Vec::from_iter(shares.iter().filter(|one| one.is_general));
        if let ([only], Some(default)) = (&general[..], self.policy.default.variant())
            && default != only.variant
        {
            return Ok(Some(only));
        }
        match general.into_iter().find(|one| one.share.share > 0) {
            None => Ok(None),
            Some(share) => Err(invalid(format!(
                "{}, and that is not the flag's only percentage; choose one with --rule {} or \
                 --rule default",
                described(share),
                share.rule + 1
            ))),
        }
    }

    /// A share is the lowest buckets, so subjects stay in while it grows.
    fn resized(&self, share: &RuleShare, split: &Split) -> Result<ShareEdit, EditError> {
        let variant = share.variant.as_str();
        let rest = self
            .policy
            .default
            .variant()
            .filter(|name| *name != variant);
        let rest = rest.unwrap_or(self.flag.control_variant());
        let after = split.apply(&share.as_split(rest).into(), &self.flag, None)?;
        let is_known = |name: &str| name == variant || name == rest;
        let is_binary = rest != variant && after.variants().all(is_known);
        let Some(after) = after.rollout().filter(|_| is_binary) else {
            return Err(invalid(format!(
                "{}, which cannot split them among other variants; add a rule for those",
                described(share)
            )));
        };
        let of = after.weights.iter().map(|one| one.weight).sum();
        let included = after.weights.iter().filter(|one| one.variant == variant);
        let included: u32 = included.map(|one| one.weight).sum();
        // 100% includes the subjects without a key, as in Unleash.
        let had_keyless = share.share.if_missing && share.share.share < share.share.of;
        let mut bucketing = share.share.bucketing.clone();
        bucketing.bucket_by.clone_from(&after.bucketing.bucket_by);
        let rollout = Some(build!(Share {
            bucketing,
            share: included,
            of,
            if_missing: included == of || (included > 0 && had_keyless)
        }));
        let mut notes = vec![note(format!(
            "the percentage of rule {} is kept in segment {}",
            share.rule + 1,
            share.segment
        ))];
        let mut others = self.sources_of(variant);
        others.retain(|source| *source != format!("rule {}", share.rule + 1));
        if included == 0 && !others.is_empty() {
            let others = others.join(", ");
            notes.push(note(format!("{variant} is still served by {others}")));
        }
        Ok(ShareEdit {
            key: share.segment.clone(),
            segment: build!(Segment {
                rules: vec![build!(SegmentRule { rollout })],
                project: share.project.clone()
            }),
            notes,
        })
    }
}

/// Refuses a draft that puts a second percentage on top of a share. If the flag had two before, it reports the total.
pub(super) fn check_draft(
    view: &Machine,
    object: &ObjectId,
    before: &Policy,
    after: &Policy,
) -> Result<Vec<Warning>, EditError> {
    let refusal = |share: &RuleShare| {
        invalid(format!(
            "{}, so a second percentage would not be the one that subjects get; change the \
             percentage of that segment instead",
            described(share)
        ))
    };
    for share in RuleShare::stored(view, object, before) {
        let is_split_now = |rule: &Rule| {
            rule.when == before.rules[share.rule].when
                && rule.serve.rollout().is_some()
                && !before.rules.contains(rule)
        };
        if after.rules.iter().any(is_split_now) {
            return Err(refusal(&share));
        }
    }
    let mut notes = Vec::new();
    let mut shares = RuleShare::stored(view, object, after);
    shares.retain(|one| one.is_general && one.share.share > 0 && after.default != before.default);
    for share in shares {
        let percentages = after.default.percentages();
        let percent = percentages.get(share.variant.as_str());
        let Some(percent) = percent.filter(|percent| **percent < 100.0) else {
            continue;
        };
        if matches!(before.default, Serve::Variant(_)) {
            return Err(refusal(&share));
        }
        let total = share.percent() + (100.0 - share.percent()) * percent / 100.0;
        notes.push(note(format!(
            "{}; with the default, about {total:.0}% get it",
            described(&share)
        )));
    }
    Ok(notes)
}
