//! Who gets a feature, in a word or two.

use pennon_client::api::AudienceStatus;
use pennon_evaluator::document::{Flag, FlagType, Policy, Prerequisite};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{RuleShare, unreached};
use pennon_raft_store::values::{PendingChange, PendingState, StoredValue};

use super::audience::Audience;
use super::words::{name, names, rounded};
use crate::present::partial_kill_switches;
use crate::stored::{document, served_policy};

fn status(code: &str, text: impl Into<String>) -> AudienceStatus {
    build!(AudienceStatus {
        code: code.into(),
        text: text.into()
    })
}

pub(crate) fn of(
    view: &Machine,
    object: &ObjectId,
    flag: &Flag,
    policy: Option<&Policy>,
) -> AudienceStatus {
    if flag.archived {
        return status("archived", "Archived");
    }
    let Some(policy) = policy else {
        return status("unconfigured", "Not set up");
    };
    let mut now = of_policy(view, object, flag, policy);
    if let Some(audiences) = partial_kill_switches::exceptions(view, object)
        && now.code != "nobody"
    {
        now = status("targeted", format!("{}, but off {audiences}", now.text));
    }
    if !is_rolled_back(view, object) {
        return now;
    }
    match now.code.as_str() {
        "nobody" | "turned_off" => status("rolled_back", "Rolled back"),
        _ => status("rolled_back", format!("Rolled back to {}", now.text)),
    }
}

/// Whether the latest change of what a policy serves took a rollout back. A kill switch also cancels a rollout.
fn is_rolled_back(view: &Machine, policy: &ObjectId) -> bool {
    let (Some(found), None) = (view.object(policy), view.running_rollout(policy)) else {
        return false;
    };
    let latest = view.rollouts_of(policy).filter_map(|(_, key)| {
        let record = view.object(&ObjectId::pending(key))?;
        // Most policies were written since, which spares the parser.
        (record.version >= found.version).then(|| PendingChange::parse(&record.value).ok())?
    });
    let Some(rollout) = latest.max_by_key(PendingChange::ended) else {
        return false;
    };
    if rollout.ended() < Some(found.version.get()) || rollout.latest("lapsed").is_some() {
        return false;
    }
    match rollout.state {
        PendingState::Cancelled => view.kill_switch(policy).is_none(),
        state => state == PendingState::RolledBack,
    }
}

/// The same without regard to how the policy came about.
pub(crate) fn of_policy(
    view: &Machine,
    object: &ObjectId,
    flag: &Flag,
    policy: &Policy,
) -> AudienceStatus {
    if !policy.enabled {
        status("turned_off", "Turned off")
    } else if !policy.prerequisites.is_empty() && unreached(view, object).is_some() {
        of_targeting(flag, &Policy::serving(policy.off(flag), true), &[])
    } else {
        let own = of_targeting(flag, policy, &RuleShare::stored(view, object, policy));
        let limiting = policy
            .prerequisites
            .iter()
            .filter(|one| !holds_for_all(view, object, one));
        let limiting = names(limiting.map(|one| one.flag.as_str()));
        match own.code.as_str() {
            _ if limiting.is_empty() || policy.single_variant(flag).is_some() => own,
            "everyone" => status("targeted", format!("Limited by {limiting}")),
            _ => status("targeted", format!("{}, limited by {limiting}", own.text)),
        }
    }
}

/// Whether every subject evidently meets a prerequisite.
pub(crate) fn holds_for_all(view: &Machine, dependent: &ObjectId, needed: &Prerequisite) -> bool {
    let key = needed.flag.shared();
    let flag: Option<Flag> = document(view, &ObjectId::flag(key.clone()));
    let policy: Option<Policy> = dependent
        .environment()
        .and_then(|one| served_policy(view, &ObjectId::policy(one.clone(), key)));
    let is_partly_off = dependent.environment().is_some_and(|environment| {
        let object = ObjectId::policy(environment.clone(), needed.flag.shared());
        partial_kill_switches::exceptions(view, &object).is_some()
    });
    match flag.zip(policy) {
        _ if is_partly_off && !needed.negate => false,
        Some((flag, policy)) if policy.enabled && !flag.archived => {
            let is_accepted = |variant| needed.variants.iter().any(|one| one == variant);
            policy
                .single_variant(&flag)
                .is_some_and(|only| is_accepted(only) != needed.negate)
        }
        _ => needed.negate,
    }
}

/// One decimal, unless that could round a share to none or all.
fn brief(percent: f64) -> f64 {
    match (1.0..99.0).contains(&percent) {
        true => (10.0 * percent).round() / 10.0,
        false => rounded(percent),
    }
}

fn of_targeting(flag: &Flag, policy: &Policy, shares: &[RuleShare]) -> AudienceStatus {
    let audience = Audience::of(policy, shares, &[]);
    let general = &audience.shares;
    let targets = policy.targets.iter().filter(|one| !one.subjects.is_empty());
    let mut targeted = Vec::from_iter(targets.map(|one| one.variant.as_str()));
    targeted.extend(audience.exceptional_variants());
    let value = |variant: &str| flag.variants.get(variant);
    let is_exception = |variant: &&str| audience.differs(flag, variant);
    let truth = |variant: &str| {
        value(variant)?
            .as_bool()
            .filter(|_| flag.value_type == FlagType::Boolean)
    };
    let is_all = |wanted| general.keys().all(|variant| truth(variant) == Some(wanted));
    // The default in the code is neither true nor false, so such a variant is named.
    let true_percent = audience
        .true_percent(flag)
        .filter(|_| flag.value_type == FlagType::Boolean);
    let rest = match true_percent {
        _ if is_all(false) => status("nobody", "Nobody"),
        _ if is_all(true) => status("everyone", "Everyone"),
        Some(percent) => status("percentage", format!("{}%", rounded(percent))),
        None if general.len() == 1 => status(
            "variant",
            String::from_iter(general.keys().map(|one| name(one))),
        ),
        None => {
            let parts = general
                .iter()
                .map(|(variant, percent)| format!("{}% {}", brief(*percent), name(variant)));
            status("percentage", Vec::from_iter(parts).join(" / "))
        }
    };
    let only_excludes = targeted.iter().all(|variant| truth(variant) == Some(false));
    match targeted.iter().any(is_exception) {
        false => rest,
        true if is_all(false) => status("targeted", "Targeted"),
        true if is_all(true) || true_percent.is_some() && only_excludes => {
            status("targeted", format!("{}, with exceptions", rest.text))
        }
        true if true_percent.is_some() => status("targeted", format!("Targeted + {}", rest.text)),
        true => status("targeted", format!("Targeted, else {}", rest.text)),
    }
}

#[cfg(test)]
mod tests {
    use pennon_evaluator::document::Document;
    use serde_json::{Value, json};

    use super::*;

    fn text(values: [Value; 2], rules: Value, default: Value) -> String {
        let kind = if values[0].is_boolean() {
            "boolean"
        } else {
            "string"
        };
        let flag =
            json!({"type": kind, "variants": {"a": values[0], "b": values[1]}, "off_variant": "b"});
        let policy = json!({"enabled": true, "rules": rules, "default": default});
        of_targeting(
            &Flag::from_json(&flag).unwrap(),
            &Policy::from_json(&policy).unwrap(),
            &[],
        )
        .text
    }

    #[test]
    fn a_boolean_is_described_by_its_value_and_other_types_by_their_variant() {
        let [a, b] = ["a", "b"].map(|name| json!({"variant": name}));
        let weights = json!([{"variant": "a", "weight": 1}, {"variant": "b", "weight": 3}]);
        let split = json!({"rollout": {"weights": weights}});
        let layer = json!({"key": "l", "range": [0, 2_000]});
        let fifth =
            json!({"rollout": {"weights": weights, "experiment": {"key": "x", "layer": layer}}});
        let staff = json!({"when": [{"attribute": "staff", "op": "exists"}], "serve": a});
        for (rules, default, expected) in [
            (json!([]), &a, ["Everyone", "Nobody", "a"]),
            (json!([staff]), &a, ["Everyone", "Nobody", "a"]),
            (json!([]), &split, ["25%", "75%", "25% a / 75% b"]),
            (
                json!([{"when": [], "serve": fifth}]),
                &b,
                ["5%", "95%", "5% a / 95% b"],
            ),
            (
                json!([staff]),
                &b,
                ["Targeted", "Everyone, with exceptions", "Targeted, else b"],
            ),
            (
                json!([staff]),
                &split,
                [
                    "Targeted + 25%",
                    "75%, with exceptions",
                    "Targeted, else 25% a / 75% b",
                ],
            ),
            (
                json!([{"when": [], "serve": b}, staff]),
                &a,
                ["Nobody", "Everyone", "b"],
            ),
        ] {
            let types = [
                [true, false].map(Value::from),
                [false, true].map(Value::from),
                ["x", "y"].map(Value::from),
            ];
            assert_eq!(
                types.map(|values| text(values, rules.clone(), default.clone())),
                expected
            );
        }
    }
}
