//! Seeded incidents: a flag is disabled while people, files, imports, restores and schedules go on writing it.
//!
//! A held flag is off until an explicit enable. Files, imports and undos lift no later kill switch unless they are forced.

use std::collections::BTreeMap;

use pennon_import::Vendor;
use pennon_raft_store::backup::{Difference, differences};
use pennon_raft_store::command::Kind;
use pennon_raft_store::level::Planted;
use pennon_raft_store::plan::Operation;
use pennon_raft_store::values::{Author, PendingAction, PendingState};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::files::{ENVIRONMENT, Repository};
use super::world::{FLAG, Manner, Results, World, policy_id, put, write};
use super::{Step, Story, random_step};
use crate::edits::import::{Existing, Import, Options};
use crate::restore::{self, Wanted};

const SEEDS: u64 = 100;
const MOVES: usize = 40;

#[derive(Debug)]
enum Move {
    Disable {
        hold: bool,
    },
    ByHand(Step),
    /// Commits an edit and applies the file.
    Apply {
        is_forced: bool,
    },
    Import {
        is_forced: bool,
    },
    Restore,
    /// Exports the file and takes a backup, unless the flag is disabled.
    Save,
    ScheduleEnable,
    /// Resumes every pending change, and runs it.
    RunPending,
}

fn random_move(random: &mut StdRng) -> Move {
    let is_forced = random.random_ratio(1, 3);
    match random.random_range(0..20) {
        0..3 => Move::Disable {
            hold: random.random(),
        },
        3..6 => Move::Apply { is_forced },
        6..8 => Move::Import { is_forced },
        8 | 9 => Move::Restore,
        10 => Move::Save,
        11 => Move::ScheduleEnable,
        12 => Move::RunPending,
        13 => Move::ByHand(Step::Switch(true)),
        _ => Move::ByHand(random_step(random)),
    }
}

struct Incident {
    world: World,
    repository: Repository,
    backup: Wanted,
    /// What was served after the latest disable, and whether that is held.
    off: Option<(Results, bool)>,
}

fn backup(world: &World) -> Wanted {
    let kinds = [
        Kind::Environment,
        Kind::Flag,
        Kind::Policy,
        Kind::Segment,
        Kind::Experiment,
        Kind::Metric,
    ];
    let objects = world
        .machine
        .all_objects()
        .filter(|(object, _)| kinds.contains(&object.kind()));
    objects
        .map(|(object, found)| (object.clone(), found.value.clone()))
        .collect()
}

impl Incident {
    fn make(&mut self, next: &Move, random: &mut StdRng) -> Option<()> {
        let world = &mut self.world;
        let author = Author {
            actor: "a".into(),
            id: "name/a".into(),
        };
        match next {
            Move::Disable { hold } => {
                let disable = vec![write(policy_id(ENVIRONMENT), Operation::Enable(false))];
                world
                    .commit_with(disable, |origin| origin.hold = *hold)
                    .map(drop)
            }
            Move::ByHand(step) => world.take(ENVIRONMENT, step).map(drop),
            Move::Apply { is_forced } => {
                self.repository.commit(random)?;
                self.repository.apply(world, *is_forced)
            }
            Move::Import { is_forced } => import(world, *is_forced, random.random_ratio(3, 4)),
            Move::Restore => {
                let mut wanted = self.backup.clone();
                restore::skip(&world.machine, &mut wanted, None, true);
                let writes = differences(&world.machine, &wanted)
                    .iter()
                    .map(Difference::to_write)
                    .collect();
                world.commit(writes).map(drop)
            }
            Move::Save => {
                self.off.is_none().then_some(())?;
                (self.repository, self.backup) = (Repository::export(world), backup(world));
                Some(())
            }
            Move::ScheduleEnable => {
                // One that is requested during a hold is an explicit enable.
                self.off.is_none().then_some(())?;
                world
                    .take_as(
                        Manner::Deferred(author, Some(world.now_ms + 1)),
                        ENVIRONMENT,
                        &Step::Switch(true),
                    )
                    .map(drop)
            }
            Move::RunPending => {
                world.now_ms += 1;
                for (key, _) in world
                    .changes()
                    .into_iter()
                    .filter(|(_, change)| change.state.is_open())
                {
                    world.act_on(&key, PendingAction::Resume(author.clone()));
                    if world.changes()[&key].state == PendingState::Active {
                        world.act_on(&key, PendingAction::Apply(None));
                    }
                }
                Some(())
            }
        }
    }

    /// Returns whether a hold had to withstand the move.
    fn check(&mut self, next: &Move) -> bool {
        let results = self.world.results(ENVIRONMENT);
        let is_held = self.off.as_ref().is_some_and(|(_, hold)| *hold);
        match (next, &self.off) {
            (Move::ByHand(Step::Switch(true)), _) => self.off = None,
            (_, Some((off, true))) => assert!(
                results == *off,
                "a held flag is served without an explicit enable"
            ),
            (Move::Disable { hold }, _) => self.off = Some((results, *hold)),
            (
                Move::Apply { is_forced: false } | Move::Import { is_forced: false },
                Some((off, _)),
            ) => {
                assert!(results == *off, "an older source lifted a kill switch")
            }
            (_, Some((off, _)))
                if results != *off
                    || self
                        .world
                        .machine
                        .kill_switch(&policy_id(ENVIRONMENT))
                        .is_none() =>
            {
                self.off = None
            }
            _ => {}
        }
        is_held
    }
}

fn import(world: &mut World, force: bool, is_on: bool) -> Option<()> {
    let state = if is_on { "ENABLED" } else { "DISABLED" };
    let flag =
        json!({"state": state, "variants": {"on": true, "off": false}, "defaultVariant": "on"});
    let options = Options {
        vendor: Vendor::Flagd,
        sdks: Vec::new(),
        environment: ENVIRONMENT.parse().unwrap(),
        from_environment: None,
        source: None,
        prefix: None,
        project: None,
        force,
        prune: false,
    };
    let mut import = Import::read(&json!({"flags": {FLAG: flag}}).to_string(), options).unwrap();
    let plan = import.plan(&Existing::of(&world.machine, import.environment()));
    for writes in [plan.switches, plan.writes]
        .into_iter()
        .filter(|writes| !writes.is_empty())
    {
        let writes = writes
            .into_iter()
            .map(|one| put(one.object, one.value.unwrap().value()));
        world.commit_with(writes.collect(), |origin| {
            import
                .base()
                .into_iter()
                .for_each(|base| origin.base = Some(base))
        })?;
    }
    Some(())
}

/// Returns how often each kind of move was accepted during a hold.
fn run(seeds: u64, planted: Option<Planted>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for seed in 0..seeds {
        let (mut random, mut world) = (
            StdRng::seed_from_u64(seed),
            World::new().with_planted(planted),
        );
        let mut story = Story(format!("seed {seed}"));
        world.take(ENVIRONMENT, &Step::Switch(true)).unwrap();
        let mut incident = Incident {
            repository: Repository::export(&world),
            backup: backup(&world),
            world,
            off: None,
        };
        for _ in 0..MOVES {
            let next = random_move(&mut random);
            let text = format!("{next:?}");
            let is_taken = incident.make(&next, &mut random).is_some();
            story.0 += &format!("\n{text}{}", if is_taken { "" } else { " (refused)" });
            if incident.check(&next) && is_taken {
                *counts
                    .entry(text.split([' ', '(']).next().unwrap().to_owned())
                    .or_default() += 1;
            }
        }
    }
    counts
}

#[test]
fn a_few_held_flags_are_off_until_an_explicit_enable() {
    let counts = run(SEEDS / 10, None);
    assert!(!counts.is_empty(), "{counts:?}");
}

#[test]
#[ignore = "slow"]
fn a_held_flag_is_off_until_an_explicit_enable() {
    let counts = run(SEEDS, None);
    assert!(
        counts.len() == 6 && counts.values().all(|count| *count >= 10),
        "{counts:?}"
    );
}

#[test]
#[should_panic(expected = "a held flag is served")]
fn a_planner_that_ignores_holds_is_seen() {
    run(SEEDS, Some(Planted::IgnoresKillSwitch));
}
