//! Searches sequences of writes beside a rollout for a violation of the laws R1 to R7 in `docs/reference/guarantees.md`.
//!
//! Each sequence runs in two clusters, of which only one has the rollout. After every command, a copy of that one takes the
//! rollout back, and must then serve what the other serves.

mod checks;
mod commands;

use std::collections::BTreeMap;

use pennon_evaluator::document::Document;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::level::Planted;
use pennon_raft_store::plan::Operation;
use pennon_raft_store::values::Obstacle;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use self::commands::{Change, Command, Plan, Side, Start, dependent_policy};
use super::world::{FLAG, put, write};

const COMMANDS: usize = 10;

#[derive(Clone)]
struct Twins {
    with: Side,
    without: Side,
    /// The latest rollout that has started.
    plan: Option<Plan>,
    /// Whether a rollout has turned the flag on.
    has_launched: bool,
}

impl Twins {
    /// `None` if the command is refused.
    fn after(&self, command: Command) -> Option<Self> {
        let mut next = self.clone();
        next.with.run(command)?;
        match command {
            Command::StartRollout(plan) => {
                next.plan = Some(plan);
                next.has_launched |= !self.with.is_enabled();
                next.without.launch(&self.with);
            }
            Command::Advance | Command::Resume | Command::Keep => {}
            Command::Cancel | Command::RollBack => next.without.follow_switch(&next.with),
            // If only the cluster without a rollout refuses this, the rollback will fail.
            Command::RemoveVariant(_) => drop(next.without.run(command)),
            // They bring back no launch that was taken back.
            Command::Restore | Command::UndoTo | Command::UndoSince if self.has_launched => {
                next.without.run(command)?;
                next.without.follow_switch(&next.with);
            }
            Command::PromoteHere if self.with.is_rolling() => {
                next.without.run(command)?;
                next.without.follow_buckets(&next.with);
            }
            _ => next.without.run(command)?,
        }
        // A percentage that was kept is the user's own from now on.
        let had_rollout = self.with.is_rolling() || matches!(command, Command::StartRollout(_));
        if had_rollout && next.with.has_kept() {
            next.without.world = next.with.world.clone();
            next.without.writes = next.with.writes.clone();
            next.without.scheduled = next.with.scheduled.clone();
        }
        Some(next)
    }
}

fn random_change(random: &mut StdRng) -> Change {
    let all = [
        Change::AddRule,
        Change::Block,
        Change::Widen,
        Change::Narrow,
        Change::Rename,
        Change::MoveLast,
        Change::RemoveRule,
        Change::ServeRule("v3"),
        Change::ServeDefault("v3"),
        Change::ServeDefault("v1"),
        Change::Target,
    ];
    *all.choose(random).unwrap()
}

fn random_plan(random: &mut StdRng) -> Plan {
    let steps = [&[30, 100][..], &[100], &[30, 60], &[30, 60, 100]];
    Plan {
        is_of_rule: random.random(),
        steps: steps.choose(random).unwrap(),
        guard: *[None, Some("query"), Some("query"), Some("metric")]
            .choose(random)
            .unwrap(),
    }
}

fn random_command(random: &mut StdRng) -> Command {
    use Command::*;
    let change = random_change(random);
    let back = random.random_range(1..4);
    match random.random_range(0..44) {
        0..4 => Edit(change),
        4..8 => Put(change),
        8..11 => Sync(change),
        11 => PutExport,
        12..15 => Save,
        15..18 => Restore,
        18 | 19 => Undo(back),
        20 => UndoTo,
        21 => UndoSince,
        22 => PromoteHere,
        23 => PromoteAway,
        24 => Schedule(change),
        25 | 26 => Land,
        27..30 => RemoveVariant(["v1", "v1", "v2", "v3"].choose(random).unwrap()),
        30 => Disable,
        31 => Enable,
        32 => Resume,
        33..38 => Advance,
        38 => Cancel,
        39 | 40 => RollBack,
        41 => Keep,
        _ => StartRollout(random_plan(random)),
    }
}

/// The violations, each with its sequence, and how often each kind of command was accepted, in all and at 100%.
#[derive(Default)]
struct Findings {
    violations: Vec<String>,
    taken: BTreeMap<String, [usize; 2]>,
}

fn search(seeds: std::ops::Range<u64>, planted: Option<Planted>) -> Findings {
    let mut findings = Findings::default();
    let starts = Start::ALL.map(|start| (start, Side::new(start, planted)));
    for seed in seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let (start, side) = starts.choose(&mut random).unwrap();
        let mut twins = Twins {
            with: side.clone(),
            without: side.clone(),
            plan: None,
            has_launched: false,
        };
        let mut story = Vec::new();
        let mut has_rolled = false;
        while story.len() < COMMANDS {
            // Most sequences begin with their rollout.
            let command = match !has_rolled && random.random_ratio(3, 4) {
                true => Command::StartRollout(random_plan(&mut random)),
                false => random_command(&mut random),
            };
            let Some(next) = twins.after(command) else {
                continue;
            };
            has_rolled |= next.plan.is_some();
            story.push(command);
            let kind = format!("{command:?}");
            let kind = kind.split('(').next().unwrap().to_owned();
            let counts = findings.taken.entry(kind).or_default();
            counts[0] += 1;
            counts[1] += usize::from(twins.with.is_at_100());
            if let Err(why) = checks::check(command, &twins, &next) {
                let violation = format!("{why}\n  seed {seed}, {start:?}: {story:?}");
                findings.violations.push(violation);
                break;
            }
            twins = next;
        }
    }
    findings
}

impl Findings {
    fn assert_lawful(&self) {
        println!("{:?}", self.taken);
        let shown = Vec::from_iter(self.violations.iter().take(12).cloned()).join("\n");
        let count = self.violations.len();
        assert!(count == 0, "{count} sequences break a law:\n{shown}");
    }

    /// A rollout cannot start beside another, so only that command never runs at 100%.
    fn assert_took_every_command_at_100(&self) {
        let mut rare = self.taken.iter().filter(|(_, [_, at_100])| *at_100 == 0);
        assert_eq!(rare.next().map(|(kind, _)| &**kind), Some("StartRollout"));
        assert_eq!(rare.next(), None);
        assert_eq!(self.taken.len(), 22);
    }
}

#[test]
fn no_write_beside_a_few_rollouts_breaks_a_law() {
    search(0..40, None).assert_lawful();
}

#[test]
fn a_rollback_that_is_refused_disables_the_flag_and_is_reported() {
    let mut side = Side::new(Start::OneVariant, Some(Planted::SkipsBareCheck));
    let plan = Plan {
        is_of_rule: false,
        steps: &[100],
        guard: Some("query"),
    };
    side.run(Command::StartRollout(plan)).unwrap();
    let mut flag = side.world.flag();
    flag.variants.shift_remove("v1");
    let dependent = write(dependent_policy(), Operation::Delete);
    let without_control = put(ObjectId::flag(FLAG), flag.to_json());
    side.world.commit(vec![dependent, without_control]).unwrap();
    side.world = side.world.with_planted(None);

    side.run(Command::RollBack).unwrap();
    assert!(!side.is_enabled());
    let machine = &side.world.machine;
    let reported = Vec::from_iter(machine.obstacles(side.world.now_ms));
    let [(_, Obstacle::Suspended, why)] = reported[..] else {
        panic!("{reported:?}");
    };
    assert!(why.contains("its rollback was refused"), "{why}");
}

/// The first violation that a planted bug causes.
fn first_violation(planted: Planted) -> String {
    let mut batches = (0..40).map(|batch| search(10 * batch..10 * (batch + 1), Some(planted)));
    let found = batches.find_map(|findings| findings.violations.into_iter().next());
    found.expect("the search misses a planted bug")
}

#[test]
#[ignore = "slow"]
fn the_search_finds_a_missing_check_of_the_bare_policy() {
    let violation = first_violation(Planted::SkipsBareCheck);
    assert!(violation.starts_with("R1"), "{violation}");
}

#[test]
fn the_search_finds_a_reader_of_the_wrong_policy() {
    let violation = first_violation(Planted::ReadsStoredPolicy);
    assert!(
        violation.starts_with("a reader does not see"),
        "{violation}"
    );
}

#[test]
#[ignore = "slow"]
fn no_write_beside_a_rollout_breaks_a_law() {
    search(0..400, None).assert_lawful();
}

#[test]
#[ignore = "takes minutes; scripts/check editing-laws runs it"]
fn many_sequences_beside_rollouts_break_no_laws() {
    let first = std::env::var("PENNON_SEED").map_or(100_000, |seed| seed.parse().unwrap());
    std::thread::scope(|scope| {
        for half in [first, first + 10_000] {
            scope.spawn(move || {
                let findings = search(half..half + 10_000, None);
                findings.assert_lawful();
                findings.assert_took_every_command_at_100();
            });
        }
    });
}
