//! Which subjects a change set would move.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::{AudienceEffect, FlagEffect, SubjectEffect};
use pennon_evaluator::document::{Flag, Policy, is_enabled};
use pennon_evaluator::{EnvironmentKey, Snapshot, StateKey, StateKind, Subject};
use pennon_raft_store::command::{CompiledChange, ObjectId};
use pennon_raft_store::machine::Machine;

use super::percentages::moved_percent;
use super::review::Editor;
use crate::present::status;
use crate::present::words::{self, condition, rounded};
use crate::stored::document;

const FLAGS_MAX: usize = 20;

/// The recompiled flags, followed by those that depend on a change.
pub(crate) fn affected<'a>(
    after: &'a Machine,
    compiled: impl Iterator<Item = &'a CompiledChange>,
) -> Vec<(&'a EnvironmentKey, &'a StateKey)> {
    let mut all: Vec<_> = compiled.map(|one| (&one.environment, &one.key)).collect();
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
    editor: &Editor,
) -> Vec<FlagEffect> {
    let mut loaded = BTreeMap::new();
    let effects = flags.iter().take(FLAGS_MAX).map(|&(environment, key)| {
        let snapshots = &*loaded.entry(environment).or_insert_with(|| {
            views.map(|view| Snapshot::load(&view.config_snapshot(environment)?).ok())
        });
        let results = |subject: Subject| {
            let subject = subject.at(editor.now_ms);
            snapshots.each_ref().map(|snapshot| {
                let found = snapshot.as_ref()?.evaluate(key.key(), &subject);
                Some((found.variant?, found.value?.as_json()))
            })
        };
        let mut moves = BTreeMap::<_, u32>::new();
        for n in 0..editor.sample_size {
            // The default in the code is unknown, so it differs from every variant.
            let [before, after] = results(Subject::new(format!("sample-{n}")));
            if before != after {
                *moves
                    .entry([before, after].map(|result| Some(result?.0)))
                    .or_default() += 1;
            }
        }
        let percent = |count: u32| f64::from(count) * 100.0 / f64::from(editor.sample_size);
        let subjects = editor.subjects.iter().map(|subject| {
            let [before, after] =
                results(subject.clone()).map(|result| result.map(|(variant, _)| variant.into()));
            build!(SubjectEffect {
                subject_key: subject.key().into(),
                before,
                after
            })
        });
        let mut effect = build!(FlagEffect {
            environment: environment.to_string(),
            flag: key.key().into(),
            moved_percent: percent(moves.values().sum()),
            audiences: audiences(views, environment, key.key()),
            subjects: subjects.collect()
        });
        let policy = ObjectId::policy(environment.clone(), key.key());
        let is_on = |view: &Machine| {
            view.object(&policy)
                .and_then(|found| is_enabled(&found.value))
                == Some(true)
        };
        let flags = views.map(|view| crate::stored::document(view, &ObjectId::flag(key.key())));
        let moves = moves.into_iter().map(|(variants, count)| {
            let labels = [0, 1]
                .map(|side| variants[side].map(|name| words::label(flags[side].as_ref(), name)));
            (labels, percent(count))
        });
        effect.lines = words::effect(&effect, moves.collect(), !views.into_iter().any(is_on));
        let statuses = [0, 1].map(|side| {
            let targeting = document(views[side], &policy);
            Some(
                status::of(
                    views[side],
                    &policy,
                    flags[side].as_ref()?,
                    targeting.as_ref(),
                )
                .text,
            )
        });
        if let [Some(before), Some(after)] = statuses
            && before != after
        {
            effect
                .lines
                .insert(1, format!("status: {before} → {after}"));
        }
        for subject in &editor.subjects {
            if let [Some((variant, old)), Some((same, new))] = results(subject.clone())
                && variant == same
                && old != new
            {
                let key = words::name(subject.key());
                effect
                    .lines
                    .push(format!("{key} keeps {variant}, whose value changes"));
            }
        }
        effect
    });
    effects.collect()
}

fn audiences(
    views: [&Machine; 2],
    environment: &EnvironmentKey,
    flag: &str,
) -> Vec<AudienceEffect> {
    let object = ObjectId::policy(environment.clone(), flag);
    let [Some(before), Some(after)] = views.map(|view| document::<Policy>(view, &object)) else {
        return Vec::new();
    };
    let salt = document::<Flag>(views[1], &ObjectId::flag(flag)).and_then(|flag| flag.salt);
    let new_rules = after
        .rules
        .iter()
        .filter(|rule| !before.rules.contains(rule));
    let rules = new_rules.filter_map(|rule| {
        let old = before.rules.iter().find(|old| old.when == rule.when)?;
        // Other subjects take part in another experiment, so the splits alone do not say who moves.
        (old.experiment() == rule.experiment())
            .then(|| (condition(&rule.when), &old.serve, &rule.serve))
    });
    let default = ("the default rule".into(), &before.default, &after.default);
    let changed = rules.chain([default]).filter(|(_, old, new)| old != new);
    let effects = changed.map(|(audience, old, new)| {
        let moved_percent = rounded(moved_percent(old, new, salt.as_deref().unwrap_or(flag)));
        build!(AudienceEffect {
            audience,
            moved_percent
        })
    });
    effects.collect()
}
