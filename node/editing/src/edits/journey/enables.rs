//! Seeded weeks without approvals, in which enables are scheduled among edits that are made, scheduled and cancelled.
//!
//! A pending enable serves what it last showed.

use std::collections::BTreeMap;

use pennon_raft_store::command::ObjectId;
use pennon_raft_store::level::Planted;
use pennon_raft_store::values::{Author, PendingAction, PendingChange, PendingState};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::files::ENVIRONMENT;
use super::world::{COUNTRIES, Done, Manner, Results, World, policy_id, put};
use super::{Step, Story, random_step, rule};

const SEEDS: u64 = 150;
const MOVES: usize = 30;
const MINUTE_MS: u64 = 60_000;

#[derive(Debug)]
enum Move {
    /// After so many minutes.
    Schedule(Step, u64),
    Edit(Step),
    /// Changes the rule of the segment that the flag excludes.
    Block(&'static str),
    /// These pick a change.
    Cancel(usize),
    Resume(usize),
    Wait,
}

fn random_move(random: &mut StdRng) -> Move {
    let (minutes, pick) = (random.random_range(1..5), random.random_range(0..100));
    let country = COUNTRIES[pick % COUNTRIES.len()];
    let edit = loop {
        if let step @ (Step::Edit(_) | Step::Import | Step::Create) = random_step(random) {
            break step;
        }
    };
    match random.random_range(0..16) {
        0..3 => Move::Schedule(Step::Switch(true), minutes + 1),
        3 | 4 => Move::Schedule(Step::Edit(rule(country, "off", None)), minutes),
        5 => Move::Schedule(edit, minutes),
        6 => Move::Edit(edit),
        7 => Move::Block(country),
        8 | 9 => Move::Cancel(pick),
        10 | 11 => Move::Resume(pick),
        _ => Move::Wait,
    }
}

fn block(world: &mut World, country: &str) -> Option<Done> {
    let rules = json!([{"when": [{"attribute": "country", "op": "in", "values": [country]}]}]);
    world.commit(vec![put(
        ObjectId::segment(ENVIRONMENT.parse().unwrap(), "blocked"),
        json!({"rules": rules}),
    )])
}

/// Returns the key of a change that it resumed, with what the user was told.
fn make(world: &mut World, next: &Move) -> Option<(Option<String>, Done)> {
    let author = Author {
        actor: "a".into(),
        id: "name/a".into(),
    };
    let pick = |pick: &usize, state| {
        let keys = Vec::from_iter(
            world
                .changes()
                .into_iter()
                .filter(|(_, change)| change.state == state),
        );
        Some(keys.get(pick % keys.len().max(1))?.0.clone())
    };
    let done = match next {
        Move::Schedule(step, minutes) => world.take_as(
            Manner::Deferred(author, Some(world.now_ms + minutes * MINUTE_MS)),
            ENVIRONMENT,
            step,
        ),
        Move::Edit(step) => world.take(ENVIRONMENT, step),
        Move::Block(country) => block(world, country),
        Move::Cancel(n) => {
            let key = pick(n, PendingState::Active)?;
            // Whoever cancels a change does not review the others.
            world
                .act_on(&key, PendingAction::Cancel)
                .map(|_| Done::default())
        }
        Move::Resume(n) => {
            let key = pick(n, PendingState::Suspended)?;
            return world
                .act_on(&key, PendingAction::Resume(author))
                .map(|done| (Some(key), done));
        }
        Move::Wait => {
            world.now_ms += MINUTE_MS;
            None
        }
    };
    done.map(|done| (None, done))
}

fn is_due(world: &World, change: &PendingChange) -> bool {
    change.state == PendingState::Active && change.due_ms <= world.now_ms
}

/// Returns how many enables ran, were rebound, and were resumed.
fn run(seeds: u64, planted: Option<Planted>) -> [usize; 3] {
    let mut counts = [0; 3];
    for seed in 0..seeds {
        let (mut random, mut world) = (
            StdRng::seed_from_u64(seed),
            World::new().with_planted(planted),
        );
        let mut story = Story(format!("seed {seed}"));
        block(&mut world, "DE").unwrap();
        let excluded = json!({"when": [{"op": "in_segment", "values": ["blocked"]}], "serve": {"variant": "off"}});
        world
            .commit(vec![put(
                policy_id(ENVIRONMENT),
                json!({"enabled": false, "rules": [excluded], "default": {"variant": "on"}}),
            )])
            .unwrap();
        let mut shown = BTreeMap::<String, Results>::new();
        for _ in 0..MOVES {
            let next = random_move(&mut random);
            story.0 += &format!("\n{}: {next:?}", world.machine.next_version());
            let (resumed, done) = make(&mut world, &next).unwrap_or_default();
            for (key, change) in world.changes().into_iter().filter(|(_, change)| {
                change.state == PendingState::Active && change.writes[0].enables()
            }) {
                let is_told = done
                    .warnings
                    .iter()
                    .any(|one| one.message.contains(&format!("{key} (")));
                let is_resumed = resumed.as_ref() == Some(&key);
                if is_told || is_resumed || !shown.contains_key(&key) {
                    counts[1] += usize::from(is_told);
                    counts[2] += usize::from(is_resumed);
                    let policy = &change.writes[0].shown.as_ref().unwrap().after;
                    // It is invalid if two earlier edits contradict each other.
                    let served = world.with_policy(ENVIRONMENT, policy);
                    shown.insert(
                        key,
                        served
                            .map(|other| other.results(ENVIRONMENT))
                            .unwrap_or_default(),
                    );
                }
            }
            while let Some((key, _)) = (world
                .changes()
                .into_iter()
                .filter(|(_, change)| is_due(&world, change)))
            .min_by_key(|(_, change)| (change.due_ms, change.created()))
            {
                world.act_on(&key, PendingAction::Apply(None)).unwrap();
                if let (PendingState::Applied, Some(shown)) =
                    (world.changes()[&key].state, shown.get(&key))
                {
                    assert!(
                        world.results(ENVIRONMENT) == *shown,
                        "{key} served what it did not show"
                    );
                    counts[0] += 1;
                }
            }
        }
    }
    counts
}

#[test]
fn a_few_pending_enables_serve_what_they_last_showed() {
    let counts = run(SEEDS / 10, None);
    assert!(counts.iter().sum::<usize>() > 0, "{counts:?}");
}

#[test]
#[ignore = "slow"]
fn a_pending_enable_serves_what_it_last_showed() {
    let counts = run(SEEDS, None);
    assert!(counts.iter().all(|count| *count >= 10), "{counts:?}");
}

#[test]
#[should_panic(expected = "served what it did not show")]
fn an_enable_that_binds_nothing_is_seen() {
    run(SEEDS, Some(Planted::IgnoresReview));
}
