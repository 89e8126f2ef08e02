//! Runs the evaluator's lints on stored objects, for write responses and for the CLI.

use std::collections::BTreeSet;

use pennon_evaluator::lint::{self, Lookup, Warning};
use pennon_evaluator::{
    EnvironmentKey, Extended, FlagConfig, FlagKey, SegmentKey, SegmentPolicy, StateKey,
    TargetingPolicy,
};
use pennon_raft_store::command::{ObjectId, ObjectKind};
use pennon_raft_store::machine::Machine;

/// The configuration as it is after a write.
pub(crate) trait Objects {
    /// The JSON text of an object.
    fn text(&self, object: &ObjectId) -> Option<&str>;
    /// At least the flags that use a segment, directly or not.
    fn dependents(&self, environment: &EnvironmentKey, segment: &SegmentKey) -> Vec<FlagKey>;
}

/// The warnings for writing `value` over `previous`. Invalid values have none: they are refused.
pub(crate) fn warnings(
    objects: &dyn Objects,
    object: &ObjectId,
    value: &str,
    previous: Option<&str>,
) -> Vec<Warning> {
    let key = object.key();
    let of_value = || match (object.kind(), object.environment()) {
        (ObjectKind::Flag, _) => Some(lint::config(
            &Extended::<FlagConfig>::parse(&key.parse().ok()?, value)
                .ok()?
                .base,
        )),
        (ObjectKind::Policy, Some(environment)) => {
            let scope = Scope(objects, environment);
            let config = scope.config(&key.parse().ok()?)?;
            let previous = previous.and_then(|text| {
                Extended::<TargetingPolicy>::parse(text)
                    .ok()
                    .map(|policy| policy.lintable())
            });
            Some(lint::policy(
                &config,
                &Extended::<TargetingPolicy>::parse(value).ok()?.lintable(),
                previous.as_ref(),
                &scope,
            ))
        }
        (ObjectKind::Segment, Some(environment)) => {
            let (key, segment) = (
                key.parse().ok()?,
                Extended::<SegmentPolicy>::parse(value).ok()?.lintable(),
            );
            let dependents = std::iter::once_with(|| objects.dependents(environment, &key));
            Some(lint::segment(
                &key,
                &segment,
                dependents.flatten(),
                &Scope(objects, environment),
            ))
        }
        _ => None,
    };
    [lint::key(key), of_value().unwrap_or_default()].concat()
}

struct Scope<'a>(&'a dyn Objects, &'a EnvironmentKey);

impl Scope<'_> {
    fn config(&self, key: &FlagKey) -> Option<FlagConfig> {
        Extended::<FlagConfig>::parse(key, self.0.text(&ObjectId::flag(key.shared()))?)
            .ok()
            .map(|config| config.base)
    }
}

impl Lookup for Scope<'_> {
    fn segment(&self, key: &SegmentKey) -> Option<SegmentPolicy> {
        /// Lints look only at the rules of other segments, and skipping a million keys is much faster than reading them.
        #[derive(serde::Deserialize, serde::Serialize)]
        struct Rules {
            rules: Option<serde_json::Value>,
        }
        let rules: Rules = serde_json::from_str(
            self.0
                .text(&ObjectId::segment(self.1.clone(), key.shared()))?,
        )
        .ok()?;
        Extended::<SegmentPolicy>::parse(&serde_json::json!(rules).to_string())
            .ok()
            .map(|segment| segment.lintable())
    }

    fn flag(&self, key: &FlagKey) -> Option<(FlagConfig, TargetingPolicy)> {
        let policy = self
            .0
            .text(&ObjectId::policy(self.1.clone(), key.shared()))?;
        self.config(key).zip(
            Extended::<TargetingPolicy>::parse(policy)
                .ok()
                .map(|policy| policy.lintable()),
        )
    }
}

impl Objects for Machine {
    fn text(&self, object: &ObjectId) -> Option<&str> {
        self.object(object).map(|found| &*found.value)
    }

    fn dependents(&self, environment: &EnvironmentKey, segment: &SegmentKey) -> Vec<FlagKey> {
        let (mut seen, mut queue) = (BTreeSet::new(), vec![StateKey::segment(segment)]);
        while let Some(key) = queue.pop() {
            queue.extend(
                self.users_of(environment, &key)
                    .filter(|user| seen.insert((*user).clone()))
                    .cloned(),
            );
        }
        seen.iter().filter_map(StateKey::as_flag).collect()
    }
}
