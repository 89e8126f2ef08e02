//! Which hosts read the flags that have a rollout with a canary. Only in memory: reports fill it again within a minute.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use pennon_editing::stored::document;
use pennon_evaluator::EnvironmentKey;
use pennon_evaluator::document::Flag;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::PendingChange;

use crate::protocol::readers::{HostReads, ProcessReads, Reader};
use crate::usage_ledger::{ReadCount, ReadResult};

/// The hosts of one rollout that are kept, besides its canaries and the first of each service. The others wait for room.
const HOSTS_MAX: usize = 2_000;
const SERVICES_MAX: usize = 1_000;
/// When there is no room, a host that has not reported for so long is forgotten.
const SILENCE_MAX_MS: u64 = 5 * 60_000;

/// By the key of the rollout.
#[derive(Default)]
pub struct Hosts(Mutex<BTreeMap<String, BTreeMap<Reader, ProcessReads>>>);

impl Hosts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, BTreeMap<Reader, ProcessReads>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the counts of one report.
    pub fn note(
        &self,
        view: &Machine,
        environment: &EnvironmentKey,
        reader: &Reader,
        process: Option<u64>,
        counts: &[ReadCount<'_>],
        now_ms: u64,
    ) {
        let mut all = self.lock();
        all.retain(|key, _| view.pending(key).is_some());
        for (key, change) in view.unfinished() {
            let Some((times, count)) = reads_of(view, environment, change, counts, now_ms) else {
                continue;
            };
            let readers = all.entry(key.to_string()).or_default();
            if readers.contains_key(reader) || make_room(readers, change, reader, now_ms) {
                readers
                    .entry(reader.clone())
                    .or_default()
                    .merge(ProcessReads::new(times, count, process));
            }
        }
    }

    pub fn of(&self, rollout: &str) -> BTreeMap<Reader, ProcessReads> {
        self.lock().get(rollout).cloned().unwrap_or_default()
    }
}

/// What a report says about the flag of a change, if that is a rollout with a canary.
fn reads_of(
    view: &Machine,
    environment: &EnvironmentKey,
    change: &PendingChange,
    counts: &[ReadCount<'_>],
    now_ms: u64,
) -> Option<(HostReads, u64)> {
    let ramp = change
        .rollout
        .as_ref()
        .filter(|ramp| ramp.canary.is_some())?;
    let policy = change.objects().next()?;
    if policy.environment() != Some(environment) {
        return None;
    }
    let is_caller_default = |flag: &ObjectId| {
        document::<Flag>(view, flag).is_some_and(|flag| flag.is_caller_default(&ramp.variant))
    };
    let mut found = None;
    for (series, count) in counts.iter().filter(|(one, _)| one.flag == policy.key()) {
        let (reads, total): &mut (HostReads, u64) = found.get_or_insert_default();
        if !series.result.is_beside_read() {
            *total = total.saturating_add(*count);
        }
        reads.read_ms = now_ms;
        match series.result {
            ReadResult::Variant if series.name == ramp.variant => reads.served_ms = now_ms,
            ReadResult::Default if is_caller_default(&policy.sibling(Kind::Flag)) => {
                reads.served_ms = now_ms;
            }
            ReadResult::WrongType => reads.wrong_type_ms = now_ms,
            _ => {}
        }
    }
    found
}

fn make_room(
    readers: &mut BTreeMap<Reader, ProcessReads>,
    change: &PendingChange,
    new: &Reader,
    now_ms: u64,
) -> bool {
    if readers.len() >= HOSTS_MAX {
        readers.retain(|_, reads| reads.times.read_ms + SILENCE_MAX_MS > now_ms);
    }
    let is_canary = change
        .canary
        .as_ref()
        .is_some_and(|one| one.hosts.contains(&new.host));
    let is_first = || readers.keys().all(|known| known.service != new.service);
    readers.len() < HOSTS_MAX || is_canary || readers.len() < HOSTS_MAX + SERVICES_MAX && is_first()
}
