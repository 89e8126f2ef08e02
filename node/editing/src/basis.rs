//! What a review has read, so that its confirmation writes nothing once that has changed.
//!
//! The review and the write each derive it from the same writes. Only a fingerprint travels between them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use pennon_evaluator::{EnvironmentKey, Patch, StateKey, StateKind};
use pennon_raft_store::command::{Expected, Kind, ObjectId};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::{PendingAction, PendingOp, PendingWrite};
use xxhash_rust::xxh3::xxh3_64;

use crate::caller::Caller;
use crate::stored::{self, reachable};

/// The objects that the review of some writes reads.
pub struct Basis<'a> {
    view: &'a Machine,
    /// What is written, now or by a pending change.
    writes: BTreeMap<ObjectId, PendingWrite>,
    /// Those objects, the flags that use them, and whatever any of these use.
    read: BTreeSet<ObjectId>,
}

impl<'a> Basis<'a> {
    /// `None` if the writes only disable, cancel, pause or revoke, because nothing may hold those up.
    pub fn of(view: &'a Machine, caller: &Caller, requested: &[RequestedWrite]) -> Option<Self> {
        let mut writes = BTreeMap::new();
        let mut read = BTreeSet::new();
        let mut only_stops = true;
        for write in requested {
            // The records of files join only the write, and not its review.
            if write.operation == Operation::Rely || write.object.kind() == Kind::AppliedFile {
                continue;
            }
            only_stops &= is_stop(view, write);
            let own = match &write.operation {
                Operation::Pending(action) => match &**action {
                    PendingAction::Create(change) => change.writes.clone(),
                    // A guard often writes the rollout that an undo cancels. Its step is read below.
                    PendingAction::Cancel => continue,
                    _ => {
                        read.insert(write.object.clone());
                        let change = view.pending(write.object.key());
                        change.map_or(Vec::new(), |change| change.writes.clone())
                    }
                },
                _ => vec![PendingWrite::deferred(write)],
            };
            writes.extend(own.into_iter().filter_map(|one| Some((one.object()?, one))));
        }
        if only_stops {
            return None;
        }
        read.extend(writes.keys().cloned());
        read.extend(inputs(view, &writes));
        read.retain(|object| object.kind().is_operational() || caller.may_see(object)); // I12
        Some(Self { view, writes, read })
    }

    /// The newest version that was read, and a hash of the writes and of what was read.
    pub fn fingerprint(&self) -> String {
        let found = self.read.iter().filter_map(|one| self.view.object(one));
        let newest = found.map(|found| found.version.get()).max();
        format!("{}-{}", newest.unwrap_or(0), self.hash())
    }

    /// Whether a review with this fingerprint has read the same.
    pub fn matches(&self, fingerprint: &str) -> bool {
        fingerprint
            .split_once('-')
            .is_some_and(|(_, hash)| hash == self.hash())
    }

    fn hash(&self) -> String {
        let mut text = String::new();
        for (object, write) in &self.writes {
            // The node completes other values anew for each request, such as the results of an experiment.
            if matches!(object.kind(), Kind::Flag | Kind::Policy | Kind::Segment) {
                _ = writeln!(text, "{object} {:?} {}", write.op, write.value);
            }
        }
        for object in &self.read {
            let found = self.view.object(object);
            if self.has_moving_members(object) {
                let rules = found.and_then(|found| stored::segment_rules(&found.value));
                _ = writeln!(text, "{object} {:?}", rules.unwrap_or_default().rules);
            } else {
                _ = writeln!(text, "{object} {:?}", found.map(|found| found.version));
            }
            let started = self.view.pending_on(object).filter(|(_, one)| one.step > 0);
            for (key, rollout) in started {
                _ = writeln!(text, "{key} {}", rollout.step);
            }
        }
        format!("{:016x}", xxh3_64(text.as_bytes()))
    }

    /// Whether only the rules of a segment count. Edits of members apply in any order, and a job may add to a long list so
    /// often that nobody could confirm in between.
    fn has_moving_members(&self, object: &ObjectId) -> bool {
        let written = self.writes.get(object);
        let found = self.view.object(object);
        match written.map(|write| write.op) {
            _ if object.kind() != Kind::Segment => false,
            Some(op) => op == PendingOp::Members,
            None => found.is_some_and(|found| found.value.len() >= Patch::VALUE_LEN_MIN),
        }
    }

    /// The written policies, and those of the written flags.
    fn policies(&self) -> impl Iterator<Item = &ObjectId> {
        self.read.iter().filter(|object| {
            object.kind() == Kind::Policy
                && (self.writes.contains_key(object)
                    || self.writes.contains_key(&object.sibling(Kind::Flag)))
        })
    }

    /// The version of the newest kill switch among the written flags.
    pub fn newest_kill_switch(&self) -> Option<u64> {
        let records = self
            .policies()
            .filter_map(|policy| self.view.object(&policy.sibling(Kind::KillSwitch)));
        records.map(|found| found.version.get()).max()
    }

    /// Keeps the written flags as they are until the leader has decided.
    ///
    /// Any other change in that moment has the same result as one that comes right after the write.
    pub fn preconditions(&self) -> Vec<RequestedWrite> {
        let mut kinds = vec![Kind::Policy, Kind::Flag, Kind::KillSwitch];
        // A leader of the previous release does not know these kinds.
        if self.view.level() >= FEATURE_LEVEL {
            kinds.extend([Kind::Overlay, Kind::PartialKillSwitch]);
        }
        let objects = self
            .policies()
            .flat_map(|policy| kinds.iter().map(|kind| policy.sibling(*kind)));
        let unchanged = |object: ObjectId| {
            let found = self.view.object(&object);
            let expected = found.map_or(Expected::Absent, |found| Expected::At(found.version));
            RequestedWrite::new(object, Operation::Rely, expected)
        };
        Vec::from_iter(BTreeSet::from_iter(objects).into_iter().map(unchanged))
    }

    /// The objects that have changed since the review with this fingerprint, from the newest, each with who changed it.
    /// A deleted object has left no name.
    pub fn changes_since(&self, fingerprint: &str) -> Vec<(ObjectId, String)> {
        let reviewed = fingerprint.split_once('-').map(|(version, _)| version);
        let Some(Ok(reviewed)) = reviewed.map(str::parse::<u64>) else {
            return Vec::new();
        };
        let mut changes = BTreeMap::new();
        for object in &self.read {
            let Some(found) = self.view.object(object) else {
                continue;
            };
            let version = found.version.get();
            if version <= reviewed {
                continue;
            }
            match (object.kind(), object.environment()) {
                // A disable writes the policy too, and its record says more.
                (Kind::KillSwitch, Some(environment))
                    if let policy = object.sibling(Kind::Policy)
                        && let Some(record) = self.view.lasting_kill_switch(&policy) =>
                {
                    let text = format!("{} in {environment} was {record}", object.key());
                    changes.insert((version, policy), text);
                }
                _ => {
                    let author = &found.updated_by;
                    let object = stored::shown_as(object);
                    let text = format!("{author} changed the {object} at version {version}");
                    changes.entry((version, object)).or_insert(text);
                }
            }
        }
        let newest_first = changes.into_iter().rev();
        Vec::from_iter(newest_first.map(|((_, object), text)| (object, text)))
    }
}

fn is_stop(view: &Machine, write: &RequestedWrite) -> bool {
    match &write.operation {
        Operation::Pending(action) => match &**action {
            PendingAction::Create(change) => change.only_disables(),
            other => matches!(other, PendingAction::Cancel | PendingAction::Pause),
        },
        Operation::Put(_) if write.object.kind() == Kind::Policy => {
            let mut put = PendingWrite::deferred(write);
            put.before = stored::value(view, &write.object);
            put.before["enabled"] == true && put.only_disables()
        }
        Operation::Delete => write.object.kind() == Kind::Token,
        other => other.is_stop(),
    }
}

/// The objects that decide what the written flags and their dependents serve, before or after.
fn inputs(view: &Machine, writes: &BTreeMap<ObjectId, PendingWrite>) -> BTreeSet<ObjectId> {
    let mut found = BTreeSet::new();
    for environment in view.environments() {
        let mut written = Vec::new();
        let mut named = Vec::new();
        for (object, write) in writes {
            let Some(key) = state_of(object, environment) else {
                continue;
            };
            written.push(key);
            if write.op == PendingOp::Put && object.kind().is_scoped() {
                let used = stored::used_by(object, &write.value.to_string());
                named.extend(used.iter().filter_map(|one| state_of(one, environment)));
            }
        }
        if written.is_empty() {
            continue;
        }
        found.insert(ObjectId::environment_object(environment.shared()));
        let users = |key: &StateKey| view.users_of(environment, key).cloned().collect();
        named.extend(reachable(written, users));
        for key in reachable(named, |key| stored::uses(view, environment, key)) {
            match key.kind() {
                StateKind::Flag => {
                    let policy = ObjectId::policy(environment.clone(), key.key());
                    let kinds = [
                        Kind::Policy,
                        Kind::Flag,
                        Kind::KillSwitch,
                        Kind::Overlay,
                        Kind::PartialKillSwitch,
                    ];
                    found.extend(kinds.map(|kind| policy.sibling(kind)));
                }
                StateKind::Segment => {
                    found.insert(ObjectId::segment(environment.clone(), key.key()));
                }
                _ => {}
            }
        }
    }
    found
}

/// The state that an object is compiled into in an environment, if any.
fn state_of(object: &ObjectId, environment: &EnvironmentKey) -> Option<StateKey> {
    let kind = match object.kind() {
        Kind::Flag => StateKind::Flag,
        _ if object.environment() != Some(environment) => return None,
        Kind::Policy => StateKind::Flag,
        Kind::Segment => StateKind::Segment,
        _ => return None,
    };
    StateKey::new(kind, object.key()).ok()
}
