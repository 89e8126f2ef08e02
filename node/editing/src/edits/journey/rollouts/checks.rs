//! The laws, judged by what the real evaluator serves.

use std::sync::LazyLock;

use pennon_evaluator::{Snapshot, Subject};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{rebuilt, unreached};

use super::Twins;
use super::commands::{AWAY, Command, HERE, Side, VARIANT, dependent_policy};
use crate::edits::journey::world::{FLAG, policy_id};

static SUBJECTS: LazyLock<Vec<Subject>> = LazyLock::new(|| {
    let mut subjects = Vec::new();
    for (country, count) in [("US", 16), ("FR", 2), ("KP", 2)] {
        for plan in ["free", "pro", "team"] {
            for number in 0..count {
                let subject = Subject::new(format!("{country}-{plan}-{number}"));
                subjects.push(subject.with("country", country).with("plan", plan));
            }
        }
    }
    subjects
});

/// The variant of each subject. The default in the code counts as the off variant.
fn results(machine: &Machine, environment: &str) -> Vec<String> {
    let compiled = machine.config_snapshot(&environment.parse().unwrap());
    let snapshot = Snapshot::load(&compiled.unwrap()).unwrap();
    let variant = |subject| snapshot.evaluate(FLAG, subject).variant.unwrap_or("off");
    SUBJECTS.iter().map(variant).map(Into::into).collect()
}

fn served(side: &Side) -> Vec<String> {
    results(&side.world.machine, HERE)
}

fn require(holds: bool, violation: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(violation.into()) }
}

pub(super) fn check(command: Command, before: &Twins, after: &Twins) -> Result<(), String> {
    let now = served(&after.with);
    let bare = served(&after.without);
    if after.with.is_rolling() {
        check_rollback(after, Command::Cancel)?;
        check_rollback(after, Command::RollBack)?;
        check_audience(after, &now, &bare)?;
    } else {
        require(now == bare, "R2: an ended rollout left something behind")?;
    }
    let [with, without] = [&after.with, &after.without].map(|side| &side.world.machine);
    require(
        results(with, AWAY) == results(without, AWAY),
        "R3: a copy has a step",
    )?;
    check_step(command, before, after, &now)?;
    require(
        after.with.is_enabled() || now.iter().all(|variant| variant == "off"),
        "R6: a disabled flag is served",
    )?;
    check_past(&after.with)?;
    check_readers(&after.with, &now)
}

fn check_rollback(twins: &Twins, command: Command) -> Result<(), String> {
    let ended = twins.after(command).filter(|next| !next.with.is_rolling());
    let ended = ended.ok_or("R1: the rollout cannot be taken back")?;
    require(
        served(&ended.with) == served(&ended.without),
        "R2: taking it back leaves something behind",
    )
}

fn check_audience(twins: &Twins, now: &[String], bare: &[String]) -> Result<(), String> {
    let policy = policy_id(HERE);
    let mut open = twins.with.world.machine.pending_on(&policy);
    let ramp = open.find_map(|(_, change)| change.started_rollout());
    let control = &ramp.unwrap().control;
    let mut moved = now.iter().zip(bare).filter(|(now, bare)| now != bare);
    require(
        moved.all(|(now, bare)| now == VARIANT && bare == control),
        "R4: the step does more than give its variant to subjects of the control",
    )
}

fn check_step(
    command: Command,
    before: &Twins,
    after: &Twins,
    now: &[String],
) -> Result<(), String> {
    if !matches!(command, Command::Advance | Command::Keep) {
        return Ok(());
    }
    let was = served(&before.with);
    let keeps = |(was, now): (&String, &String)| was != VARIANT || now == VARIANT;
    require(
        was.iter().zip(now).all(keeps),
        "R5: a step took the variant",
    )?;
    let only_ends = command == Command::Keep || before.with.is_at_100();
    require(!only_ends || was == now, "R5: the end moved subjects")?;
    require(
        !after.with.is_rolling() || before.with.value() == after.with.value(),
        "R3: a step changed the policy",
    )
}

/// Explains the time of the backup, as `explain --as-of` does.
fn check_past(side: &Side) -> Result<(), String> {
    let machine = &side.world.machine;
    let needed = side
        .world
        .earlier(HERE, &side.saved)
        .needed_by(machine, FLAG);
    let values = needed.into_iter().map(|(object, (_, text))| (object, text));
    let then = rebuilt(machine, values).map_err(|why| format!("R7: {why:?}"))?;
    require(
        results(&then, HERE) == results(&side.saved, HERE),
        "R7: the past is explained with other results",
    )
}

/// A flag that needs the variant is reached as soon as a step serves that.
fn check_readers(side: &Side, now: &[String]) -> Result<(), String> {
    let is_served = now.iter().any(|variant| variant == VARIANT);
    require(
        !is_served || unreached(&side.world.machine, &dependent_policy()).is_none(),
        "a reader does not see the step",
    )
}
