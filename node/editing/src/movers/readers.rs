//! The applications and browsers that begin or cease to receive a flag. Its compiled state does not show that.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::{FlagMovers, MovedGroup};
use pennon_evaluator::{EnvironmentKey, StateKey, StateKind, Subject};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use serde_json::json;

use super::Versions;
use crate::present::words;

const FLAGS_MAX: usize = 200;
const ENVIRONMENTS_MAX: usize = 10;
const EXAMPLE_KEY: &str = "user-1";

/// Clients for which flags appear or disappear.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Readers {
    who: String,
    turn: Turn,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    Shown,
    Hidden,
    /// Their application is deleted.
    Refused,
}

/// The readers that change, each with the policies of its flags. Created and deleted flags are left out.
pub(crate) fn changed(views: [&Machine; 2]) -> BTreeMap<Readers, Vec<ObjectId>> {
    let [before, after] = views;
    let mut found = BTreeMap::<_, Vec<_>>::new();
    if before.has_same_visibility(after) {
        return found;
    }
    let keys = |kind| before.objects(kind, None, None).map(|(id, _)| id.key());
    // The flags for which a test has another answer afterwards.
    let differing = |has: [&dyn Fn(&str) -> bool; 2]| {
        let flags = keys(Kind::Flag).filter(|flag| has[0](flag) != has[1](flag));
        BTreeSet::from_iter(flags.filter_map(|flag| StateKey::new(StateKind::Flag, flag).ok()))
    };
    let mut add = |environment: &EnvironmentKey, key: &StateKey, who: String, turn: Turn| {
        let has_state = |view: &&Machine| {
            view.compiled(environment)
                .is_some_and(|all| all.state(key).is_some())
        };
        if key.kind() == StateKind::Flag && views.iter().all(has_state) {
            found
                .entry(Readers { who, turn })
                .or_default()
                .push(ObjectId::policy(environment.clone(), key.key()));
        }
    };
    let turn = |is_shown: bool| if is_shown { Turn::Shown } else { Turn::Hidden };

    for key in differing([&|flag| before.is_server_only(flag), &|flag| {
        after.is_server_only(flag)
    }]) {
        for environment in before.environments() {
            add(
                environment,
                &key,
                "browsers".into(),
                turn(before.is_server_only(key.key())),
            );
        }
    }
    for application in keys(Kind::Application) {
        let [was_tagged, is_tagged] = views.map(|view| view.tagged_for(application));
        let retagged = differing([&was_tagged, &is_tagged]);
        if retagged.is_empty() {
            continue;
        }
        let who = format!("application {application}");
        for environment in before.environments() {
            let old = before.members(environment, application).unwrap_or_default();
            let Some(new) = after.members(environment, application) else {
                old.iter()
                    .for_each(|key| add(environment, key, who.clone(), Turn::Refused));
                continue;
            };
            let streamed = &old ^ &new;
            for key in &streamed {
                let role = if retagged.contains(key) {
                    ""
                } else {
                    ", as a prerequisite"
                };
                add(
                    environment,
                    key,
                    format!("{who}{role}"),
                    turn(new.contains(key)),
                );
            }
            // A snapshot keeps an untagged prerequisite, but a node evaluates only the tagged flags.
            for key in retagged.difference(&streamed) {
                add(
                    environment,
                    key,
                    format!("web pages and OFREP callers of {who}"),
                    turn(is_tagged(key.key())),
                );
            }
        }
    }
    found
}

impl Readers {
    /// One entry for all of its policies, with the first as the example.
    pub(crate) fn entry<'a>(
        &self,
        policies: &'a [ObjectId],
        load: impl FnOnce(&'a EnvironmentKey, StateKey) -> Option<Versions<'a>>,
    ) -> Option<FlagMovers> {
        let first = policies.first()?;
        let versions = load(
            first.environment()?,
            StateKey::new(StateKind::Flag, first.key()).ok()?,
        )?;
        let flags = Vec::from_iter(BTreeSet::from_iter(
            policies.iter().map(|one| one.key().to_owned()),
        ));
        let environments = BTreeSet::from_iter(
            policies
                .iter()
                .filter_map(|one| Some(one.environment()?.to_string())),
        );
        let places = words::some_of(&Vec::from_iter(environments), ENVIRONMENTS_MAX);
        let mut entry = build!(FlagMovers {
            environment: versions.environment.to_string(),
            flag: first.key().into(),
            title: format!("{} in {places}", first.key()),
            groups: vec![group(&versions, first.key(), self)]
        });
        let which = match flags.len() {
            1 => "It is".into(),
            count => format!("{count} flags are"),
        };
        entry.sentence = Some(format!("{which} {}.", entry.groups[0].change));
        if flags.len() > 1 {
            entry.title = format!("{} flags in {places}", flags.len());
            entry.notes.push(words::some_of(&flags, FLAGS_MAX));
            entry.same_in = Some(
                flags
                    .into_iter()
                    .filter(|flag| flag != first.key())
                    .collect(),
            );
        }
        if self.turn == Turn::Refused {
            entry.notes.push(
                "its tokens then read no flag, and running clients keep their last snapshot".into(),
            );
        }
        Some(entry)
    }
}

fn group(versions: &Versions<'_>, flag: &str, readers: &Readers) -> MovedGroup {
    const SERVED: &str = "what the flag serves";
    const MISSING: &str = "default in code";
    let [before, after] = versions.snapshots.each_ref().map(|snapshot| {
        let decision =
            snapshot.decide_with_clock(flag, &Subject::new(EXAMPLE_KEY), &|| Some(versions.now_ms));
        snapshot.variant_of(decision).map(String::from)
    });
    let (direction, change, was, now) = match readers.turn {
        Turn::Shown => ("gain", "shown to", MISSING, SERVED),
        Turn::Hidden | Turn::Refused => ("loss", "hidden from", SERVED, MISSING),
    };
    build!(MovedGroup {
        direction: direction.into(),
        before: before.filter(|_| readers.turn != Turn::Shown),
        after: after.filter(|_| readers.turn == Turn::Shown),
        change: format!("{change} {}", readers.who),
        percent: Some(100.0),
        share: "all".into(),
        was: was.into(),
        now: now.into(),
        example: "any subject".into(),
        subject: json!({"subject_key": EXAMPLE_KEY, "attributes": {}})
    })
}
