//! Which subjects a change set would move.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::{AudienceEffect, FlagEffect, SubjectEffect};
use pennon_evaluator::{EnvironmentKey, Snapshot, StateKey, StateKind, Subject};
use pennon_raft_store::command::{CompiledChange, ObjectId};
use pennon_raft_store::machine::Machine;

use super::describe::{condition, rounded};
use super::{list, rollout, stored};

const SAMPLE: u32 = 10_000;
const FLAGS_MAX: usize = 20;

/// The recompiled flags, followed by those that depend on a change.
pub(crate) fn affected<'a>(
    after: &'a Machine,
    compiled: &'a [CompiledChange],
) -> Vec<(&'a EnvironmentKey, &'a StateKey)> {
    let mut all: Vec<_> = compiled
        .iter()
        .map(|one| (&one.environment, &one.key))
        .collect();
    let (mut seen, mut at) = (BTreeSet::from_iter(all.clone()), 0);
    while let Some(&(environment, key)) = all.get(at) {
        all.extend(
            after
                .users_of(environment, key)
                .map(|user| (environment, user))
                .filter(|user| seen.insert(*user)),
        );
        at += 1;
    }
    all.retain(|(_, key)| key.kind() == StateKind::Flag);
    all
}

/// The effects on the first flags. `views` are the states before and after.
pub(crate) fn effects(
    views: [&Machine; 2],
    flags: &[(&EnvironmentKey, &StateKey)],
    subjects: &[Subject],
    now_ms: u64,
) -> Vec<FlagEffect> {
    let mut loaded = BTreeMap::new();
    let effects = flags.iter().take(FLAGS_MAX).map(|&(environment, key)| {
        let snapshots = &*loaded.entry(environment).or_insert_with(|| {
            views.map(|view| Snapshot::load(&view.config_snapshot(environment)?).ok())
        });
        let results = |subject: Subject| {
            let subject = subject.at(now_ms);
            snapshots.each_ref().map(|snapshot| {
                let found = snapshot.as_ref()?.evaluate(key.key(), &subject);
                Some((found.variant?, found.value?.as_json()))
            })
        };
        let moved = (0..SAMPLE)
            .map(|n| results(Subject::new(format!("sample-{n}"))))
            // The default in the code is unknown; for a boolean flag it is usually false.
            .filter(|results| {
                results[0] != results[1] && !matches!(results, [None, Some((_, "false"))])
            })
            .count();
        let subjects = subjects.iter().map(|subject| {
            let [before, after] =
                results(subject.clone()).map(|result| result.map(|(variant, _)| variant.into()));
            build!(SubjectEffect {
                subject_key: subject.key().into(),
                before,
                after
            })
        });
        build!(FlagEffect {
            environment: environment.to_string(),
            flag: key.key().into(),
            moved_percent: moved as f64 * 100.0 / f64::from(SAMPLE),
            audiences: audiences(views, environment, key.key()),
            subjects: subjects.collect()
        })
    });
    effects.collect()
}

fn audiences(
    views: [&Machine; 2],
    environment: &EnvironmentKey,
    flag: &str,
) -> Vec<AudienceEffect> {
    let [before, after] =
        views.map(|view| stored(view, &ObjectId::policy(environment.clone(), flag)));
    let (config, old) = (
        stored(views[1], &ObjectId::flag(flag)),
        list(&before["rules"]),
    );
    let rules = list(&after["rules"])
        .iter()
        .filter(|rule| !old.contains(rule))
        .filter_map(|rule| {
            Some((
                condition(&rule["when"]),
                &old.iter().find(|old| old["when"] == rule["when"])?["serve"],
                &rule["serve"],
            ))
        });
    let default = before
        .get("default")
        .zip(after.get("default"))
        .map(|(old, new)| ("the default rule".into(), old, new));
    let changed = rules.chain(default).filter(|(_, old, new)| old != new);
    changed
        .map(|(audience, old, new)| {
            build!(AudienceEffect {
                audience,
                moved_percent: rounded(rollout::moved_percent(
                    old,
                    new,
                    config["salt"].as_str().unwrap_or(flag)
                ))
            })
        })
        .collect()
}
