//! What a lapsed change will no longer do, and the command that asks for it again. Pure.

use std::collections::BTreeMap;

use pennon_evaluator::document::{Document, Policy, Rule, Serve};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{PendingChange, PendingOp};

use crate::present::{title, words};
use crate::shell::{argument, target_command};
use crate::{stored, time};

/// One sentence, without its full stop.
pub(crate) fn consequence(view: &Machine, change: &PendingChange) -> String {
    if let Some(step) = change.step_name() {
        return format!("It takes no step after {step}");
    }
    let when = change.at_ms.map(|ms| format!(" on {}", time::in_words(ms)));
    format!(
        "This will not happen{}: {}",
        when.unwrap_or_default(),
        title::short(view, change)
    )
}

/// How to get what the change `key` was for.
pub(crate) fn remedy(view: &Machine, key: &str, change: &PendingChange, now_ms: u64) -> String {
    let mut options = String::new();
    let at_ms = change.at_ms.filter(|at_ms| *at_ms > now_ms);
    if let Some(Ok(at)) = at_ms.map(|ms| jiff::Timestamp::from_second((ms / 1_000) as i64)) {
        options += &format!(" --at {at}");
    }
    if let Some(deployment) = &change.once {
        options += &format!(" --once {}", argument(&deployment.to_string()));
    }
    if change.needs_approval {
        options += " --request-approval";
    }
    let verb = if at_ms.is_some() {
        "schedule"
    } else {
        "request"
    };
    match command(view, change) {
        _ if change.from_files == Some(true) => {
            format!("To {verb} it again, apply its files{}", with(&options))
        }
        Some(command) => format!("To {verb} it again: {command}{options}"),
        None => format!(
            "To {verb} it again, repeat its command{}. To see what it was: pennon pending get {key}",
            with(&options)
        ),
    }
}

fn with(options: &str) -> String {
    match options {
        "" => String::new(),
        _ => format!(" with{options}"),
    }
}

/// The command that makes the same edit to the policy as it is now, if one does.
fn command(view: &Machine, change: &PendingChange) -> Option<String> {
    let ([write], None) = (&change.writes[..], &change.shortcut) else {
        return None;
    };
    let object = write.object()?;
    if write.op != PendingOp::Put || object.kind() != Kind::Policy {
        return None;
    }
    let before = Policy::from_json(&write.before).ok()?;
    let after = Policy::from_json(&write.value).ok()?;
    // A command edits one part. So with that part restored, both values must be equal.
    let changes_only = |restore: fn(&mut Policy, &Policy)| {
        let mut restored = after.clone();
        restore(&mut restored, &before);
        restored == before
    };
    let flag = object.key();
    let command = if changes_only(|policy, old| policy.default.clone_from(&old.default)) {
        format!("pennon flag rollout {flag} {}", shares(&after.default))
    } else if changes_only(|policy, old| policy.targets.clone_from(&old.targets)) {
        of_targets(flag, &before, &after)?
    } else if changes_only(|policy, old| policy.rules.clone_from(&old.rules)) {
        of_rules(view, &object, &before.rules, &after.rules)?
    } else {
        return None;
    };
    Some(format!("{command} --env {}", object.environment()?))
}

fn shares(serve: &Serve) -> String {
    let shares = serve.percentages().into_iter().map(|(variant, percent)| {
        argument(&format!("{variant}={}", words::rounded(percent))).into_owned()
    });
    let mut text = Vec::from_iter(shares).join(" ");
    if let Some(attribute) = serve
        .rollout()
        .and_then(|one| one.bucketing.bucket_by.first())
    {
        text += &format!(" --bucket-by {}", argument(attribute));
    }
    text
}

fn of_targets(flag: &str, before: &Policy, after: &Policy) -> Option<String> {
    let [old, new] = [before, after].map(|policy| {
        let lists = policy.targets.iter();
        BTreeMap::from_iter(
            lists.flat_map(|one| one.subjects.iter().map(|key| (key, &one.variant))),
        )
    });
    let mut keys = Vec::from_iter(old.keys().chain(new.keys()).copied());
    keys.retain(|key| old.get(key) != new.get(key));
    keys.sort();
    keys.dedup();
    let variant = new.get(keys.first()?);
    if keys.iter().any(|key| new.get(key) != variant) {
        return None;
    }
    let keys = Vec::from_iter(keys.into_iter().map(String::as_str));
    target_command(flag, &keys, variant.map(|name| name.as_str()))
}

fn of_rules(view: &Machine, object: &ObjectId, before: &[Rule], after: &[Rule]) -> Option<String> {
    let at = (0..before.len()).find(|at| after.get(*at) != Some(&before[*at]))?;
    let edited = &before[at];
    let current = stored::policy(view, object)?.rules;
    // The edit that made it lapse may have changed the rule's conditions or what it serves.
    let named = current
        .iter()
        .position(|rule| rule.id.is_some() && rule.id == edited.id);
    let position = named
        .or_else(|| current.iter().position(|rule| rule.when == edited.when))
        .or_else(|| {
            (current.len() == before.len() && current[at].serve == edited.serve).then_some(at)
        })?;
    let name = current[position]
        .id
        .clone()
        .unwrap_or((position + 1).to_string());
    let (flag, name) = (object.key(), argument(&name));
    if after[at..] == before[at + 1..] {
        return Some(format!("pennon rule remove {flag} {name}"));
    }
    let new = after.get(at)?;
    let serves_differently =
        (&new.id, &new.when) == (&edited.id, &edited.when) && after[at + 1..] == before[at + 1..];
    serves_differently.then(|| {
        format!(
            "pennon flag rollout {flag} {} --rule {name}",
            shares(&new.serve)
        )
    })
}
