//! One cluster of the search, and the commands as the handlers run them.

use pennon_client::api;
use pennon_evaluator::Op;
use pennon_evaluator::document::{Clause, Document, Policy, Rule, Serve};
use pennon_raft_store::backup::{Difference, differences};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::level::Planted;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{PendingAction, PendingState};
use serde_json::{Value, json};

use crate::earlier::EarlierPolicy;
use crate::edits::conditions::Conditions;
use crate::edits::journey::Step;
use crate::edits::journey::actions::second_author;
use crate::edits::journey::world::{
    DEFAULT_LIMITS, ENVIRONMENTS, FLAG, Manner, World, policy_id, put,
};
use crate::edits::percentages::Split;
use crate::edits::targeting::{Choice, Edit};
use crate::restore::{self, Wanted};
use crate::stored;

pub(super) const HERE: &str = ENVIRONMENTS[1];
pub(super) const AWAY: &str = ENVIRONMENTS[0];
/// What every rollout serves.
pub(super) const VARIANT: &str = "v2";
/// A flag that has [`VARIANT`] as its prerequisite.
pub(super) const DEPENDENT: &str = "dependent";

/// The policy before the sequence.
#[derive(Clone, Copy, Debug)]
pub(super) enum Start {
    Missing,
    Disabled,
    OneVariant,
    Split,
    RuleAtZero,
    NamedRule,
    RuleBeforeBlock,
}

impl Start {
    pub(super) const ALL: [Self; 7] = [
        Self::Missing,
        Self::Disabled,
        Self::OneVariant,
        Self::Split,
        Self::RuleAtZero,
        Self::NamedRule,
        Self::RuleBeforeBlock,
    ];

    fn policy(self) -> Option<Value> {
        let weights = json!([{"variant": VARIANT, "weight": 10}, {"variant": "v1", "weight": 90}]);
        let split = json!({"rollout": {"weights": weights}});
        let control = json!({"variant": "v1"});
        let pro = condition("plan", &["pro", "team"]);
        let block = json!({"when": condition("country", &["KP"]), "serve": {"variant": "off"}});
        let (rules, default) = match self {
            Self::Missing => return None,
            Self::Disabled | Self::OneVariant => (json!([]), control),
            Self::Split => (json!([block]), split),
            Self::RuleAtZero => (json!([{"when": pro, "serve": control}]), control),
            Self::NamedRule => (json!([{"id": "pro", "when": pro, "serve": split}]), control),
            Self::RuleBeforeBlock => (json!([{"when": pro, "serve": split}, block]), control),
        };
        let enabled = !matches!(self, Self::Disabled);
        Some(json!({"enabled": enabled, "rules": rules, "default": default}))
    }
}

/// An edit of the targeting. Those without a rule in their name are of the rule that tests the plan.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Change {
    AddRule,
    Block,
    Widen,
    Narrow,
    Rename,
    MoveLast,
    RemoveRule,
    ServeRule(&'static str),
    ServeDefault(&'static str),
    Target,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Plan {
    pub(super) is_of_rule: bool,
    pub(super) steps: &'static [u8],
    pub(super) guard: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Command {
    Edit(Change),
    /// Reads the policy, changes it, and writes all of it.
    Put(Change),
    /// Changes the exported file, and merges that.
    Sync(Change),
    PutExport,
    /// Exports the policy and takes a backup.
    Save,
    Restore,
    /// Counts people's writes of the policy back from the latest, which is 1.
    Undo(usize),
    /// These two go back to the backup's version.
    UndoTo,
    UndoSince,
    PromoteHere,
    PromoteAway,
    Schedule(Change),
    Land,
    RemoveVariant(&'static str),
    Disable,
    Enable,
    StartRollout(Plan),
    Advance,
    Resume,
    Cancel,
    RollBack,
    Keep,
}

#[derive(Clone)]
pub(super) struct Side {
    pub(super) world: World,
    /// The state at the latest export and backup.
    pub(super) saved: Machine,
    /// The versions at which people wrote the policy.
    pub(super) writes: Vec<u64>,
    pub(super) scheduled: Option<String>,
}

fn condition(attribute: &str, values: &[&str]) -> Vec<Clause> {
    let values = values.iter().map(|value| Value::from(*value)).collect();
    vec![Clause::new(Some(attribute), Op::In, values)]
}

fn rule_of_plan(policy: &Policy) -> Option<usize> {
    let tests_plan = |clause: &Clause| clause.attribute.as_deref() == Some("plan");
    let mut rules = policy.rules.iter();
    rules.position(|rule| rule.when.iter().any(tests_plan))
}

impl Change {
    fn audience(self) -> Vec<Clause> {
        match self {
            Self::AddRule => condition("country", &["FR"]),
            Self::Block => condition("country", &["KP"]),
            Self::Widen => condition("plan", &["pro", "team", "free"]),
            _ => condition("plan", &["pro"]),
        }
    }

    fn typed(self, policy: &Policy) -> Option<Edit> {
        let rule = || rule_of_plan(policy).map(|at| (at + 1).to_string());
        let change = |id: Option<&str>, when, serve| {
            Some(Edit::ChangeRule {
                rule: rule()?,
                id: id.map(Into::into),
                when,
                serve,
            })
        };
        let add = |variant: &str| Edit::AddRule {
            id: None,
            when: self.audience(),
            serve: Choice::Variant(variant.into()),
            position: None,
        };
        match self {
            Self::AddRule => Some(add("v3")),
            Self::Block => Some(add("off")),
            Self::Widen | Self::Narrow => {
                let when = Conditions {
                    clauses: self.audience(),
                    ..Conditions::default()
                };
                change(None, Some(when), None)
            }
            Self::Rename => change(Some("renamed"), None, None),
            Self::ServeRule(variant) => change(None, None, Some(Choice::Variant(variant.into()))),
            Self::MoveLast => Some(Edit::MoveRule {
                rule: rule()?,
                position: policy.rules.len(),
            }),
            Self::RemoveRule => Some(Edit::RemoveRule(rule()?)),
            Self::ServeDefault(variant) => Some(Edit::Rollout {
                rule: None,
                split: Split {
                    percentages: [(variant.into(), 100.0)].into(),
                    bucket_by: None,
                },
            }),
            Self::Target => Some(Edit::Target {
                subjects: vec!["US-free-0".into()],
                variant: Some("v3".into()),
            }),
        }
    }

    /// The same as someone edits the JSON.
    fn applied_to(self, value: &Value) -> Option<Value> {
        let mut policy = Policy::from_json(value).ok()?;
        let at = rule_of_plan(&policy);
        let serve = |variant: &str| Serve::Variant(variant.into());
        match self {
            Self::AddRule => policy.rules.push(Rule::new(self.audience(), serve("v3"))),
            Self::Block => policy
                .rules
                .insert(0, Rule::new(self.audience(), serve("off"))),
            Self::Widen | Self::Narrow => policy.rules[at?].when = self.audience(),
            Self::Rename => policy.rules[at?].id = Some("renamed".into()),
            Self::MoveLast => policy.rules[at?..].rotate_left(1),
            Self::RemoveRule => drop(policy.rules.remove(at?)),
            Self::ServeRule(variant) => policy.rules[at?].serve = serve(variant),
            Self::ServeDefault(variant) => policy.default = serve(variant),
            Self::Target => policy.targets.clear(),
        }
        Some(policy.to_json_like(value))
    }
}

impl Side {
    pub(super) fn new(start: Start, planted: Option<Planted>) -> Self {
        let mut world = World::new().with_planted(planted);
        world.has_test_subjects = false;
        let variants = json!({"off": 0, "v1": 1, "v2": 2, "v3": 3});
        let flag = json!({"type": "number", "variants": variants, "off_variant": "off"});
        let mut writes = vec![put(ObjectId::flag(FLAG), &flag)];
        if let Some(policy) = start.policy() {
            let needed = json!([{"flag": FLAG, "variants": [VARIANT]}]);
            let dependent =
                json!({"enabled": true, "prerequisites": needed, "default": {"variant": "v1"}});
            writes.extend([
                put(policy_id(HERE), policy),
                put(ObjectId::flag(DEPENDENT), &flag),
                put(dependent_policy(), dependent),
            ]);
        }
        world.commit(writes).unwrap();
        Self {
            saved: world.machine.clone(),
            world,
            writes: Vec::new(),
            scheduled: None,
        }
    }

    pub(super) fn is_rolling(&self) -> bool {
        self.world.rollout(HERE).is_some()
    }

    pub(super) fn is_at_100(&self) -> bool {
        let policy = policy_id(HERE);
        let mut open = self.world.machine.pending_on(&policy);
        open.any(|(_, change)| change.step_name().as_deref() == Some("100%"))
    }

    /// Whether the latest rollout has finished or was kept.
    pub(super) fn has_kept(&self) -> bool {
        let policy = policy_id(HERE);
        let all = crate::rollouts::of(&self.world.machine, &policy);
        let latest = all.max_by_key(|rollout| rollout.created());
        latest.is_some_and(|rollout| rollout.state == PendingState::Applied)
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.world.policy(HERE).is_some_and(|policy| policy.enabled)
    }

    pub(super) fn value(&self) -> Value {
        stored::value(&self.world.machine, &policy_id(HERE))
    }

    /// Makes the one edit of a rollout that starts on a flag which is off in `before`.
    pub(super) fn launch(&mut self, before: &Self) {
        if before.is_enabled() {
            return;
        }
        let policy = self.world.policy(HERE);
        let mut policy = policy.unwrap_or_else(|| Policy::serving("off", true));
        policy.enabled = true;
        policy.default = Serve::Variant("off".into());
        self.put_knowingly(&policy.to_json());
    }

    /// Turns the flag off if the end of the other side's rollout has done so.
    pub(super) fn follow_switch(&mut self, other: &Self) {
        // That end also returns the kill switch that the start has ended, and an undo deletes no policy under one.
        let is_killed = other.world.machine.kill_switch(&policy_id(HERE)).is_some();
        if is_killed && self.value().is_null() {
            self.put_knowingly(&other.value());
            self.world.take(HERE, &Step::Switch(false)).unwrap();
        }
        if other.is_enabled() || !self.is_enabled() {
            return;
        }
        let mut value = self.value();
        value["enabled"] = false.into();
        match other.world.machine.kill_switch(&policy_id(HERE)) {
            Some(_) => drop(self.world.take(HERE, &Step::Switch(false)).unwrap()),
            None => self.put_knowingly(&value),
        }
    }

    /// A split that is promoted beside a rollout takes the buckets of the step, so that nobody loses the variant (E2).
    pub(super) fn follow_buckets(&mut self, other: &Self) {
        let [Ok(mut own), Ok(theirs)] =
            [self.value(), other.value()].map(|value| Policy::from_json(&value))
        else {
            return;
        };
        for (rule, beside) in own.rules.iter_mut().zip(theirs.rules) {
            if rule.serve.percentages() == beside.serve.percentages() {
                rule.serve = beside.serve;
            }
        }
        if Policy::from_json(&self.value()).is_ok_and(|stored| stored != own) {
            self.put_knowingly(&own.to_json());
        }
    }

    fn put_knowingly(&mut self, value: &Value) {
        let base = self.world.machine.version().get();
        let writes = vec![put(policy_id(HERE), value)];
        let done = self
            .world
            .commit_with(writes, |origin| origin.base = Some(base));
        done.unwrap();
    }

    /// `None` if it is refused.
    pub(super) fn run(&mut self, command: Command) -> Option<()> {
        let policy = policy_id(HERE);
        let before = self.value();
        self.world.now_ms += 1;
        self.send(command)?;
        let is_of_person = matches!(
            command,
            Command::Edit(_) | Command::Put(_) | Command::Sync(_) | Command::Land
        );
        if is_of_person && self.value() != before {
            let version = self.world.machine.object(&policy)?.version;
            self.writes.push(version.get());
        }
        Some(())
    }

    fn send(&mut self, command: Command) -> Option<()> {
        let policy = policy_id(HERE);
        let current = self.value();
        let exported = stored::value(&self.saved, &policy);
        let world = &mut self.world;
        let typed = |change: Change| {
            let policy = Policy::from_json(&current).unwrap_or(Policy::serving("off", false));
            change.typed(&policy).map(Step::Edit)
        };
        let done = match command {
            Command::Edit(change) => world.take(HERE, &typed(change)?),
            Command::Put(change) => world.commit(vec![put(policy, change.applied_to(&current)?)]),
            Command::Sync(change) => {
                let edited = change.applied_to(&exported)?;
                world.save_draft(&policy, exported, edited)
            }
            Command::PutExport => world.commit(vec![put(policy, exported)]),
            Command::Save => {
                self.saved = world.machine.clone();
                return Some(());
            }
            Command::Restore => return self.restore(),
            Command::Undo(back) => {
                let version = self.writes.iter().nth_back(back - 1)?;
                world.undo(world.changes_at(*version))
            }
            Command::UndoTo => {
                let then = EarlierPolicy {
                    written_at: self.saved.object(&policy)?.version,
                    value: exported,
                    kill_switch: None,
                };
                let edit = build!(api::UndoToEdit {
                    environment: HERE.into(),
                    flag: FLAG.into(),
                    version: self.saved.version().get()
                });
                world.save(world.editor().undo_to(&edit, &then).ok()?)
            }
            Command::UndoSince => world.undo_since(HERE, &self.saved),
            Command::PromoteHere => world.take(HERE, &Step::Promote),
            Command::PromoteAway => world.take(AWAY, &Step::Promote),
            Command::Schedule(change) => {
                let manner = Manner::Deferred(second_author(), Some(world.now_ms + 1));
                let before = world.machine.version();
                let done = world.take_as(manner, HERE, &typed(change)?);
                let version = Some(world.machine.version()).filter(|now| *now > before)?;
                self.scheduled = Some(format!("{HERE}-{version}"));
                done
            }
            Command::Land => world.land(&self.scheduled.take()?),
            Command::RemoveVariant(name) => {
                let mut flag = world.flag();
                flag.variants.shift_remove(name)?;
                world.commit(vec![put(ObjectId::flag(FLAG), flag.to_json())])
            }
            Command::Disable => world.take(HERE, &Step::Switch(false)),
            Command::Enable => world.take(HERE, &Step::Switch(true)),
            Command::StartRollout(plan) => {
                let mut ramp =
                    json!({"steps": plan.steps, "every_seconds": 60, "variant": VARIANT});
                if plan.is_of_rule {
                    ramp["rule"] = (rule_of_plan(&world.policy(HERE)?)? + 1).to_string().into();
                }
                match plan.guard {
                    Some("metric") => ramp["metric"] = "m".into(),
                    Some(_) => ramp["guards"] = json!([{"query": "errors", "max": 1}]),
                    None => {}
                }
                world.start_rollout(&policy, &ramp)
            }
            Command::Advance => world.take(HERE, &Step::Advance),
            Command::Resume => world.act(HERE, PendingAction::Resume(second_author())),
            Command::Cancel => world.act(HERE, PendingAction::Cancel),
            Command::RollBack => world.take(HERE, &Step::RollBack),
            Command::Keep => world.keep(HERE),
        };
        done.map(drop)
    }

    fn restore(&mut self) -> Option<()> {
        let objects = self.saved.all_objects();
        let objects = objects.filter(|(object, _)| !object.kind().is_operational());
        let mut wanted =
            Wanted::from_iter(objects.map(|(object, found)| (object.clone(), found.value.clone())));
        let machine = &self.world.machine;
        let version = Some(self.saved.version());
        let adapted = restore::adapt(machine, &mut wanted, version, DEFAULT_LIMITS, &|_| None);
        let mut differing = differences(machine, &wanted);
        differing.extend(adapted.cancellations);
        let writes = differing.iter().map(Difference::to_write).collect();
        self.world.restore(writes).map(drop)
    }
}

pub(super) fn dependent_policy() -> ObjectId {
    ObjectId::new(Kind::Policy, HERE.parse().ok(), DEPENDENT).unwrap()
}
