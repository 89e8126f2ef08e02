//! Times the review of a write without and with the search for who gains and who loses: `scripts/bench review`.

use std::error::Error;
use std::io::Write;
use std::time::Instant;

use pennon_editing::caller::Caller;
use pennon_editing::edits::review::{Editor, Extent};
use pennon_editing::movers::WORK_MAX;
use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::codec;
use pennon_raft_store::command::{ClusterId, Command, Expected, ObjectId, Origin};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::log::LogId;
use pennon_raft_store::machine::{COMMAND_FORMAT, Entry, Machine};
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};
use serde_json::{Value, json};

const ROUNDS: usize = 7;

fn request(values: Vec<(ObjectId, Value)>) -> Request {
    let writes = values.into_iter().map(|(object, value)| {
        RequestedWrite::new(
            object,
            Operation::Put(value.to_string().into()),
            Expected::Any,
        )
    });
    Request::new(writes.collect(), Origin::new("bench", None))
}

/// A rule for a segment, one for each of the countries, and a default of 25%.
fn policy(segment: &str, countries: impl Iterator<Item = usize>) -> Value {
    let mut rules = vec![
        json!({"when": [{"op": "in_segment", "values": [segment]}], "serve": {"variant": "on"}}),
    ];
    rules.extend(countries.map(|n| {
        let country = json!({"attribute": "country", "op": "in", "values": [format!("C{n}")]});
        let plan = json!({"attribute": "plan", "op": "in", "values": ["pro", "team"]});
        let variant = if n % 2 == 0 { "on" } else { "off" };
        json!({"when": [country, plan], "serve": {"variant": variant}})
    }));
    let weights = json!([{"variant": "on", "weight": 25}, {"variant": "off", "weight": 75}]);
    json!({"enabled": true, "rules": rules, "default": {"rollout": {"weights": weights}}})
}

fn main() -> Result<(), Box<dyn Error>> {
    let here: EnvironmentKey = "production".parse()?;
    let policy_of = |flag: &str| ObjectId::policy(here.clone(), flag);
    let staff = |domain: &str| {
        let when = json!([{"attribute": "email", "op": "ends_with", "values": [domain]}]);
        (
            ObjectId::segment(here.clone(), "staff"),
            json!({"rules": [{"when": when}]}),
        )
    };
    let customers = json!({"included": Vec::from_iter((0..700_000).map(|n| format!("c{n}")))});
    let mut values = vec![
        (ObjectId::environment_object("production"), json!({})),
        staff("@a.test"),
        (ObjectId::segment(here.clone(), "customers"), customers),
    ];
    let mut policies = vec![policy("customers", 0..3), policy("staff", 0..499)];
    policies.resize(1_001, policy("staff", 0..3));
    for (n, policy) in policies.into_iter().enumerate() {
        let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
        values.extend([
            (ObjectId::flag(format!("f{n}")), flag),
            (policy_of(&format!("f{n}")), policy),
        ]);
    }
    let mut machine = Machine::new(ClusterId::new(1));
    let raise = codec::encode(COMMAND_FORMAT, &Command::Raise(FEATURE_LEVEL))?;
    machine.apply(LogId { term: 1, index: 1 }, Entry::Command(&raise));
    let mut draft = DraftBatch::on(&machine).unbounded();
    if let Planned::Answered(outcome) = draft.plan(&request(values)) {
        return Err(format!("{outcome:?}").into());
    }
    let editor = Editor {
        in_use: Vec::new(),
        view: draft.machine().clone().into(),
        history: Box::new(|_, _| Ok(None)),
        caller: Caller::Operator,
        now_ms: 0,
        deferral: Default::default(),
        subjects: Vec::new(),
        work_left: 0.into(),
        loaded: Box::new(|_| None),
    };
    for (name, edit) in [
        (
            "one of 4 rules, beside an unrelated segment of 700,000 ids",
            (policy_of("f2"), policy("staff", [0, 1, 4].into_iter())),
        ),
        (
            "the same in a flag that uses that segment",
            (policy_of("f0"), policy("customers", [0, 1, 4].into_iter())),
        ),
        (
            "reversing 500 rules",
            (policy_of("f1"), policy("staff", (0..499).rev())),
        ),
        ("a segment that 1,000 flags use", staff("@b.test")),
    ] {
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for (times, extent) in times.iter_mut().zip([Extent::Warnings, Extent::Effects]) {
                editor.work_left.set(WORK_MAX);
                let began = Instant::now();
                editor.summary(request(vec![edit.clone()]), extent)?;
                times.push(began.elapsed());
            }
        }
        let [without, with] = times.map(|mut all| *all.select_nth_unstable(ROUNDS / 2).1);
        writeln!(
            std::io::stdout(),
            "{name}: {without:.1?} without, {with:.1?} with"
        )?;
    }
    Ok(())
}
