//! The live reviews that one node or relay takes part in. They exist only in memory, and end unless they are renewed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use pennon_client_core::proposals::{FlagRead, PROPOSALS_MAX, ProposalCount, ProposalCounter};
use pennon_cluster::clock::Clock;
use pennon_editing::live::{DURATION_MAX, Proposal};
use pennon_evaluator::{EnvironmentKey, ProposedSnapshots, Snapshot, Subject};
use pennon_raft_store::machine::Machine;
use tokio::sync::watch;

use crate::protocol::clients::ClientKey;
use crate::protocol::reviews::{
    ObservedReads, ReviewCounts, ReviewOffer, ReviewProgress, STREAMS_PER_SERVICE, ServiceCounts,
    rank,
};
use crate::usage::shortened;

pub const LEASE: Duration = Duration::from_secs(5);
/// For which a node evaluates a proposal itself.
const SERVICES_MAX: usize = 1_000;

pub struct Leases {
    clock: Arc<dyn Clock>,
    /// Spares streams and evaluations the lock while there is no review.
    are_active: AtomicBool,
    by_id: Mutex<BTreeMap<String, Arc<Lease>>>,
    /// Changes when a lease starts.
    pub started: watch::Sender<()>,
}

pub struct Lease {
    pub proposal: Arc<Proposal>,
    began: Duration,
    /// Loaded by the first evaluation that needs it.
    snapshots: OnceLock<Option<ProposedSnapshots>>,
    state: Mutex<LeaseState>,
}

#[derive(Default)]
struct LeaseState {
    until: Duration,
    cutoffs: BTreeMap<String, u64>,
    /// By service. Each stream that takes part holds a reference.
    seats: BTreeMap<String, Arc<()>>,
    /// By service, for the reads that this process evaluates.
    counters: BTreeMap<String, Arc<ProposalCounter>>,
    counts: ReviewCounts,
    callers: BTreeSet<String>,
}

/// Reads that a node or relay evaluates for a caller.
pub struct RemoteReads<'a> {
    pub view: &'a Machine,
    pub snapshot: &'a Snapshot,
    pub service: &'a str,
    /// It has the time already.
    pub subject: &'a Subject,
    pub is_bulk: bool,
    pub includes: &'a dyn Fn(&str) -> bool,
}

impl Leases {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            are_active: AtomicBool::new(false),
            by_id: Mutex::default(),
            started: watch::Sender::default(),
        }
    }

    fn unexpired(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Lease>>> {
        let now = self.clock.monotonic();
        let mut all = self.by_id.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, lease| lease.state().until > now);
        self.are_active.store(!all.is_empty(), Relaxed);
        all
    }

    pub fn all(&self) -> Vec<Arc<Lease>> {
        match self.are_active.load(Relaxed) {
            true => self.unexpired().values().cloned().collect(),
            false => Vec::new(),
        }
    }

    pub fn of(&self, environment: &EnvironmentKey) -> Vec<Arc<Lease>> {
        let mut all = self.all();
        all.retain(|lease| lease.proposal.environment == *environment);
        all
    }

    /// Starts or renews a lease. `None` if the environment has too many.
    pub fn accept(&self, offer: ReviewOffer) -> Option<Arc<Lease>> {
        let now = self.clock.monotonic();
        let mut all = self.unexpired();
        if !all.contains_key(&offer.id) {
            let proposal = offer.proposal?;
            let rivals = all
                .values()
                .filter(|lease| lease.proposal.environment == proposal.environment);
            if rivals.count() >= PROPOSALS_MAX {
                return None;
            }
            let lease = Lease {
                proposal,
                began: now,
                snapshots: OnceLock::new(),
                state: Mutex::default(),
            };
            all.insert(offer.id.clone(), lease.into());
            self.are_active.store(true, Relaxed);
            self.started.send_replace(());
        }
        let lease = all.get(&offer.id)?;
        let mut state = lease.state();
        // After its longest duration, it stays for one more lease, so that its viewers learn of the end.
        state.until =
            now.min(lease.began + DURATION_MAX) + LEASE.min(Duration::from_millis(offer.lease_ms));
        state.cutoffs = offer.cutoffs;
        Some(lease.clone())
    }

    pub fn progress(&self, lease: &Lease) -> ReviewProgress {
        ReviewProgress {
            age_ms: self
                .clock
                .monotonic()
                .saturating_sub(lease.began)
                .as_millis() as u64,
            counts: lease.collected().counts.0.clone().into_iter().collect(),
        }
    }

    /// Passes the leases of an environment on to a relay, which has those in `known`.
    pub fn offers(&self, environment: &EnvironmentKey, known: &[String]) -> Vec<ReviewOffer> {
        let offer = |lease: Arc<Lease>| {
            let state = lease.state();
            ReviewOffer {
                id: lease.proposal.id.clone(),
                lease_ms: state
                    .until
                    .saturating_sub(self.clock.monotonic())
                    .as_millis() as u64,
                cutoffs: state.cutoffs.clone(),
                proposal: Some(lease.proposal.clone())
                    .filter(|proposal| !known.contains(&proposal.id)),
            }
        };
        self.of(environment).into_iter().map(offer).collect()
    }

    /// Removes the counts, for a relay's report. By proposal.
    pub fn take_counts(&self) -> BTreeMap<String, ServiceCounts> {
        let all = self.all().into_iter().map(|lease| {
            let counts = std::mem::take(&mut lease.collected().counts.0);
            (lease.proposal.id.clone(), Vec::from_iter(counts))
        });
        all.collect()
    }

    /// Takes the report of a client. The counts of a review that has ended are of no use.
    pub fn note_report(
        &self,
        environment: &EnvironmentKey,
        service: &str,
        client: &ClientKey,
        counts: &[ProposalCount],
    ) {
        for lease in self.of(environment) {
            let processes = BTreeSet::from([rank(&lease.proposal.id, client)]);
            let own = counts
                .iter()
                .filter(|entry| entry.id == lease.proposal.id)
                .map(|entry| {
                    let reads = ObservedReads {
                        count: entry.count,
                        processes: processes.clone(),
                    };
                    ((service.to_owned(), entry.observation.clone()), reads)
                });
            lease.add(own.collect());
        }
    }

    /// Whether [`Self::observe`] may take long enough to hold up other requests.
    pub fn need_loading(&self, environment: &EnvironmentKey) -> bool {
        self.of(environment)
            .iter()
            .any(|lease| lease.snapshots.get().is_none())
    }

    pub fn observe(&self, reads: &RemoteReads<'_>) {
        for lease in self.of(reads.snapshot.environment()) {
            let Some(counter) = lease.counter(reads) else {
                continue;
            };
            for flag in lease
                .proposal
                .flags
                .iter()
                .filter(|flag| (reads.includes)(flag))
            {
                counter.observe(FlagRead {
                    flag,
                    is_bulk: reads.is_bulk,
                    subject: reads.subject,
                    supplied: None,
                    clock: &|| None,
                });
            }
        }
    }
}

impl Lease {
    fn state(&self) -> MutexGuard<'_, LeaseState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the caller is new to this review.
    pub(crate) fn note_caller(&self, caller: &str) -> bool {
        self.state().callers.insert(caller.into())
    }

    /// Lets a stream take part for as long as it keeps the result. The roster does not know every stream, so each node
    /// also has a limit of its own.
    pub(crate) fn admit(&self, service: &str, client: &ClientKey) -> Option<Arc<()>> {
        let mut state = self.state();
        if state
            .cutoffs
            .get(service)
            .is_some_and(|cutoff| rank(&self.proposal.id, client) > *cutoff)
        {
            return None;
        }
        let seat = state.seats.entry(service.into()).or_default();
        (Arc::strong_count(seat) <= STREAMS_PER_SERVICE).then(|| seat.clone())
    }

    /// Adds what a client or a relay has reported.
    pub fn add(&self, mut counts: ServiceCounts) {
        counts.retain(|((_, one), _)| self.proposal.flags.contains(&one.flag));
        for ((_, one), _) in &mut counts {
            for name in [&mut one.before, &mut one.after, &mut one.attribute] {
                *name = name.take().map(shortened);
            }
        }
        self.state().counts.add(counts);
    }

    /// The state, with the latest of this process's own counts.
    fn collected(&self) -> MutexGuard<'_, LeaseState> {
        let mut state = self.state();
        let LeaseState {
            counters, counts, ..
        } = &mut *state;
        for (service, counter) in counters {
            let own = counter.take().into_iter().map(|(observation, count)| {
                (
                    (service.clone(), observation),
                    ObservedReads {
                        count,
                        processes: BTreeSet::new(),
                    },
                )
            });
            counts.add(own.collect());
        }
        state
    }

    fn counter(&self, reads: &RemoteReads<'_>) -> Option<Arc<ProposalCounter>> {
        let fits =
            || reads.snapshot.version() == reads.view.version() && self.proposal.fits(reads.view);
        if self.snapshots.get().is_none() && !fits() {
            return None;
        }
        let snapshots = self.snapshots.get_or_init(|| {
            let message = self.proposal.message(reads.view, None);
            let loaded =
                ProposedSnapshots::new(reads.snapshot, &message.upserts, &message.removals);
            loaded
                .inspect_err(
                    |why| tracing::error!(%why, "cannot load the proposal of a live review"),
                )
                .ok()
        });
        let mut state = self.state();
        if !state.counters.contains_key(reads.service) && state.counters.len() < SERVICES_MAX {
            let counter = ProposalCounter::new(snapshots.clone()?, &self.proposal.flags);
            state.counters.insert(reads.service.into(), counter.into());
        }
        state.counters.get(reads.service).cloned()
    }
}
