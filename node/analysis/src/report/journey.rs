//! Seeded experiments with returning users and a known effect, which are ramped, edited, paused, stopped and shipped at random.
//! Every write goes through the planner, so phases and pauses are the real ones.

use pennon_client::api::{ExperimentResults, ExperimentStart};
use pennon_editing::{lifecycle, stored};
use pennon_evaluator::document::Flag;
use pennon_raft_store::codec;
use pennon_raft_store::command::{Batch, ClusterId, Command, Expected, ObjectId, Origin, Outcome};
use pennon_raft_store::exposures::{Body, Event};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::log::LogId;
use pennon_raft_store::machine::{COMMAND_FORMAT, Entry, Machine};
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};
use pennon_raft_store::values::StoredValue;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::tests::START_MS;
use super::*;
use crate::index::Index;
use crate::local::Phase;
use crate::query::Query;
use crate::sums::DAY_MS;

const RUNS: u64 = 1_000;
const USERS: usize = 1_000;
const EFFECTS: [f64; 6] = [0.0, 0.2, -0.5, 0.0, -0.2, 0.5];
/// Users act in steps of a quarter of a day.
const STEP_MS: u64 = DAY_MS / 4;
const STEPS_BEFORE: u64 = 16;
const STEPS_RUNNING: u64 = 24;
const STEPS_AFTER: u64 = 12;

struct User {
    key: String,
    /// The step of its first visit.
    joins: u64,
    habit: f64,
    /// From 0 to 1: it takes part below the traffic, and gets `on` below that variant's share.
    slot: f64,
    bucket: f64,
    /// The version that it has reported an exposure of.
    exposed: u64,
}

struct Run {
    random: SmallRng,
    machine: Machine,
    log_index: u64,
    now_ms: u64,
    events: Index,
    users: Vec<User>,
    effect: f64,
    /// What users are served: the shares that take part and that get `on`, and whether the others get `on`.
    traffic: f64,
    share: f64,
    is_shipped: bool,
    is_enabled: bool,
}

fn experiment() -> ObjectId {
    ObjectId::experiment("e".try_into().unwrap(), "x")
}

fn policy() -> ObjectId {
    ObjectId::policy("e".try_into().unwrap(), "f")
}

impl Run {
    fn new(seed: u64, effect: f64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let users = Vec::from_iter((0..USERS).map(|n| {
            User {
                key: n.to_string(),
                joins: random
                    .random_range(0..2 * (STEPS_BEFORE + STEPS_RUNNING))
                    .saturating_sub(STEPS_BEFORE + STEPS_RUNNING),
                habit: random.random_range(7.0..13.0),
                slot: random.random(),
                bucket: random.random(),
                exposed: 0,
            }
        }));
        let window_seconds = random.random_bool(0.75).then_some(3 * 86_400);
        let mut run = Self {
            random,
            machine: Machine::new(ClusterId::new(1)),
            log_index: 0,
            now_ms: START_MS,
            events: Index::default(),
            users,
            effect,
            traffic: 0.0,
            share: 0.5,
            is_shipped: false,
            is_enabled: true,
        };
        run.apply(&Command::Raise(FEATURE_LEVEL));
        let variants = json!({"on": true, "off": false});
        run.put([
            (ObjectId::environment_object("e"), json!({})),
            (
                ObjectId::flag("f"),
                json!({"type": "boolean", "variants": variants, "off_variant": "off"}),
            ),
            (
                ObjectId::metric("minutes"),
                json!({"kind": "sum", "window_seconds": window_seconds}),
            ),
            (
                policy(),
                json!({"enabled": true, "default": {"variant": "off"}}),
            ),
        ]);
        run
    }

    fn apply(&mut self, command: &Command) {
        self.log_index += 1;
        let id = LogId {
            term: 1,
            index: self.log_index,
        };
        self.machine.apply(
            id,
            Entry::Command(&codec::encode(COMMAND_FORMAT, command).unwrap()),
        );
    }

    fn put<const N: usize>(&mut self, values: [(ObjectId, Value); N]) {
        let write = |(object, value): (ObjectId, Value)| {
            RequestedWrite::new(
                object,
                Operation::Put(value.to_string().into()),
                Expected::Any,
            )
        };
        let request = Request::new(values.map(write).into(), Origin::new("journey", None));
        let item = match DraftBatch::on(&self.machine).at(self.now_ms).plan(&request) {
            Planned::Batched(item, Outcome::Written { .. }) => item,
            Planned::Answered(Outcome::Written { .. }) => return,
            _ => panic!("refused: {request:?}"),
        };
        self.apply(&Command::Batch(Batch {
            base: self.machine.version(),
            time_ms: self.now_ms,
            items: vec![item],
        }));
    }

    fn config(&self) -> ExperimentConfig {
        ExperimentConfig::parse(&self.machine.object(&experiment()).unwrap().value).unwrap()
    }

    /// Writes an experiment together with what an action makes of its policy.
    fn act(
        &mut self,
        config: &ExperimentConfig,
        action: impl FnOnce(&mut lifecycle::Edit<'_>, &Flag, &mut ExperimentConfig),
    ) {
        let (flag, mut written) = (
            stored::document(&self.machine, &ObjectId::flag("f")).unwrap(),
            config.clone(),
        );
        let mut edit = lifecycle::Edit::new(&self.machine, policy(), "x", config);
        action(&mut edit, &flag, &mut written);
        let text = edit.text();
        drop(edit);
        self.put([
            (experiment(), json!(written)),
            (policy(), serde_json::from_str(&text).unwrap()),
        ]);
    }

    fn edit_policy(&mut self, edit: impl FnOnce(&mut Value)) {
        let mut value = stored::value(&self.machine, &policy());
        edit(&mut value);
        self.put([(policy(), value)]);
    }

    fn start(&mut self) {
        let body = json!({"flag": "f", "control": "off", "metrics": ["minutes"], "target_effect": self.effect.abs().max(0.2)});
        let mut config = ExperimentConfig::parse(&body.to_string()).unwrap();
        config.cuped_seconds = self.random.random_bool(0.5).then_some(3 * 86_400);
        self.traffic = if self.random.random_bool(0.3) {
            0.5
        } else {
            1.0
        };
        let mut start: ExperimentStart = serde_json::from_value(body).unwrap();
        start.traffic = Some(100.0 * self.traffic);
        self.act(&config, |edit, flag, _| {
            assert!(edit.start(flag, &start, false).is_ok())
        });
    }

    fn interfere(&mut self) {
        let weight = match self.random.random_range(0..100) {
            0..3 if self.traffic < 1.0 => {
                self.traffic = 1.0;
                return self.act(&self.config(), |edit, _, _| {
                    edit.set_traffic(100.0).unwrap()
                });
            }
            3..6 => self.random.random_range(40..=60_u32),
            chance if chance >= if self.is_enabled { 96 } else { 75 } => {
                self.is_enabled ^= true;
                let is_enabled = self.is_enabled;
                return self.edit_policy(|policy| policy["enabled"] = is_enabled.into());
            }
            _ => return,
        };
        self.share = f64::from(weight) / 100.0;
        let weights = json!([{"variant": "on", "weight": weight}, {"variant": "off", "weight": 100 - weight}]);
        self.edit_policy(|policy| policy["rules"][0]["serve"]["rollout"]["weights"] = weights);
    }

    fn finish(&mut self) {
        (self.traffic, self.is_shipped) = (0.0, self.random.random_bool(0.5));
        let is_shipped = self.is_shipped;
        self.act(&self.config(), |edit, flag, config| {
            config.removed_rules = edit.stop().unwrap();
            if is_shipped {
                edit.ship(flag, config, "on").unwrap();
            }
            for phase in &mut config.phases {
                phase.sums = Some(PhaseSums::default());
            }
        });
    }

    /// Each user visits with some probability. The variant changes that visit only, so there is no carry-over.
    fn visits(&mut self, step: u64) {
        let version = self.machine.version().get();
        for user in self.users.iter_mut().filter(|user| user.joins <= step) {
            if !self.random.random_bool(0.15) {
                continue;
            }
            let time_ms = self.now_ms + self.random.random_range(1..STEP_MS);
            let mut add = |body| {
                let event = Event {
                    id: "",
                    environment: "e",
                    subject_key: user.key.as_str(),
                    time_ms,
                    corrects: None,
                    body,
                };
                self.events.add(0, &event);
            };
            let takes_part = self.is_enabled && user.slot < self.traffic;
            let is_on = if takes_part {
                user.bucket < self.share
            } else {
                self.is_enabled && self.is_shipped
            };
            if takes_part && user.exposed != version {
                let variant = if is_on { "on" } else { "off" };
                add(Body::Exposure {
                    flag: "f",
                    variant,
                    version,
                    experiment: Some("x"),
                    at: None,
                });
            }
            let lift = if is_on { self.effect } else { 0.0 };
            add(Body::Outcome {
                metric: "minutes",
                value: user.habit * (1.0 + lift) * self.random.random_range(0.8..1.2),
            });
            if takes_part {
                user.exposed = version;
            }
        }
        self.now_ms += STEP_MS;
    }

    /// Plays the run, and returns the results of its latest phase on each day.
    fn play(mut self, rules: fn(&mut Query)) -> Vec<ExperimentResults> {
        let mut looks = Vec::new();
        for step in 0..STEPS_BEFORE + STEPS_RUNNING + STEPS_AFTER {
            match step.checked_sub(STEPS_BEFORE) {
                Some(0) => self.start(),
                Some(1..STEPS_RUNNING) => self.interfere(),
                Some(STEPS_RUNNING) => self.finish(),
                _ => {}
            }
            self.visits(step);
            if (STEPS_BEFORE..STEPS_BEFORE + STEPS_RUNNING - 1).contains(&step)
                && self.now_ms.is_multiple_of(DAY_MS)
            {
                looks.push(self.look(rules));
            }
        }
        looks.push(self.look(rules));
        looks
    }

    fn look(&self, rules: fn(&mut Query)) -> ExperimentResults {
        let (config, now_ms) = (self.config(), self.now_ms);
        let phase = config.phases.last().unwrap();
        let mut query = Query::of(
            &self.machine,
            &experiment(),
            &config,
            config.phases.len() - 1,
            now_ms,
        )
        .unwrap();
        rules(&mut query);
        let report = Report {
            config: &config,
            phase,
            design: &query.design,
            summed: &Phase::new(&self.events, &query).summed(),
            pauses: &query::pauses(&self.machine, &experiment(), &config, phase),
            is_exploratory: false,
            correction: super::Correction::LaterMetrics,
            has_partial_audience: false,
            now_ms,
        };
        report.totals()
    }
}

/// Whether all intervals have the true effect, if there are any.
fn covers(looks: &[ExperimentResults], effect: f64) -> Option<bool> {
    let intervals = looks
        .iter()
        .filter_map(|results| results.comparisons[0].relative_interval);
    intervals
        .map(|[low, high]| (low..=high).contains(&effect))
        .reduce(|all, one| all && one)
}

fn share(answers: impl Iterator<Item = bool>) -> f64 {
    let answers = Vec::from_iter(answers);
    assert!(
        answers.len() >= 50,
        "only {} runs have an answer",
        answers.len()
    );
    answers.iter().filter(|answer| **answer).count() as f64 / answers.len() as f64
}

#[test]
#[ignore = "slow"]
fn edited_paused_and_shipped_experiments_stay_right() {
    let effects = (0..RUNS).map(|seed| (seed, EFFECTS[seed as usize % EFFECTS.len()]));
    let runs =
        Vec::from_iter(effects.map(|(seed, effect)| (effect, Run::new(seed, effect).play(|_| {}))));
    let coverage = share(
        runs.iter()
            .filter_map(|(effect, results)| covers(results, *effect)),
    );
    let compared = runs
        .iter()
        .filter(|(effect, results)| *effect == 0.0 && covers(results, 0.0).is_some());
    let false_winners =
        share(compared.map(|(_, looks)| looks.iter().any(|one| one.verdict.winner.is_some())));
    let last = runs
        .iter()
        .map(|(effect, looks)| (*effect, looks.last().unwrap()));
    let planned = last.filter(|(effect, results)| {
        *effect != 0.0
            && results
                .plan
                .as_ref()
                .is_some_and(|plan| plan.days_left == Some(0.0))
    });
    let power = share(planned.map(|(effect, results)| {
        results.verdict.winner.as_deref() == Some(if effect > 0.0 { "on" } else { "off" })
    }));
    println!("coverage {coverage:.3}, false winners {false_winners:.3}, power {power:.3}");
    assert!(coverage >= 0.93 && false_winners <= 0.06 && power >= 0.75);
}

#[test]
#[ignore = "slow"]
fn the_journey_notices_outcomes_from_times_without_a_difference() {
    let ignore_ends =
        |query: &mut Query| (query.windows_end_ms, query.pauses) = (query.next_ms, Vec::new());
    let runs = (0..RUNS / 5).map(|seed| Run::new(seed, -0.5).play(ignore_ends));
    let coverage = share(runs.filter_map(|results| covers(&results, -0.5)));
    println!("coverage {coverage:.3}");
    assert!(coverage < 0.93, "{coverage}");
}
