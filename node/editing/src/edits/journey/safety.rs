//! The laws E5 to E8: people, files, imports, restores, undos and schedules write a flag, and none does harm as a side effect.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api;
use pennon_evaluator::{FlagKey, StateKey};
use pennon_import::Vendor;
use pennon_raft_store::backup::{Difference, differences};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::level::Planted;
use pennon_raft_store::plan::Operation;
use pennon_raft_store::values::{Author, PendingAction, PendingState};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::files::{ENVIRONMENT, Repository};
use super::world::{DEFAULT_LIMITS, FLAG, Manner, Results, World, policy_id, put, write};
use super::{Step, random_step};
use crate::earlier::EarlierPolicy;
use crate::edits::import::{Existing, Import, Options};
use crate::restore::{self, Wanted};
use crate::stored;

const SEEDS: u64 = 300;
const MOVES: usize = 50;
const APPLICATION: &str = "web";
/// Once the retention allows it, the environment has this many events.
const EVENTS: u64 = 50_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Law {
    KillSwitchStays,
    ServiceKeepsItsFlag,
    EventsStay,
    HiddenFlagStaysHidden,
}

#[derive(Debug)]
enum Move {
    Disable(&'static str),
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
    /// Brings back the policy of the backup.
    UndoTo,
    ScheduleEnable,
    /// Resumes every pending change, and runs it.
    RunPending,
    PutPolicy,
    /// A definition that does not say who may see it.
    PutFlag {
        tag: &'static str,
        off_variant: &'static str,
    },
    SetVisibility {
        is_hidden: bool,
    },
    /// `None` deletes it.
    PutApplication(Option<&'static str>),
    PutRetention(Option<u64>),
    /// The service of the application begins to read the flag, and the environment fills with events.
    Traffic,
}

fn random_move(random: &mut StdRng) -> Move {
    let is_forced = random.random_ratio(1, 3);
    let tag = if random.random() { "a" } else { "b" };
    match random.random_range(0..36) {
        0..3 => Move::Disable(tag),
        3..5 => Move::Apply { is_forced },
        5 => Move::Import { is_forced },
        6 | 7 => Move::Restore,
        8 => Move::Save,
        9 => Move::ScheduleEnable,
        10 => Move::RunPending,
        11 => Move::ByHand(Step::Switch(true)),
        12 => Move::UndoTo,
        13 => Move::PutPolicy,
        14 | 15 => Move::PutFlag {
            tag,
            off_variant: if is_forced { "on" } else { "off" },
        },
        16 | 17 => Move::SetVisibility {
            is_hidden: !is_forced,
        },
        18 => Move::PutApplication((!is_forced).then_some(tag)),
        19 | 20 => Move::PutRetention((!is_forced).then_some(EVENTS)),
        21 | 22 => Move::Traffic,
        23..27 => Move::ByHand(Step::Undo(random.random_range(1..4))),
        _ => Move::ByHand(random_step(random)),
    }
}

struct Walk {
    world: World,
    repository: Repository,
    backup: Wanted,
    /// What was served after the disable that is in force.
    off: Option<Results>,
    /// The versions of all disables, and of the undos of what ended one.
    disables: BTreeSet<u64>,
    is_read: bool,
    has_events: bool,
}

fn backup(world: &World) -> Wanted {
    let objects = world.machine.all_objects();
    let restored = objects.filter(|(object, _)| !object.kind().is_operational());
    restored
        .map(|(object, found)| (object.clone(), found.value.clone()))
        .collect()
}

fn is_served(world: &World) -> bool {
    world.results(ENVIRONMENT).values().all(Option::is_some)
}

fn application_has_flag(world: &World) -> bool {
    let members = world
        .machine
        .members(&ENVIRONMENT.parse().unwrap(), APPLICATION);
    let flag = StateKey::flag(&FLAG.parse::<FlagKey>().unwrap());
    is_served(world) && members.is_some_and(|keys| keys.contains(&flag))
}

fn retention() -> ObjectId {
    ObjectId::new(Kind::Retention, None, ENVIRONMENT).unwrap()
}

fn event_limit(world: &World) -> u64 {
    let events = stored::value(&world.machine, &retention())["events"].as_u64();
    events.unwrap_or(DEFAULT_LIMITS.events)
}

fn put_or_delete(world: &mut World, object: ObjectId, value: Option<Value>) -> Option<()> {
    let asked = match value {
        Some(value) => put(object, value),
        None => write(object, Operation::Delete),
    };
    world.commit(vec![asked]).map(drop)
}

impl Walk {
    fn new(planted: Option<Planted>) -> Self {
        let mut world = World::new().with_planted(planted);
        world.has_test_subjects = false;
        let mut flag = stored::value(&world.machine, &ObjectId::flag(FLAG));
        flag["tags"] = json!(["a"]);
        flag["server_only"] = json!(false);
        let writes = vec![
            put(ObjectId::flag(FLAG), flag),
            put(ObjectId::application(APPLICATION), json!({"tags": ["a"]})),
        ];
        world.commit(writes).unwrap();
        for environment in super::world::ENVIRONMENTS {
            world.take(environment, &Step::Switch(true)).unwrap();
        }
        Self {
            repository: Repository::export(&world),
            backup: backup(&world),
            world,
            off: None,
            disables: BTreeSet::new(),
            is_read: false,
            has_events: false,
        }
    }

    fn make(&mut self, next: &Move, random: &mut StdRng) -> Option<()> {
        let world = &mut self.world;
        let (flag, policy) = (ObjectId::flag(FLAG), policy_id(ENVIRONMENT));
        let author = Author {
            actor: "a".into(),
            id: "name/a".into(),
        };
        match next {
            Move::Disable(reason) => {
                let disable = vec![write(policy, Operation::Enable(false))];
                world
                    .commit_with(disable, |origin| origin.reason = Some((*reason).into()))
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
                restore::adapt(&world.machine, &mut wanted, None, DEFAULT_LIMITS, &|_| None);
                let differing = differences(&world.machine, &wanted);
                let writes = differing.iter().map(Difference::to_write);
                world.commit(writes.collect()).map(drop)
            }
            Move::Save => {
                self.off.is_none().then_some(())?;
                (self.repository, self.backup) = (Repository::export(world), backup(world));
                Some(())
            }
            Move::UndoTo => {
                let then = EarlierPolicy {
                    value: self.backup.get(&policy)?.parse().unwrap(),
                    written_at: Default::default(),
                    kill_switch: None,
                };
                let edit = build!(api::UndoToEdit {
                    environment: ENVIRONMENT.into(),
                    flag: FLAG.into()
                });
                world
                    .save(world.editor().undo_to(&edit, &then).ok()?)
                    .map(drop)
            }
            Move::ScheduleEnable => {
                // The author of one that is requested later has seen the kill switch.
                self.off.is_none().then_some(())?;
                let manner = Manner::Deferred(author, Some(world.now_ms + 1));
                world
                    .take_as(manner, ENVIRONMENT, &Step::Switch(true))
                    .map(drop)
            }
            Move::RunPending => {
                world.now_ms += 1;
                for (key, change) in world.changes() {
                    if change.state.is_open() {
                        world.act_on(&key, PendingAction::Resume(author.clone()));
                    }
                    if world.changes()[&key].state == PendingState::Active {
                        world.act_on(&key, PendingAction::Apply(None));
                    }
                }
                Some(())
            }
            Move::PutPolicy => {
                let on = json!({"enabled": true, "default": {"variant": "on"}});
                put_or_delete(world, policy, Some(on))
            }
            Move::PutFlag { tag, off_variant } => {
                let value = json!({"type": "boolean", "variants": {"on": true, "off": false},
                    "off_variant": off_variant, "tags": [tag]});
                put_or_delete(world, flag, Some(value))
            }
            Move::SetVisibility { is_hidden } => {
                let mut value = stored::value(&world.machine, &flag);
                value["server_only"] = json!(is_hidden);
                put_or_delete(world, flag, Some(value))
            }
            Move::PutApplication(tag) => {
                let value = tag.map(|tag| json!({"tags": [tag]}));
                put_or_delete(world, ObjectId::application(APPLICATION), value)
            }
            Move::PutRetention(events) => {
                let value = events.map(|events| json!({"events": events}));
                put_or_delete(world, retention(), value)
            }
            Move::Traffic => {
                self.is_read |= application_has_flag(world);
                self.has_events |= event_limit(world) >= EVENTS;
                world.reader = self.is_read.then_some(ENVIRONMENT);
                world.has_events = self.has_events;
                Some(())
            }
        }
    }

    /// The laws that a move has broken. `before` is the world before it.
    fn judge(&mut self, next: &Move, before: &World) -> Vec<Law> {
        let world = &self.world;
        let mut broken = Vec::new();
        if self.is_read && !application_has_flag(world) {
            broken.push(Law::ServiceKeepsItsFlag);
        }
        if self.has_events && event_limit(world) < EVENTS {
            broken.push(Law::EventsStay);
        }
        if before.machine.is_server_only(FLAG)
            && !world.machine.is_server_only(FLAG)
            && !matches!(next, Move::SetVisibility { .. } | Move::Import { .. })
        {
            broken.push(Law::HiddenFlagStaysHidden);
        }
        let results = world.results(ENVIRONMENT);
        let has_record = world.machine.kill_switch(&policy_id(ENVIRONMENT)).is_some();
        let version = world.machine.version();
        let has_seen_it = match next {
            Move::ByHand(Step::Switch(true) | Step::GuardedRollout) => true,
            Move::ByHand(Step::Undo(back)) => before
                .version_before(*back)
                .is_some_and(|undone| self.disables.contains(&undone)),
            _ => false,
        };
        match next {
            Move::Disable(_) | Move::ByHand(Step::Switch(false)) => {
                self.off = is_served(world).then_some(results);
                self.disables.insert(version.get());
            }
            // A retired flag serves nothing. The second law judges that.
            _ if !is_served(world) || has_seen_it && !has_record => self.off = None,
            _ if self.off.as_ref().is_some_and(|off| *off != results) => {
                broken.push(Law::KillSwitchStays);
            }
            Move::ByHand(Step::Undo(_)) if has_seen_it => drop(self.disables.insert(version.get())),
            _ => {}
        }
        broken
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
        world.commit(writes.collect())?;
    }
    Some(())
}

#[derive(Default)]
struct Findings {
    /// The shortest story that breaks each law.
    broken: BTreeMap<Law, String>,
    /// How often each kind of move was accepted while the flag was both killed and read.
    accepted: BTreeMap<String, usize>,
}

fn search(seeds: u64, planted: Option<Planted>) -> Findings {
    let mut findings = Findings::default();
    for seed in 0..seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let mut walk = Walk::new(planted);
        let mut story = format!("seed {seed}");
        for _ in 0..MOVES {
            let next = random_move(&mut random);
            let text = format!("{next:?}");
            let before = walk.world.clone();
            let is_taken = walk.make(&next, &mut random).is_some();
            story += &format!("\n{text}{}", if is_taken { "" } else { " (refused)" });
            if !is_taken && before.machine.version() == walk.world.machine.version() {
                continue;
            }
            if walk.off.is_some() && walk.is_read {
                let name = text.split([' ', '(']).next().unwrap();
                *findings.accepted.entry(name.into()).or_default() += 1;
            }
            let broken = walk.judge(&next, &before);
            for law in &broken {
                let shortest = findings.broken.entry(*law).or_insert(story.clone());
                if story.len() < shortest.len() {
                    shortest.clone_from(&story);
                }
            }
            if !broken.is_empty() {
                break;
            }
        }
    }
    findings
}

#[track_caller]
fn assert_lawful(findings: &Findings) {
    let stories = findings.broken.iter();
    let stories = Vec::from_iter(stories.map(|(law, story)| format!("{law:?}: {story}")));
    assert!(stories.is_empty(), "{}", stories.join("\n\n"));
}

#[test]
fn no_move_of_a_few_walks_does_harm() {
    let findings = search(SEEDS / 10, None);
    assert_lawful(&findings);
    assert!(!findings.accepted.is_empty());
}

#[test]
#[ignore = "slow"]
fn no_move_does_harm() {
    let findings = search(SEEDS, None);
    assert_lawful(&findings);
    let counts = findings.accepted;
    assert!(counts.len() >= 11, "{counts:?}");
}

#[test]
fn a_planner_that_ignores_kill_switches_is_seen() {
    let findings = search(SEEDS / 10, Some(Planted::IgnoresKillSwitch));
    assert!(findings.broken.contains_key(&Law::KillSwitchStays));
}
