//! The attributes that a change makes a flag need. What unchanged rules lack is no news of the change.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{Clause, Rollout, Share};
use pennon_evaluator::{EnvironmentKey, SUBJECT_KEY};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;

use crate::present::words;
use crate::stored;

#[derive(PartialEq)]
enum AttributeUse {
    Clause(Clause),
    Split(Rollout),
    Share(Share),
}

impl AttributeUse {
    fn attribute(&self) -> &str {
        match self {
            Self::Clause(clause) => clause.attribute.as_deref().unwrap_or(SUBJECT_KEY),
            Self::Split(rollout) => rollout.bucketing.attribute(),
            Self::Share(share) => share.bucketing.attribute(),
        }
    }
}

pub struct AttributeNeed {
    /// The new or changed rule.
    pub place: String,
    /// If no stored rule uses the attribute, a similar one that some do.
    pub nearest: Option<String>,
}

/// The attributes that an environment's rules use.
fn in_use(view: &Machine, environment: &EnvironmentKey) -> BTreeSet<String> {
    let objects = [Kind::Policy, Kind::Segment]
        .into_iter()
        .flat_map(|kind| view.objects(kind, Some(environment), None));
    let uses = objects.flat_map(|(object, _)| uses_in(view, object, ""));
    uses.map(|(one, _)| one.attribute().into()).collect()
}

/// By attribute, the first new or changed place that needs it. `views` are the states before and after.
/// `known` keeps the attributes in use for the next flag.
pub(super) fn added(
    views: [&Machine; 2],
    environment: &EnvironmentKey,
    flag: &str,
    known: &OnceCell<BTreeSet<String>>,
) -> BTreeMap<String, AttributeNeed> {
    let [before, after] = views.map(|view| {
        let inputs = stored::inputs(view, environment, flag);
        let own = stored::served_policy(view, &ObjectId::policy(environment.clone(), flag));
        let is_enabled = own.is_some_and(|policy| policy.enabled);
        Vec::from_iter(
            inputs
                .iter()
                .filter(|_| is_enabled)
                .flat_map(|object| uses_in(view, object, flag)),
        )
    });
    let is_new = |(new, _): &(AttributeUse, String)| before.iter().all(|(old, _)| old != new);
    let added = after.into_iter().rev().filter(is_new);
    added
        .map(|(one, place)| {
            let name = one.attribute();
            let known = known.get_or_init(|| in_use(views[0], environment));
            let nearest = if known.contains(name) {
                None
            } else {
                words::nearest(name, known.iter().map(String::as_str))
            };
            (
                name.to_owned(),
                AttributeNeed {
                    place,
                    nearest: nearest.map(Into::into),
                },
            )
        })
        .collect()
}

fn uses_in(view: &Machine, object: &ObjectId, flag: &str) -> Vec<(AttributeUse, String)> {
    let mut uses = Vec::new();
    if object.kind() == Kind::Segment {
        let segment = view
            .object(object)
            .and_then(|found| stored::segment_rules(&found.value));
        for rule in segment.into_iter().flat_map(|segment| segment.rules) {
            let own = rule
                .when
                .into_iter()
                .map(AttributeUse::Clause)
                .chain(rule.rollout.map(AttributeUse::Share));
            uses.extend(own.map(|one| (one, format!("segment {}", object.key()))));
        }
    } else if object.kind() == Kind::Policy
        && let Some(policy) = stored::served_policy(view, object).filter(|policy| policy.enabled)
    {
        let place = |index: Option<usize>| match index {
            _ if object.key() != flag => format!("flag {}", object.key()),
            Some(index) if let Some(id) = &policy.rules[index].id => format!("rule {id}"),
            Some(index) => format!("rule {}", index + 1),
            None => "the default rule".into(),
        };
        for (index, rule) in policy.rules.iter().enumerate() {
            uses.extend(
                rule.when
                    .iter()
                    .map(|clause| (AttributeUse::Clause(clause.clone()), place(Some(index)))),
            );
        }
        uses.extend(
            policy
                .rollouts()
                .map(|(index, rollout)| (AttributeUse::Split(rollout.clone()), place(index))),
        );
    }
    uses
}
