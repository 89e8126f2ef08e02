//! Runs the commands as the handlers do.

use pennon_client::api;
use pennon_evaluator::Op;
use pennon_evaluator::document::{Clause, Prerequisite};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::Operation;
use pennon_raft_store::values::PendingAction;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::record::{Record, Response, Stage};
use super::{Audience, Command, Delay, Plan, Variant, Wish};
use crate::edits::journey::Step;
use crate::edits::journey::actions::second_author;
use crate::edits::journey::world::{
    Done, ENVIRONMENTS, FLAG, Manner, World, policy_id, put, write,
};
use crate::edits::percentages::Split;
use crate::edits::targeting::{Choice, Edit};
use crate::lint::Objects;
use crate::stored;

pub(super) const VARIANTS: [&str; 3] = ["off", "on", "alt"];
pub(super) const CUSTOMERS: [&str; 2] = ["acme", "globex"];
pub(super) const COPY: &str = "copy";
const PREREQUISITE: &str = "germany";

#[derive(Clone, Debug)]
enum WaitingEdit {
    Pending(String),
    DraftBatch { base: Value, value: Value },
}

#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) world: World,
    /// By environment, the state before each command that wrote the policy or its overlay, and the version of that write.
    history: [Vec<(Machine, u64)>; 2],
    waiting: [Option<WaitingEdit>; 2],
}

/// Rollouts and experiments are named after a version, which makes no other difference.
fn digest_without_versions(text: &str) -> u64 {
    let parts = text
        .split(['-', 'x'])
        .map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit()));
    xxh3_64(String::from_iter(parts).as_bytes())
}

fn condition(audience: Audience, values: usize) -> Vec<Clause> {
    let (attribute, all) = match audience {
        Audience::Germany => ("country", ["DE", "AT"]),
        Audience::Pro => ("plan", ["pro", "team"]),
    };
    vec![Clause::new(
        Some(attribute),
        Op::In,
        all.map(Value::from)[..values].into(),
    )]
}

fn rule_name(audience: Audience, record: &Record) -> String {
    match audience {
        Audience::Germany => "de".into(),
        Audience::Pro => (record.now().served().position(audience).unwrap() + 1).to_string(),
    }
}

fn edit(wish: Wish, record: &Record) -> Step {
    let name = |audience| rule_name(audience, record);
    let split = |variant: Variant, percent: u8| Split {
        percentages: [(VARIANTS[variant as usize].into(), percent.into())].into(),
        bucket_by: record.bucket_by.map(Into::into),
    };
    Step::Edit(match wish {
        Wish::Percent(rule, variant, percent) => Edit::Rollout {
            rule: rule.map(name),
            split: split(variant, percent),
        },
        Wish::AddRule(audience, variant, percent) => Edit::AddRule {
            id: (audience == Audience::Germany).then(|| name(audience)),
            when: condition(audience, 1),
            serve: Choice::Split(split(variant, percent)),
            position: None,
        },
        Wish::Block(audience) => Edit::AddRule {
            id: (audience == Audience::Germany).then(|| name(audience)),
            when: condition(audience, 1),
            serve: Choice::Variant("off".into()),
            position: None,
        },
        Wish::Widen(audience) => Edit::ChangeRule {
            rule: name(audience),
            id: None,
            when: Some(crate::edits::conditions::Conditions {
                clauses: condition(audience, 2),
                ..Default::default()
            }),
            serve: None,
        },
        Wish::MoveFirst(audience) => Edit::MoveRule {
            rule: name(audience),
            position: 1,
        },
        Wish::RemoveRule(audience) => Edit::RemoveRule(name(audience)),
        Wish::Target(customer, variant) => Edit::Target {
            subjects: vec![CUSTOMERS[customer].into()],
            variant: variant.map(|one| VARIANTS[one as usize].into()),
        },
        Wish::Require(true) => Edit::Require(Prerequisite::new(
            PREREQUISITE.parse().unwrap(),
            vec!["on".into()],
            false,
        )),
        Wish::Require(false) => Edit::RemovePrerequisite(PREREQUISITE.into()),
    })
}

fn ramp(plan: Plan, record: &Record) -> Value {
    json!({
        "steps": plan.steps,
        "every_seconds": 60,
        "bucket_by": record.bucket_by,
        "variant": VARIANTS[plan.variant as usize],
        "metric": plan.is_guarded.then_some("m"),
        "rule": plan.rule.map(|audience| rule_name(audience, record)),
    })
}

impl Cluster {
    pub(super) fn new(mut world: World, variants: usize) -> Self {
        let rule = json!({"when": condition(Audience::Germany, 1), "serve": {"variant": "on"}});
        let policy = json!({"enabled": true, "rules": [rule], "default": {"variant": "off"}});
        let policies = ENVIRONMENTS.map(|key| ObjectId::policy(key.parse().unwrap(), PREREQUISITE));
        let mut writes = Vec::from(policies.map(|object| put(object, &policy)));
        writes.push(put(ObjectId::flag(PREREQUISITE), json!(world.flag())));
        if variants == 3 {
            let values = json!({"off": 0, "on": 1, "alt": 2});
            let flag = json!({"type": "number", "variants": values, "off_variant": "off"});
            writes.push(put(ObjectId::flag(FLAG), flag));
        }
        world.commit(writes).unwrap();
        world.has_test_subjects = false;
        Self {
            world,
            history: Default::default(),
            waiting: Default::default(),
        }
    }

    /// Tells apart the states that have the same standing requests.
    pub(super) fn policy_digest(&self) -> u64 {
        let served = self
            .world
            .machine
            .served_policy(&policy_id(ENVIRONMENTS[0]));
        digest_without_versions(&served.unwrap_or_default())
    }

    /// Tells apart the states that have the same record.
    pub(super) fn digest(&self) -> u64 {
        let policy = policy_id(ENVIRONMENTS[0]);
        let earlier = self.history[0]
            .iter()
            .rev()
            .take(2)
            .map(|(machine, _)| machine);
        let states = earlier.chain([&self.world.machine]).map(|machine| {
            let pending = Vec::from_iter(machine.pending_on(&policy).map(|(_, one)| one.state));
            (
                machine.text(&policy),
                machine.served_policy(&policy),
                machine.kill_switch(&policy).is_some(),
                pending,
            )
        });
        digest_without_versions(&format!("{:?}", Vec::from_iter(states)))
    }

    /// `None` if the node refuses it. The record gives the position of a rule.
    pub(super) fn run(&mut self, command: Command, record: &Record) -> Option<Response> {
        let policy = policy_id(ENVIRONMENTS[record.here]);
        let before = self.world.machine.clone();
        self.world.now_ms += 1;
        self.send(command, record)?;
        let after = &self.world.machine;
        let [old, new] = [&before, after].map(|machine| {
            let version = |kind| Some(machine.object(&policy.sibling(kind))?.version);
            [Kind::Policy, Kind::Overlay].map(version)
        });
        if old != new {
            self.history[record.here].push((before, after.version().get()));
        }
        Some(Response {
            has_new_version: old != new,
            has_policy: after.object(&policy).is_some(),
            has_rollout: after.running_rollout(&policy).is_some(),
            has_kill_switch: after.kill_switch(&policy).is_some(),
            has_lasting_kill_switch: after.lasting_kill_switch(&policy).is_some(),
        })
    }

    fn send(&mut self, command: Command, record: &Record) -> Option<Done> {
        let here = ENVIRONMENTS[record.here];
        let policy = policy_id(here);
        let past = |back: usize| self.history[record.here].iter().nth_back(back - 1).unwrap();
        let world = &mut self.world;
        match command {
            Command::Edit(wish) => world.take(here, &edit(wish, record)),
            Command::Later(delay, wish) => {
                self.waiting[record.here] = Some(delay_edit(world, delay, wish, record)?);
                Some(Done::default())
            }
            Command::Land => match self.waiting[record.here].take()? {
                WaitingEdit::Pending(key) => world.land(&key),
                WaitingEdit::DraftBatch { base, value } => world.save_draft(&policy, base, value),
            },
            Command::Enable => world.take(here, &Step::Switch(true)),
            Command::Disable => world.take(here, &Step::Switch(false)),
            Command::Delete => world.commit(vec![write(policy, Operation::Delete)]),
            Command::Put(variant) => {
                let value =
                    json!({"enabled": true, "default": {"variant": VARIANTS[variant as usize]}});
                world.commit(vec![put(policy, value)])
            }
            Command::StartRollout(plan) => world.start_rollout(&policy, &ramp(plan, record)),
            Command::Advance => world.take(here, &Step::Advance),
            Command::Cancel => world.act(here, PendingAction::Cancel),
            Command::RollBack => world.take(here, &Step::RollBack),
            Command::Keep => world.keep(here),
            Command::StartExperiment(traffic) => world.take(
                here,
                &Step::StartExperiment {
                    traffic: traffic.into(),
                },
            ),
            Command::StopExperiment => world.take(here, &Step::StopExperiment { ship: false }),
            Command::Ship => world.take(here, &Step::StopExperiment { ship: true }),
            Command::Promote => world.take(here, &Step::Promote),
            Command::CopyRule(audience) => {
                let position = record.other().served().position(audience)? + 1;
                let copy = api::TargetingEdit::copy_rule(
                    ENVIRONMENTS[1 - record.here],
                    &position.to_string(),
                );
                let edit = build!(api::FlagEdit {
                    environment: here.into(),
                    flag: FLAG.into(),
                    edits: vec![copy]
                });
                world.save(world.editor().edit(&edit).ok()?)
            }
            Command::SwitchEnvironment => Some(Done::default()),
            Command::Duplicate => {
                let edit = build!(api::DuplicateEdit {
                    flag: FLAG.into(),
                    to: COPY.into()
                });
                world.save(world.editor().duplicate(&edit).ok()?)?;
                let copy = ObjectId::policy(here.parse().unwrap(), COPY);
                world.commit(vec![write(copy, Operation::Enable(true))])
            }
            Command::Undo(back) => world.undo(world.changes_at(past(back).1)),
            Command::UndoSince(back) => world.undo_since(here, &past(back).0),
            Command::UndoTo(back) => {
                let then = crate::earlier::EarlierPolicy {
                    written_at: past(back).0.object(&policy)?.version,
                    value: stored::value(&past(back).0, &policy),
                    kill_switch: None,
                };
                let edit = build!(api::UndoToEdit {
                    environment: here.into(),
                    flag: FLAG.into(),
                    version: past(back).0.version().get()
                });
                world.save(world.editor().undo_to(&edit, &then).ok()?)
            }
        }
    }
}

fn delay_edit(world: &mut World, delay: Delay, wish: Wish, record: &Record) -> Option<WaitingEdit> {
    let here = ENVIRONMENTS[record.here];
    let manner = match delay {
        Delay::Schedule => Manner::Deferred(second_author(), Some(world.now_ms + 1)),
        Delay::Approval => Manner::Requested(second_author()),
        Delay::DraftBatch => {
            let mut edited = world.clone();
            edited.take(here, &edit(wish, record))?;
            let [mut base, value] =
                [&*world, &edited].map(|one| stored::value(&one.machine, &policy_id(here)));
            if record.now().stage != Stage::Configured {
                base = Value::Null;
            }
            return Some(WaitingEdit::DraftBatch { base, value });
        }
    };
    world.take_as(manner, here, &edit(wish, record))?;
    Some(WaitingEdit::Pending(format!(
        "{here}-{}",
        world.machine.version()
    )))
}
