//! The attributes that a change makes a flag need. What unchanged rules lack is no news of the change.

use std::collections::BTreeMap;

use pennon_evaluator::document::{Clause, Policy, Rollout, Share};
use pennon_evaluator::{EnvironmentKey, SUBJECT_KEY};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;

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

/// By attribute, the first new or changed place that needs it. `views` are the states before and after.
pub(super) fn added(
    views: [&Machine; 2],
    environment: &EnvironmentKey,
    flag: &str,
) -> BTreeMap<String, String> {
    let [before, after] = views.map(|view| {
        let inputs = stored::inputs(view, environment, flag);
        let own = stored::document::<Policy>(view, &ObjectId::policy(environment.clone(), flag));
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
        .map(|(one, place)| (one.attribute().to_owned(), place))
        .collect()
}

fn uses_in(view: &Machine, object: &ObjectId, flag: &str) -> Vec<(AttributeUse, String)> {
    let mut uses = Vec::new();
    if object.stored_kind() == Kind::Segment {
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
    } else if object.stored_kind() == Kind::Policy
        && let Some(policy) =
            stored::document::<Policy>(view, object).filter(|policy| policy.enabled)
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
