//! What a live review asks of applications, and who may ask it.

mod evidence;
pub mod gate;
mod launches;
mod needs;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{Flag, is_enabled};
use pennon_evaluator::wire::ProposalMessage;
use pennon_evaluator::{EnvironmentKey, StateKey, StateKind, TokenRole};
use pennon_raft_store::command::{CompiledChange, Kind, ObjectId};
use pennon_raft_store::machine::{Gates, Machine};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use xxhash_rust::xxh3::Xxh3;

use self::launches::Launch;
use crate::caller::Caller;
use crate::lint::Objects;
use crate::movers::{self, GeneralShare, LoadedSnapshots, Versions, WORK_MAX};
use crate::present::{diff, words};
use crate::stored::{self, reachable, uses};

pub const DURATION_MAX: std::time::Duration = std::time::Duration::from_secs(15 * 60);
/// Reads are counted for so many flags, and further ones are listed up to `LISTED_MAX`.
const FLAGS_MAX: usize = 100;
const LISTED_MAX: usize = 1_000;
/// Of the changed states. A kill switch may follow them on a stream.
pub const BYTES_MAX: usize = 256 << 10;

/// A change to one environment, as members and relays get it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// A hash of the change and of `base`. So any node can continue a review, and viewers of one change share it.
    pub id: String,
    pub environment: EnvironmentKey,
    pub flags: Vec<String>,
    pub changes: Vec<CompiledChange>,
    /// The flags, and all that they use without or with the change.
    inputs: BTreeSet<StateKey>,
    /// A hash of those without the change.
    base: u64,
}

impl Proposal {
    /// Whether a view has the inputs that the proposal was made for, and its environment allows reviews.
    pub fn fits(&self, view: &Machine) -> bool {
        hash_states(view, &self.environment, &self.inputs) == self.base
            && !is_turned_off(view, &self.environment)
    }

    /// The objects from which its inputs are compiled.
    pub fn input_objects(&self) -> impl Iterator<Item = ObjectId> {
        self.inputs
            .iter()
            .flat_map(|key| objects_of(&self.environment, key))
    }

    /// What a client needs that holds a view's environment, or one application of it. It has no lease yet.
    pub fn message(&self, view: &Machine, application: Option<&str>) -> ProposalMessage {
        let environment = &self.environment;
        let mut message = build!(ProposalMessage {
            id: self.id.clone(),
            flags: self.flags.clone()
        });
        let mut changes =
            BTreeMap::from_iter(self.changes.iter().map(|change| (&change.key, change)));
        if let Some(application) = application {
            // A missing application has no flags.
            let held = view.members(environment, application).unwrap_or_default();
            let is_tagged = view.tagged_for(application);
            let flags = self
                .flags
                .iter()
                .flat_map(|flag| StateKey::new(StateKind::Flag, flag));
            let flags =
                Vec::from_iter(flags.filter(|key| held.contains(key) || is_tagged(key.key())));
            message.flags = flags.iter().map(|key| key.key().into()).collect();
            let needed = reachable(flags, |key| match changes.get(key) {
                Some(change) => change.uses.to_vec(),
                None => uses(view, environment, key),
            });
            changes.retain(|key, _| needed.contains(key)); // I12
            let lacking = needed
                .difference(&held)
                .filter(|key| !changes.contains_key(key));
            let states = lacking.filter_map(|key| view.compiled(environment)?.state(key));
            message
                .upserts
                .extend(states.map(|state| state.encoded.bytes().clone()));
        }
        for (key, change) in changes {
            match &change.state {
                Some(bytes) => message.upserts.push(bytes.clone()),
                None => message.removals.push(key.clone()),
            }
        }
        message
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    #[error("the environment has turned live reviews off")]
    TurnedOff,
    #[error("it needs the editor or approver role here, for everything that the change writes")]
    NoRole,
    #[error(
        "this environment requires approval, so it runs only on a stored request, or for an approver; \
         request the approval first, and review that request"
    )]
    NotRequested,
    #[error(
        "the change hides a flag from an application or from browsers, which they cannot evaluate in advance"
    )]
    HidesFlag,
    #[error("the change affects {0} flags; the maximum is {FLAGS_MAX}")]
    TooManyFlags(usize),
    #[error("the changed flags and segments take {} KiB; the maximum is {} KiB", .0.div_ceil(1024), BYTES_MAX >> 10)]
    TooLarge(usize),
    #[error("its rules are not valid without the times that they wait for")]
    InvalidFuture,
}

pub struct FlagPlan {
    pub key: String,
    pub is_new: bool,
    /// Whether callers get the default in their code afterwards.
    pub is_retired: bool,
    pub general: Option<GeneralShare>,
    /// As in `api::LiveFlag`.
    pub initial_variant: Option<String>,
    /// Before and after, how its variants read, where that is not their name.
    pub labels: [BTreeMap<&'static str, &'static str>; 2],
    /// False if it is affected only through a flag that is off afterwards.
    pub is_gated: bool,
    /// Why the proposal leaves it out.
    pub unjudged: Option<Unavailable>,
    /// When a new rule that it has or uses begins to match.
    pub starts_ms: Option<u64>,
    /// By attribute, the new or changed rule that needs it.
    pub needs: BTreeMap<String, needs::AttributeNeed>,
}

/// The live review of a change in one environment.
pub struct LivePlan {
    /// The part of the change that clients can evaluate.
    pub proposal: Proposal,
    /// The id of a proposal of the whole change, as it is written.
    change_id: String,
    pub unavailable: Option<Unavailable>,
    pub flags: Vec<FlagPlan>,
    /// The number of unjudged flags that `flags` has no room for.
    pub more_flags: usize,
    /// The diffs, for the log.
    pub description: String,
}

/// A change that the planner has accepted.
#[derive(Clone, Copy)]
pub(crate) struct PlannedChange<'a> {
    pub(crate) before: &'a Machine,
    pub(crate) after: &'a Machine,
    pub(crate) caller: &'a Caller,
    pub(crate) loaded: &'a LoadedSnapshots,
    pub(crate) now_ms: u64,
    /// Whether it is a pending change, of which approvers can know.
    pub(crate) is_stored: bool,
}

impl PlannedChange<'_> {
    pub(crate) fn plans(&self, compiled: Vec<CompiledChange>) -> Vec<LivePlan> {
        let launches = launches::find([self.before, self.after], &compiled, self.now_ms);
        let mut plans = self.plans_of(compiled.clone());
        // New rules that wait for `$now` count as if their time had come, as a scheduled change does.
        if !launches.is_empty() {
            let started = launches
                .iter()
                .map(|(object, launch)| (object.clone(), launch.started.clone()));
            self.count_as_started(&mut plans, started, &compiled);
        }
        for Launch {
            change, starts_ms, ..
        } in launches.values()
        {
            let environment = &change.environment;
            let users = reachable(vec![change.key.clone()], |key| self.users(environment, key));
            let here = plans
                .iter_mut()
                .filter(|plan| plan.proposal.environment == *environment);
            for flag in here.flat_map(|plan| &mut plan.flags) {
                if StateKey::new(StateKind::Flag, &flag.key).is_ok_and(|key| users.contains(&key)) {
                    flag.starts_ms =
                        Some(flag.starts_ms.map_or(*starts_ms, |ms| ms.min(*starts_ms)));
                }
            }
        }
        plans
    }

    /// Replaces the plans with those for these values. What is written stays the same, and so does its fingerprint.
    fn count_as_started(
        &self,
        plans: &mut [LivePlan],
        values: impl Iterator<Item = (ObjectId, Value)>,
        compiled: &[CompiledChange],
    ) {
        let Some((after, more)) = stored::with_values(self.after, values, self.now_ms) else {
            plans
                .iter_mut()
                .for_each(|plan| plan.unavailable = Some(Unavailable::InvalidFuture));
            return;
        };
        let started = PlannedChange {
            after: &after,
            ..*self
        };
        for mut future in started.plans_of([compiled, &more].concat()) {
            let environment = &future.proposal.environment;
            if let Some(plan) = plans
                .iter_mut()
                .find(|plan| plan.proposal.environment == *environment)
            {
                future.change_id = std::mem::take(&mut plan.change_id);
                *plan = future;
            }
        }
    }

    /// Of several changes to one state, the last counts.
    fn plans_of(&self, compiled: Vec<CompiledChange>) -> Vec<LivePlan> {
        let mut environments = BTreeMap::<_, BTreeMap<_, _>>::new();
        for change in compiled {
            let [old, mut new] = [self.before, self.after].map(|view| meaning(view, &change));
            // A new variant matters only if a rule names it.
            if let Some(Value::Object(variants)) = new.get_mut("variants") {
                variants.retain(|name, _| old["variants"].get(name).is_some());
            }
            if old != new {
                let changes = environments.entry(change.environment.clone()).or_default();
                changes.insert(change.key.clone(), change);
            }
        }
        let hidden = self.hidden_flags();
        for environment in self.before.environments().filter(|_| !hidden.is_empty()) {
            environments.entry(environment.clone()).or_default();
        }
        // A preview follows the definitions of its flags, and has no say in them.
        let is_redefined = |key: &StateKey| {
            let flag = key.as_flag().map(|flag| ObjectId::flag(flag.as_str()));
            flag.is_some_and(|flag| self.before.text(&flag) != self.after.text(&flag))
        };
        if environments
            .values()
            .flat_map(BTreeMap::keys)
            .any(is_redefined)
        {
            environments.retain(|key, _| !self.before.is_preview(key.as_str()));
        }
        let plans = environments.into_iter().map(|(environment, changes)| {
            let flags = self.reached_flags(&environment, changes.keys().cloned());
            let whole = self.proposal(environment, changes.into_values().collect(), flags);
            self.plan(whole, &hidden)
        });
        plans.filter(|plan| !plan.flags.is_empty()).collect()
    }

    /// The flags among these states, and those that use one.
    fn reached_flags(
        &self,
        environment: &EnvironmentKey,
        keys: impl Iterator<Item = StateKey>,
    ) -> BTreeSet<StateKey> {
        let mut flags = reachable(keys.collect(), |key| self.users(environment, key));
        flags.retain(|key| key.kind() == StateKind::Flag);
        flags
    }

    fn proposal(
        &self,
        environment: EnvironmentKey,
        changes: Vec<CompiledChange>,
        flags: BTreeSet<StateKey>,
    ) -> Proposal {
        let inputs = reachable(flags.iter().cloned().collect(), |key| {
            [self.before, self.after]
                .map(|view| uses(view, &environment, key))
                .concat()
        });
        let base = hash_states(self.before, &environment, &inputs);
        let mut hash = Xxh3::with_seed(base);
        // A new rollout names its salt after the next version.
        let rollout = format!("rollout-{}", self.before.next_version());
        for change in &changes {
            let state = meaning(self.after, change)
                .to_string()
                .replace(&rollout, "rollout");
            hash.update(format!("{environment} {} {state}\n", change.key).as_bytes());
        }
        Proposal {
            id: format!("{:032x}", hash.digest128()),
            flags: flags.iter().map(|key| key.key().into()).collect(),
            environment,
            changes,
            inputs,
            base,
        }
    }

    /// The flags that stay, but that an application or browsers would no longer get. No state shows that.
    fn hidden_flags(&self) -> Vec<&str> {
        let views = [self.before, self.after];
        let keys = |kind| {
            self.before
                .objects(kind, None, None)
                .map(|(id, _)| id.key())
        };
        let tagged = Vec::from_iter(
            keys(Kind::Application).map(|key| views.map(|view| view.tagged_for(key))),
        );
        let is_hidden = |flag: &&str| {
            views.map(|view| view.is_server_only(flag)) == [false, true]
                || tagged.iter().any(|[had, has]| had(flag) && !has(flag))
        };
        let stays = |flag: &&str| self.after.object(&ObjectId::flag(*flag)).is_some();
        keys(Kind::Flag).filter(is_hidden).filter(stays).collect()
    }

    fn plan(&self, proposal: Proposal, hidden: &[&str]) -> LivePlan {
        let environment = &proposal.environment;
        let is_served = |flag: &&str| {
            self.before
                .object(&ObjectId::policy(environment.clone(), *flag))
                .is_some()
        };
        let hidden = Vec::from_iter(hidden.iter().copied().filter(is_served).map(String::from));
        let changed = || proposal.changes.iter().map(|change| change.key.clone());
        let without_disabled = |mut keys: Vec<StateKey>| {
            keys.retain(|key| !self.ends_off(environment, key));
            keys
        };
        let gated = reachable(without_disabled(changed().collect()), |key| {
            without_disabled(self.users(environment, key))
        });
        let gated = BTreeSet::from_iter(
            gated
                .iter()
                .filter_map(StateKey::as_flag)
                .map(|flag| flag.to_string())
                .chain(hidden.clone()),
        );
        let mut flags = proposal.flags.clone();
        flags.extend(
            hidden
                .iter()
                .filter(|flag| !proposal.flags.contains(flag))
                .cloned(),
        );
        let shares = self.general_shares(environment, &gated);
        let rank = |key: &String| {
            let share = shares.get(key).map(|share| (share.percent * 1e3) as u64);
            (!gated.contains(key), Reverse(share))
        };
        let unjudged = self.unjudged(&proposal, &hidden, rank);
        // If the list is cut, a gate must still see the largest move.
        flags.sort_by_key(|key| {
            (
                unjudged.contains_key(key),
                unjudged.contains_key(key).then(|| rank(key)),
            )
        });
        let more_flags = flags.len().saturating_sub(LISTED_MAX);
        flags.truncate(LISTED_MAX);
        flags.sort_by_key(|key| !gated.contains(key));
        let mut unavailable = self.check(&proposal).err();
        if flags.iter().all(|key| unjudged.contains_key(key)) {
            unavailable = unavailable.or(unjudged.values().next().copied());
        }
        let counted = self.without(&proposal, &unjudged);
        let attributes = std::cell::OnceCell::new();
        let flags = flags.into_iter().map(|key| FlagPlan {
            is_new: !is_served(&key.as_str()),
            is_retired: served_flag(self.after, environment, &key).is_none(),
            general: shares.get(&key).copied(),
            initial_variant: self.initial_variant(environment, &key),
            is_gated: gated.contains(&key),
            unjudged: unjudged.get(&key).copied(),
            starts_ms: None,
            labels: [self.before, self.after].map(|view| {
                let flag = stored::document(view, &ObjectId::flag(key.as_str()));
                ["on", "off"]
                    .map(|name| (name, words::label(flag.as_ref(), name)))
                    .into()
            }),
            needs: needs::added([self.before, self.after], environment, &key, &attributes),
            key,
        });
        let objects = counted
            .changes
            .iter()
            .filter(|_| unavailable.is_none())
            .flat_map(|change| objects_of(environment, &change.key));
        let diffs = objects.filter_map(|object| {
            let [old, new] =
                [self.before, self.after].map(|view| stored::served_value(view, &object));
            (old != new).then(|| {
                format!(
                    "{object}: {}",
                    diff::in_view(self.after, &object, &old, &new)
                        .lines
                        .join("; ")
                )
            })
        });
        LivePlan {
            flags: flags.collect(),
            description: Vec::from_iter(diffs).join(". "),
            unavailable,
            more_flags,
            change_id: proposal.id.clone(),
            proposal: counted,
        }
    }

    /// The flags for which no reads can be counted, each with the reason. Of too many, those with the highest rank go.
    fn unjudged<R: Ord>(
        &self,
        whole: &Proposal,
        hidden: &[String],
        rank: impl Fn(&String) -> (bool, R),
    ) -> BTreeMap<String, Unavailable> {
        let mut unjudged = BTreeMap::from_iter(
            hidden
                .iter()
                .map(|flag| (flag.clone(), Unavailable::HidesFlag)),
        );
        let size = |change: &CompiledChange| change.state.as_ref().map_or(0, |state| state.len());
        let too_large = Unavailable::TooLarge(whole.changes.iter().map(size).sum());
        // Edited flags come first, and then the smallest segments, so that one large segment costs only its users.
        let mut changes = Vec::from_iter(&whole.changes);
        changes.sort_by_key(|change| (change.key.kind() != StateKind::Flag, size(change)));
        let mut bytes = 0;
        let mut left_out = Vec::new();
        for change in changes {
            match bytes + size(change) {
                sum @ ..=BYTES_MAX => bytes = sum,
                _ => left_out.push(change.key.clone()),
            }
        }
        for flag in self.reached_flags(&whole.environment, left_out.into_iter()) {
            unjudged.entry(flag.key().into()).or_insert(too_large);
        }
        let edited = BTreeSet::from_iter(
            whole
                .changes
                .iter()
                .filter_map(|change| change.key.as_flag())
                .map(|key| key.to_string()),
        );
        let mut rest = Vec::from_iter(
            whole
                .flags
                .iter()
                .filter(|flag| !unjudged.contains_key(*flag)),
        );
        rest.sort_by_cached_key(|flag| {
            let (is_ungated, share) = rank(flag);
            (is_ungated, !edited.contains(*flag), share)
        });
        let too_many = Unavailable::TooManyFlags(whole.flags.len());
        unjudged.extend(
            rest.into_iter()
                .skip(FLAGS_MAX)
                .map(|flag| (flag.clone(), too_many)),
        );
        unjudged
    }

    /// The proposal for the other flags, with only the changes that they need.
    fn without(&self, whole: &Proposal, unjudged: &BTreeMap<String, Unavailable>) -> Proposal {
        if unjudged.is_empty() {
            return whole.clone();
        }
        let judged = whole
            .flags
            .iter()
            .filter(|flag| !unjudged.contains_key(*flag));
        let judged =
            BTreeSet::from_iter(judged.flat_map(|flag| StateKey::new(StateKind::Flag, flag)));
        let needed = reachable(judged.iter().cloned().collect(), |key| {
            uses(self.after, &whole.environment, key)
        });
        let changes = whole
            .changes
            .iter()
            .filter(|change| needed.contains(&change.key));
        self.proposal(
            whole.environment.clone(),
            changes.cloned().collect(),
            judged,
        )
    }

    fn general_shares(
        &self,
        environment: &EnvironmentKey,
        flags: &BTreeSet<String>,
    ) -> BTreeMap<String, GeneralShare> {
        let Self {
            caller,
            loaded,
            now_ms,
            ..
        } = self;
        let visible = flags
            .iter()
            .filter(|flag| caller.may_see(&ObjectId::policy(environment.clone(), flag.as_str()))); // I12
        let keys = Vec::from_iter(visible.flat_map(|flag| StateKey::new(StateKind::Flag, flag)));
        let versions = Versions::load(
            [self.before, self.after],
            environment,
            keys.clone(),
            loaded(environment),
            *now_ms,
        );
        let shares = keys.iter().filter_map(|key| {
            let share =
                movers::general_share(versions.as_ref()?, key, WORK_MAX / keys.len() as u64);
            Some((key.key().to_owned(), share))
        });
        shares.collect()
    }

    fn initial_variant(&self, environment: &EnvironmentKey, key: &str) -> Option<String> {
        let [None, Some(flag)] =
            [self.before, self.after].map(|view| served_flag(view, environment, key))
        else {
            return None;
        };
        let control = flag.control_variant();
        (flag.variants[control] != true).then(|| control.into())
    }

    /// Counts can answer a question about one subject, so asking needs the rights of serving the change, or the role
    /// that an admin has given for this. (I12)
    fn check(&self, proposal: &Proposal) -> Result<(), Unavailable> {
        let environment = proposal.environment.as_str();
        let is_gate = self
            .caller
            .token()
            .is_some_and(|token| token.is_gate(environment));
        if !is_gate && !self.has_role(proposal, TokenRole::Editor) {
            return Err(Unavailable::NoRole);
        }
        if is_turned_off(self.before, &proposal.environment) {
            return Err(Unavailable::TurnedOff);
        }
        if !is_gate
            && !self.is_stored
            && self.needs_approval(proposal)
            && !self.has_role(proposal, TokenRole::Approver)
        {
            return Err(Unavailable::NotRequested);
        }
        Ok(())
    }

    fn needs_approval(&self, proposal: &Proposal) -> bool {
        let environment = &proposal.environment;
        let keys = proposal.changes.iter().map(|change| &change.key);
        let objects = Vec::from_iter(keys.flat_map(|key| objects_of(environment, key)));
        let puts = objects
            .iter()
            .filter_map(|object| Some((object, &*self.after.object(object)?.value)));
        let gates = Gates::new(self.before, puts);
        objects.iter().any(|object| {
            let projects = gates.projects(environment.as_str(), object, None);
            !projects.is_empty()
        })
    }

    /// For the project that each changed object has, and for the one that it would have.
    fn has_role(&self, proposal: &Proposal, role: TokenRole) -> bool {
        let Some(token) = self.caller.token() else {
            return true;
        };
        let environment = &proposal.environment;
        let mut objects = proposal
            .changes
            .iter()
            .flat_map(|change| objects_of(environment, &change.key));
        objects.all(|object| {
            let mut views = [self.before, self.after]
                .into_iter()
                .filter(|view| view.object(&object).is_some());
            views.all(|view| {
                token.role_for(environment.as_str(), view.project_of(&object).as_deref())
                    >= Some(role)
            })
        })
    }

    fn users(&self, environment: &EnvironmentKey, key: &StateKey) -> Vec<StateKey> {
        self.after.users_of(environment, key).cloned().collect()
    }

    /// Whether a flag is off afterwards and keeps its off value, or is added as a feature that is off.
    fn ends_off(&self, environment: &EnvironmentKey, key: &StateKey) -> bool {
        let policy = ObjectId::policy(environment.clone(), key.key());
        let views = [self.before, self.after];
        let [old, new] = views.map(|view| {
            let flag = served_flag(view, environment, key.key())?;
            flag.variants.get(&flag.off_variant).cloned()
        });
        match views.map(|view| is_enabled(&view.object(&policy)?.value)) {
            _ if key.kind() != StateKind::Flag => false,
            [Some(_), Some(false)] => old == new,
            [None, Some(false)] => new == Some(false.into()),
            _ => false,
        }
    }
}

/// The definition of a flag as it applies in an environment, unless it is archived or has no policy there.
fn served_flag(view: &Machine, environment: &EnvironmentKey, key: &str) -> Option<Flag> {
    let policy = stored::served_policy(view, &ObjectId::policy(environment.clone(), key))?;
    let flag: Flag = stored::document(view, &ObjectId::flag(key))?;
    (!flag.archived).then(|| flag.under(Some(&policy)))
}

fn is_turned_off(view: &Machine, environment: &EnvironmentKey) -> bool {
    stored::value(view, &ObjectId::environment_object(environment.shared()))["live_review"] == false
}

fn objects_of(environment: &EnvironmentKey, key: &StateKey) -> Vec<ObjectId> {
    match key.kind() {
        StateKind::Flag => vec![
            ObjectId::flag(key.key()),
            ObjectId::policy(environment.clone(), key.key()),
        ],
        _ => vec![ObjectId::segment(environment.clone(), key.key())],
    }
}

fn hash_states(view: &Machine, environment: &EnvironmentKey, keys: &BTreeSet<StateKey>) -> u64 {
    let mut hash = Xxh3::new();
    for state in keys
        .iter()
        .filter_map(|key| view.compiled(environment)?.state(key))
    {
        hash.update(&state.encoded.hash().to_le_bytes());
    }
    hash.digest()
}

/// A view's state of a change, without its versions and rule ids, which decide no result.
fn meaning(view: &Machine, change: &CompiledChange) -> Value {
    let Some(state) = view
        .compiled(&change.environment)
        .and_then(|here| here.state(&change.key))
    else {
        return Value::Null;
    };
    let is_reviewable = state.encoded.bytes().len() <= BYTES_MAX;
    let Some(Ok(Value::Object(mut fields))) = is_reviewable.then(|| state.encoded.to_json()) else {
        return state.encoded.hash().to_string().into();
    };
    fields.retain(|name, _| {
        !["hash", "changed_at", "config_at", "policy_at"].contains(&name.as_str())
    });
    for rule in fields
        .get_mut("rules")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        rule["id"].take();
    }
    fields.into()
}
