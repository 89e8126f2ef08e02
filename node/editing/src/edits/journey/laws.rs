//! Searches sequences of commands for a violation of the laws of editing (E1 to E4 in `docs/reference/guarantees.md`).
//!
//! [`record`] keeps what the users asked for, and never reads a policy. [`commands`] runs the same commands against the
//! real editor and planner. After each command, every audience must get what the record says, whatever the warnings were.
//! A new way to change who gets a flag adds a [`Command`].

mod commands;
mod record;
mod sequences;
mod served;

use std::collections::{BTreeMap, HashSet};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use self::commands::Cluster;
use self::record::Record;
use super::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Variant {
    Off,
    On,
    /// Only a flag with three variants has it.
    Alt,
}

/// The subjects of a rule. The rule for Germany has an id, and the other has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Audience {
    Germany,
    Pro,
}

/// An edit of one part of the targeting. Without an audience, it is of the default.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Wish {
    Percent(Option<Audience>, Variant, u8),
    AddRule(Audience, Variant, u8),
    /// Adds a rule that names the off variant.
    Block(Audience),
    /// Adds a value to the rule's condition.
    Widen(Audience),
    MoveFirst(Audience),
    RemoveRule(Audience),
    Target(usize, Option<Variant>),
    /// A prerequisite that only Germany passes.
    Require(bool),
}

/// How the second author's edit waits.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Delay {
    Schedule,
    Approval,
    /// Unsaved in the console.
    DraftBatch,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Plan {
    rule: Option<Audience>,
    variant: Variant,
    steps: &'static [u8],
    is_guarded: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Command {
    Edit(Wish),
    Later(Delay, Wish),
    /// Applies the edit that waits.
    Land,
    Enable,
    Disable,
    Delete,
    /// Writes a whole policy, as files and imports do.
    Put(Variant),
    StartRollout(Plan),
    Advance,
    Cancel,
    RollBack,
    Keep,
    /// With this percentage of the traffic.
    StartExperiment(u8),
    StopExperiment,
    Ship,
    /// From the other environment.
    Promote,
    /// Also from the other environment.
    CopyRule(Audience),
    /// Continues in the other environment.
    SwitchEnvironment,
    /// Also enables the copy, and checks what that serves.
    Duplicate,
    /// These three count the changes of the environment back from the latest, which is 1.
    Undo(usize),
    UndoSince(usize),
    UndoTo(usize),
}

/// Why a journey does not continue with a command.
#[derive(Debug)]
enum Stop {
    /// It makes no sense here, or the node refused it for a good reason.
    Skipped,
    Violation(String),
}

#[derive(Clone)]
struct Journey {
    cluster: Cluster,
    record: Record,
    commands: Vec<Command>,
}

impl Journey {
    fn new(variants: usize) -> Self {
        Self::on(World::new(), variants)
    }

    /// The same for users who split by organization.
    fn by_org(mut self) -> Self {
        self.record.bucket_by = Some("org");
        self
    }

    fn on(world: World, variants: usize) -> Self {
        Self {
            cluster: Cluster::new(world, variants),
            record: Record::new(variants),
            commands: Vec::new(),
        }
    }

    fn after(&self, command: Command) -> Result<Self, Stop> {
        if !self.record.makes_sense(command) {
            return Err(Stop::Skipped);
        }
        let mut next = self.clone();
        next.commands.push(command);
        match next.cluster.run(command, &self.record) {
            Some(response) => next.record.note(command, response)?,
            None if self.record.must_apply(command) => {
                return Err(Stop::Violation("E4: it was refused".into()));
            }
            None => return Err(Stop::Skipped),
        }
        served::check(command, self, &next)?;
        Ok(next)
    }
}

/// What a search has seen.
#[derive(Default)]
struct Findings {
    /// By kind of command.
    taken: BTreeMap<String, usize>,
    violations: usize,
    /// The shortest violation for each law and kind of command.
    examples: BTreeMap<String, (usize, String)>,
}

impl Findings {
    fn take(&mut self, journey: &Journey, command: Command) -> Option<Journey> {
        let text = format!("{command:?}");
        let kind = text.trim_start_matches("Edit(").split('(').next().unwrap();
        let result = journey.after(command);
        *self.taken.entry(kind.into()).or_default() += usize::from(result.is_ok());
        if let Err(Stop::Violation(why)) = &result {
            let variants = journey.record.variants;
            let story = format!(
                "{why}\n  {variants} variants by {:?}: {:?}, {text}",
                journey.record.bucket_by, journey.commands
            );
            if self.violations < 100 {
                println!("{story}");
            }
            let found = (journey.commands.len(), story);
            let known = self.examples.entry(format!("{} {kind}", &why[..2]));
            let known = known.or_insert(found.clone());
            *known = found.min(known.clone());
            self.violations += 1;
        }
        result.ok()
    }

    fn assert_lawful(self) -> Self {
        println!("{:?}", self.taken);
        let stories = Vec::from_iter(self.examples.values().map(|(_, story)| story.as_str()));
        assert_eq!(self.violations, 0, "\n{}", stories.join("\n"));
        assert!(self.taken.values().any(|count| *count > 0));
        self
    }

    fn assert_took_every_command(self) {
        assert!(self.taken.values().all(|count| *count > 0));
    }
}

const ROLLOUT: Plan = Plan {
    rule: None,
    variant: Variant::On,
    steps: &[40, 70, 100],
    is_guarded: true,
};

const RULE_ROLLOUT: Plan = Plan {
    rule: Some(Audience::Germany),
    ..ROLLOUT
};

/// The default is raised to the flag's last variant, so that a rollout of `on` meets a third one.
fn core_commands(variants: usize) -> Vec<Command> {
    use Command::*;
    let last = [Variant::On, Variant::Alt][variants - 2];
    vec![
        Enable,
        Disable,
        Edit(Wish::Percent(None, Variant::On, 20)),
        Edit(Wish::Percent(None, last, 100)),
        Edit(Wish::AddRule(Audience::Germany, Variant::On, 40)),
        Edit(Wish::Target(0, Some(Variant::On))),
        Later(Delay::Schedule, Wish::Percent(None, Variant::On, 100)),
        Later(Delay::Approval, Wish::Target(1, Some(Variant::On))),
        Land,
        StartRollout(ROLLOUT),
        StartRollout(RULE_ROLLOUT),
        Advance,
        Cancel,
        RollBack,
        Keep,
        StartExperiment(50),
        StopExperiment,
        Ship,
        Undo(1),
        Undo(2),
        UndoSince(2),
    ]
}

/// Takes all sequences of the core commands. Each state is also enabled and copied, which shows a hidden default.
fn enumerate(depth: usize) -> Findings {
    let mut findings = Findings::default();
    for variants in [2, 3] {
        let mut seen = HashSet::new();
        let mut revealed = HashSet::new();
        let mut frontier = vec![Journey::new(variants)];
        for level in 1..=depth {
            for journey in std::mem::take(&mut frontier) {
                for command in core_commands(variants) {
                    let Some(next) = findings.take(&journey, command) else {
                        continue;
                    };
                    if !seen.insert((next.record.digest(), next.cluster.digest())) {
                        continue;
                    }
                    if revealed.insert((
                        format!("{:?}", next.record.now()),
                        next.cluster.policy_digest(),
                    )) {
                        reveal(&mut findings, &next);
                    }
                    if level < depth {
                        frontier.push(next);
                    }
                }
            }
        }
        println!("{variants} variants: {} states", seen.len());
    }
    findings.assert_lawful()
}

fn reveal(findings: &mut Findings, journey: &Journey) -> Option<Journey> {
    findings.take(journey, Command::Enable);
    findings.take(journey, Command::Duplicate);
    let mut steps = [
        Command::SwitchEnvironment,
        Command::Promote,
        Command::Enable,
    ]
    .into_iter();
    steps.try_fold(journey.clone(), |at, command| findings.take(&at, command))
}

fn random_command(random: &mut StdRng, variants: usize) -> Command {
    use Command::*;
    let all = [Variant::Off, Variant::On, Variant::Alt];
    let any = all[random.random_range(0..variants)];
    let variant = all[random.random_range(1..variants)];
    let audience = *[Audience::Germany, Audience::Pro].choose(random).unwrap();
    let percent = *[0, 20, 20, 40, 60, 100].choose(random).unwrap();
    let customer = random.random_range(0..2);
    let wish = match random.random_range(0..16) {
        0..3 => Wish::Percent(None, variant, percent),
        3..5 => Wish::Percent(Some(audience), variant, percent),
        5..8 => Wish::AddRule(audience, variant, percent),
        8 => Wish::Block(audience),
        9 => Wish::Widen(audience),
        10 => Wish::MoveFirst(audience),
        11 => Wish::RemoveRule(audience),
        12 | 13 => Wish::Target(customer, Some(any)),
        14 => Wish::Target(customer, None),
        _ => Wish::Require(random.random()),
    };
    let delays = [Delay::Schedule, Delay::Approval, Delay::DraftBatch];
    let plan = Plan {
        rule: random.random_bool(0.5).then_some(audience),
        variant,
        steps: [&[40, 100][..], &[40, 70], &[40, 70, 100]][random.random_range(0..3)],
        is_guarded: random.random(),
    };
    let back = random.random_range(1..5);
    match random.random_range(0..69) {
        0..16 => Edit(wish),
        16..21 => Later(*delays.choose(random).unwrap(), wish),
        21..26 => Land,
        26..30 => Enable,
        30..32 => Disable,
        32 => *[Disable, Delete, Put(any)].choose(random).unwrap(),
        33..39 => StartRollout(plan),
        39..44 => Advance,
        44..46 => Cancel,
        46..48 => RollBack,
        48..50 => Keep,
        50 => StartExperiment(percent.max(50)),
        51 => StopExperiment,
        52 => Ship,
        53 => Promote,
        54 | 65..69 => CopyRule(audience),

        55 | 63 => SwitchEnvironment,
        56..61 => Undo(back),
        61..63 => UndoSince(back),
        _ => UndoTo(back),
    }
}

/// Each walk has twelve commands that the node accepted.
fn walk(seeds: u64) -> Findings {
    let mut findings = Findings::default();
    let [two, three] = [2, 3].map(Journey::new);
    let starts = [two.clone().by_org(), three.clone().by_org(), two, three];
    for seed in 0..seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let mut journey = starts[seed as usize % starts.len()].clone();
        while journey.commands.len() < 12 {
            let command = random_command(&mut random, journey.record.variants);
            if let Some(next) = findings.take(&journey, command) {
                journey = next;
            }
        }
        reveal(&mut findings, &journey);
    }
    findings.assert_lawful()
}

#[test]
fn no_sequence_of_two_core_commands_breaks_a_law() {
    enumerate(2);
}

#[test]
fn none_of_a_few_random_walks_breaks_a_law() {
    walk(20);
}

#[test]
#[ignore = "slow"]
fn no_sequence_of_three_core_commands_breaks_a_law() {
    enumerate(3).assert_took_every_command();
}

#[test]
#[ignore = "slow"]
fn no_random_walk_breaks_a_law() {
    walk(300).assert_took_every_command();
}

#[test]
#[ignore = "takes minutes; scripts/check editing-laws runs it"]
fn no_sequence_of_five_core_commands_breaks_a_law() {
    enumerate(5).assert_took_every_command();
}

#[test]
#[ignore = "takes minutes; scripts/check editing-laws runs it"]
fn none_of_many_random_walks_breaks_a_law() {
    walk(20_000).assert_took_every_command();
}
