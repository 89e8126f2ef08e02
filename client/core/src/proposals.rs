//! Counts what the proposals of live reviews would do to reads. The rules are in the section "Proposals" of `docs/internals/streams.md`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use pennon_evaluator::wire::ProposalMessage;
use pennon_evaluator::{DecodeError, ProposedSnapshots, Snapshot, Subject};
use serde::{Deserialize, Serialize};

use crate::platform::process::Process;

/// The most proposals of one environment at once.
pub const PROPOSALS_MAX: usize = 8;
const LEASE_MAX: Duration = Duration::from_secs(30);
/// Each doubling of the reads since the last report adds two to this power to the sample.
const SAMPLE_BITS: u32 = 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProposalResult {
    Same,
    Moved,
    MissingAttribute,
    WrongAttributeType,
}

/// What a read under a proposal is counted as. It has only names from the configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Observation {
    pub flag: String,
    pub bulk: bool,
    pub result: ProposalResult,
    pub before: Option<String>,
    pub after: Option<String>,
    pub attribute: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampledReads {
    /// The reads that were evaluated.
    pub reads: u64,
    /// The reads that they stand for.
    pub weight: u64,
}

impl SampledReads {
    pub fn add(&mut self, other: Self) {
        self.reads = self.reads.saturating_add(other.reads);
        self.weight = self.weight.saturating_add(other.weight);
    }
}

/// An entry of a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProposalCount {
    pub id: String,
    #[serde(flatten)]
    pub observation: Observation,
    #[serde(flatten)]
    pub count: SampledReads,
}

/// One read of one flag.
#[derive(Clone, Copy)]
pub struct FlagRead<'a> {
    pub flag: &'a str,
    pub is_bulk: bool,
    pub subject: &'a Subject,
    pub supplied: Option<&'a Subject>,
    pub clock: &'a dyn Fn() -> Option<u64>,
}

/// The counts of one proposal.
pub struct ProposalCounter {
    snapshots: ProposedSnapshots,
    /// By flag, its single and its bulk reads since the counts were taken.
    numbers: BTreeMap<String, [AtomicU64; 2]>,
    counts: Mutex<BTreeMap<Observation, SampledReads>>,
}

impl ProposalCounter {
    pub fn new(snapshots: ProposedSnapshots, flags: &[String]) -> Self {
        Self {
            snapshots,
            numbers: flags
                .iter()
                .map(|flag| (flag.clone(), Default::default()))
                .collect(),
            counts: Mutex::default(),
        }
    }

    pub fn observe(&self, read: FlagRead<'_>) {
        let Some(numbers) = self.numbers.get(read.flag) else {
            return;
        };
        let number = numbers[usize::from(read.is_bulk)].fetch_add(1, Relaxed);
        let Some(weight) = sample_weight(number) else {
            return;
        };
        let compared =
            self.snapshots
                .compare(read.flag, read.subject, read.supplied, (read.clock)());
        let observation = |result| Observation {
            flag: read.flag.into(),
            bulk: read.is_bulk,
            result,
            before: None,
            after: None,
            attribute: None,
        };
        let mut all = vec![Observation {
            before: compared.before.map(Into::into),
            after: compared.after.map(Into::into),
            ..observation(match compared.has_moved {
                true => ProposalResult::Moved,
                false => ProposalResult::Same,
            })
        }];
        all.extend(compared.faults.iter().map(|fault| Observation {
            attribute: Some(fault.name.into()),
            ..observation(match fault.is_missing {
                true => ProposalResult::MissingAttribute,
                false => ProposalResult::WrongAttributeType,
            })
        }));
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        for observation in all {
            counts
                .entry(observation)
                .or_default()
                .add(SampledReads { reads: 1, weight });
        }
    }

    /// Returns the counts since the last call, and starts a new sample.
    pub fn take(&self) -> BTreeMap<Observation, SampledReads> {
        for number in self.numbers.values().flatten() {
            number.store(0, Relaxed);
        }
        std::mem::take(&mut *self.counts.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// One read of each block stands for it, and the blocks grow. So the end of a burst counts as much as its start, and a
/// busy process more than an idle one. The place in the block varies, because subjects often come in a cycle.
fn sample_weight(number: u64) -> Option<u64> {
    let number = u32::try_from(number).ok()?;
    let shift = number.max(1).ilog2().saturating_sub(SAMPLE_BITS);
    let place = u64::from((number >> shift).wrapping_mul(0x9E37_79B1)) >> (u32::BITS - shift);
    let weight = 1 << shift;
    (u64::from(number) % weight == place).then_some(weight)
}

#[derive(Clone)]
struct LeasedProposal {
    id: String,
    until: Duration,
    /// After a fork, the counts are the parent's, and their lock may never be released.
    process: Process,
    counter: Arc<ProposalCounter>,
    /// The states that the counter still lacks. Until it has all, nothing is counted.
    unloaded: Vec<bytes::Bytes>,
}

/// The proposals of a client. Any thread observes, and only the client's own task changes them.
#[derive(Default)]
pub(crate) struct Proposals {
    are_active: AtomicBool,
    leased: ArcSwap<Vec<LeasedProposal>>,
}

impl Proposals {
    /// All that a read costs without a review.
    #[inline(always)]
    pub(crate) fn are_active(&self) -> bool {
        self.are_active.load(Relaxed)
    }

    /// Counts a read of one flag, or without one a read of all.
    pub(crate) fn observe(
        &self,
        flag: Option<&str>,
        subject: &Subject,
        supplied: Option<&Subject>,
        clock: &dyn Fn() -> Option<u64>,
    ) {
        let is_bulk = flag.is_none();
        for leased in self
            .leased
            .load()
            .iter()
            .filter(|one| one.unloaded.is_empty() && !one.process.has_forked())
        {
            let counter = &leased.counter;
            let observe = |flag| {
                counter.observe(FlagRead {
                    flag,
                    is_bulk,
                    subject,
                    supplied,
                    clock,
                })
            };
            match flag {
                Some(flag) => observe(flag),
                None => counter.numbers.keys().map(String::as_str).for_each(observe),
            }
        }
    }

    pub(crate) fn receive(
        &self,
        message: ProposalMessage,
        held: &Snapshot,
        now: Duration,
    ) -> Result<(), DecodeError> {
        let until = now + LEASE_MAX.min(Duration::from_millis(message.lease_ms));
        let mut all = self.unexpired(now);
        if let Some(known) = all.iter_mut().find(|one| one.id == message.id) {
            known.until = until;
        } else if !message.flags.is_empty() {
            let snapshots = ProposedSnapshots::new(held, &[], &message.removals)?;
            all.push(LeasedProposal {
                id: message.id,
                until,
                process: Process::default(),
                counter: ProposalCounter::new(snapshots, &message.flags).into(),
                unloaded: message.upserts,
            });
        }
        all.retain(|one| one.until > now);
        all.drain(..all.len().saturating_sub(PROPOSALS_MAX));
        self.replace(all);
        Ok(())
    }

    /// Loads one state, and returns whether there was any. Patterns take long to build, and a kill switch must not wait
    /// for those of a whole proposal. One that cannot be read is dropped.
    pub(crate) fn load_next(&self) -> Result<bool, DecodeError> {
        let Some(at) = self
            .leased
            .load()
            .iter()
            .position(|one| !one.unloaded.is_empty())
        else {
            return Ok(false);
        };
        let mut all = Vec::clone(&self.leased.load());
        let mut next = all.remove(at);
        let loaded = next
            .counter
            .snapshots
            .with(next.unloaded.swap_remove(0))
            .map(|snapshots| {
                let flags = Vec::from_iter(next.counter.numbers.keys().cloned());
                next.counter = ProposalCounter::new(snapshots, &flags).into();
                all.insert(at, next);
            });
        self.replace(all);
        loaded.map(|()| true)
    }

    pub(crate) fn expire(&self, now: Duration) {
        self.replace(self.unexpired(now));
    }

    /// The counts since the last call.
    pub(crate) fn take(&self) -> Vec<ProposalCount> {
        let mut counts = Vec::new();
        for LeasedProposal { id, counter, .. } in self.leased.load().iter() {
            let own = counter.take().into_iter();
            counts.extend(own.map(|(observation, count)| ProposalCount {
                id: id.clone(),
                observation,
                count,
            }));
        }
        counts
    }

    fn unexpired(&self, now: Duration) -> Vec<LeasedProposal> {
        let mut all = Vec::clone(&self.leased.load());
        all.retain(|one| one.until > now && !one.process.has_forked());
        all
    }

    fn replace(&self, all: Vec<LeasedProposal>) {
        self.are_active.store(!all.is_empty(), Relaxed);
        self.leased.store(all.into());
    }
}

#[cfg(test)]
mod tests;
