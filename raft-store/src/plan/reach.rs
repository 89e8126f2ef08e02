//! Whether any subject can reach the rules of a policy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_evaluator::document::{Document, Flag, Policy, Prerequisite, Rule};

use crate::machine::Machine;
use crate::model::command::{Kind, ObjectId};

/// Deeper than any chain of prerequisites that the planner accepts. It looks here before it refuses one.
const DEPTH_MAX: usize = 64;

/// Why none can, apart from its own switch.
pub fn unreached(view: &Machine, policy: &ObjectId) -> Option<String> {
    let served = |object: &ObjectId| match object.kind() {
        Kind::Policy => view.served_policy(object),
        _ => Some(view.object(object)?.value.clone()),
    };
    Reach::new(&served).unreached(policy)
}

pub(super) struct Reach<'a> {
    /// The served values of objects, as they are or as a change set leaves them.
    value: &'a dyn Fn(&ObjectId) -> Option<Arc<str>>,
    /// The variants that each policy can serve, as far as they were needed.
    served: BTreeMap<ObjectId, BTreeSet<String>>,
    depth: usize,
}

impl<'a> Reach<'a> {
    pub(super) fn new(value: &'a dyn Fn(&ObjectId) -> Option<Arc<str>>) -> Self {
        Self {
            value,
            served: BTreeMap::new(),
            depth: 0,
        }
    }

    pub(super) fn document<D: Document>(&self, object: &ObjectId) -> Option<D> {
        D::parse(&(self.value)(object)?).ok()
    }

    /// See [`unreached`].
    pub(super) fn unreached(&mut self, policy: &ObjectId) -> Option<String> {
        if self.document::<Flag>(&policy.sibling(Kind::Flag))?.archived {
            return Some("the flag is archived".into());
        }
        let prerequisites = self.document::<Policy>(policy)?.prerequisites;
        let failing = prerequisites
            .iter()
            .find(|one| self.fails_for_all(policy, one))?;
        Some(format!(
            "its prerequisite {} fails for every subject",
            failing.flag
        ))
    }

    fn fails_for_all(&mut self, user: &ObjectId, prerequisite: &Prerequisite) -> bool {
        let Some(environment) = user.environment() else {
            return false;
        };
        let policy = ObjectId::policy(environment.clone(), prerequisite.flag.as_str());
        if !self.served.contains_key(&policy) {
            // A cycle ends at this entry.
            self.served.insert(policy.clone(), BTreeSet::new());
            self.depth += 1;
            let served = self.find_served(&policy);
            self.depth -= 1;
            self.served.insert(policy.clone(), served);
        }
        let served = &self.served[&policy];
        let is_listed = |variant: &String| prerequisite.variants.contains(variant);
        match prerequisite.negate {
            true => !served.is_empty() && served.iter().all(is_listed),
            false => !served.iter().any(is_listed),
        }
    }

    /// The variants that a flag can serve as a prerequisite: none while it is off.
    fn find_served(&mut self, object: &ObjectId) -> BTreeSet<String> {
        let flag = self
            .document::<Flag>(&object.sibling(Kind::Flag))
            .filter(|flag| !flag.archived);
        let policy = self
            .document::<Policy>(object)
            .filter(|policy| policy.enabled);
        let Some((flag, policy)) = flag.zip(policy).filter(|_| self.depth <= DEPTH_MAX) else {
            return BTreeSet::new();
        };
        let mut served =
            BTreeSet::from_iter(policy.prerequisites.first().map(|_| policy.off(&flag)));
        if !policy
            .prerequisites
            .iter()
            .any(|one| self.fails_for_all(object, one))
        {
            let last = policy.rules.iter().position(Rule::matches_everyone);
            let serves = policy
                .rules
                .iter()
                .map(|rule| &rule.serve)
                .chain([&policy.default]);
            let shares = serves
                .take(last.map_or(usize::MAX, |at| at + 1))
                .flat_map(|serve| serve.percentages());
            served.extend(
                shares
                    .filter(|(_, percent)| *percent > 0.0)
                    .map(|(variant, _)| variant),
            );
            served.extend(policy.targets.iter().map(|target| target.variant.as_str()));
        }
        served.into_iter().map(Into::into).collect()
    }
}
