//! Warns when more subjects get a variant that a kill switch cannot stop, or one that was rolled back. Pure.

use std::collections::BTreeMap;

use pennon_evaluator::Code;
use pennon_evaluator::document::{Flag, FlagType, Policy, Serve};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{PendingChange, StoredValue};

use crate::present::words;

fn share(serve: &Serve, variant: &str) -> f64 {
    serve.percentages().get(variant).copied().unwrap_or(0.0)
}

/// What the rules and the default serve, where the share of a variant rises. A new rule takes its subjects from the default.
fn raised<'a>(before: Option<&Policy>, after: &'a Policy, variant: &str) -> Vec<&'a Serve> {
    let rules = after
        .rules
        .iter()
        .map(|rule| (Some(&rule.when), &rule.serve));
    let raised = rules
        .chain([(None, &after.default)])
        .filter(|(when, serve)| {
            let earlier = before.map_or(0.0, |before| {
                let same = before.rules.iter().find(|rule| Some(&rule.when) == *when);
                share(same.map_or(&before.default, |rule| &rule.serve), variant)
            });
            share(serve, variant) > earlier
        });
    raised.map(|(_, serve)| serve).collect()
}

/// Whether `after` serves a variant to subjects that did not get it from the targeting of `before`.
pub(crate) fn spreads(before: Option<&Policy>, after: &Policy, variant: &str) -> bool {
    let before = before.filter(|before| before.enabled);
    let mut targets = after.targets.iter().filter(|one| one.variant == variant);
    let has_new_target = targets.any(|one| before.is_none_or(|old| !old.targets.contains(one)));
    after.enabled && (has_new_target || !raised(before, after, variant).is_empty())
}

/// Warns if a split raises the share of the off variant.
pub(crate) fn off_variant_split(
    flag: Flag,
    before: Option<&Policy>,
    after: &Policy,
) -> Option<Warning> {
    let flag = flag.under(Some(after));
    let off = flag.off_variant.as_str();
    // A first policy has no earlier shares. There, the variant that is rolled out is the one with the small share.
    let is_small = |serve: &Serve| {
        let mut shares = serve.percentages().into_values();
        shares.any(|other| other >= 2.0 * share(serve, off))
    };
    let mut splits = raised(before, after, off)
        .into_iter()
        .filter(|serve| serve.rollout().is_some());
    splits.find(|serve| before.is_some() || is_small(serve))?;
    off_variant_raised(&flag, off)
}

/// Warns if `variant`, whose share rises, is the off variant.
pub(crate) fn off_variant_raised(flag: &Flag, variant: &str) -> Option<Warning> {
    (flag.value_type != FlagType::Boolean && flag.off_variant == variant).then(|| {
        Code::OffVariantRaised.warning(format!(
            "this raises the share of the off variant: a kill switch would serve {} to all \
             subjects. If that is not the safe value, change the flag's off variant",
            words::off_value(flag)
        ))
    })
}

/// Quotes the rollback of each variant that `is_served` and whose last rollout, apart from `own`, was rolled back.
pub(crate) fn rolled_back(
    view: &Machine,
    policy: &ObjectId,
    own: Option<&str>,
    is_served: impl Fn(&str) -> bool,
) -> Vec<Warning> {
    let mut latest = BTreeMap::new();
    latest.extend(view.rollouts_of(policy).filter(|(_, key)| own != Some(key)));
    let flag = policy.key();
    let warnings = latest.into_iter().filter_map(|(variant, key)| {
        // It is in the index, so it parses.
        let rollout = PendingChange::parse(&view.object(&ObjectId::pending(key))?.value).ok()?;
        let rollback = rollout.latest("rolled_back")?;
        let is_of_deleted_flag = view
            .creation(flag)
            .is_some_and(|one| one.at_ms > rollback.at_ms);
        (!is_of_deleted_flag && is_served(variant)).then(|| {
            Code::RolledBack.warning(format!(
                "this serves variant {} of {flag}, whose last rollout {key} was rolled back: {}",
                words::name(variant),
                rollback.detail
            ))
        })
    });
    warnings.collect()
}
