//! What evaluations read: a state and what is known about its age. Derived.
//!
//! What must hold: until when the state is fresh follows from the proof and the bound of the same
//! value, whichever of them changed last (I5).

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pennon_evaluator::wire::{HEADER_STATE_FORMAT, Visibility};
use pennon_evaluator::{
    AgeBound, EncodedState, FlagKey, Freshness, Reason, STATE_FORMAT_MAX, Snapshot, StateKey,
    Subject, judge,
};

use crate::platform::clock::Clock;
use crate::platform::process::Process;

/// An age of which nothing is known: longer than any bound.
const AGE_UNKNOWN: Duration = Duration::MAX;

/// Where a state was read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Source {
    /// A node.
    Node,
    /// The disk cache. It is STALE until a node confirms or replaces it.
    Cache,
    /// The bytes given to the builder. It is STALE until a node replaces it.
    Bootstrap,
    /// Code: a `TestClient`.
    Code,
}

/// A state that comes from somewhere else than a node.
#[derive(Clone, Debug)]
pub struct Restored {
    pub snapshot: Snapshot,
    /// None when that is not known.
    pub cluster_id: Option<Arc<str>>,
    pub bound: Duration,
    pub source: Source,
    /// For people: no clock of the wall decides anything here.
    pub written: Option<SystemTime>,
}

impl Restored {
    /// A warning if flags are missing because the snapshot was fetched for an older state format.
    pub fn warning(&self) -> Option<String> {
        let snapshot = &self.snapshot;
        let is_missing = |flag: &&FlagKey| {
            let state = snapshot.state(&StateKey::flag(flag));
            state.is_some_and(EncodedState::is_substitute) && {
                let found = snapshot.decide_with_clock(flag.as_str(), &Subject::new(""), &|| None);
                found.reason() == Reason::FlagNotFound
            }
        };
        let mut missing = snapshot.flags().filter(is_missing);
        let first = missing.next()?;
        Some(format!(
            "the initial snapshot lacks flags ({}, such as {first}), which return the caller's default until a node is \
             reached; fetch bootstrap data with the header `{HEADER_STATE_FORMAT}: {STATE_FORMAT_MAX}`",
            missing.count() + 1
        ))
    }
}

/// A state, where it comes from, and how old it can be.
#[derive(Clone, Debug)]
pub struct ClientSnapshot {
    pub snapshot: Snapshot,
    /// None when it is not known which cluster this is a state of.
    pub cluster_id: Option<Arc<str>>,
    pub source: Source,
    /// What browsers may see of exactly this snapshot; none unless its node has said so.
    pub(crate) visibility: Option<Arc<Visibility>>,
    /// The process that received the proof.
    process: Process,
    proof: AgeBound,
    is_confirmed: bool,
    /// The staleness bound of the environment.
    environment_bound: Duration,
    bound: Duration,
    /// The last instant at which the state is fresh; none when it never is.
    fresh_until: Option<Duration>,
}

impl ClientSnapshot {
    /// Holds what a node sent. `bound_max` is the caller's staleness bound, if there is one.
    pub fn new(
        snapshot: Snapshot,
        cluster_id: Arc<str>,
        proof: AgeBound,
        environment_bound: Duration,
        bound_max: Option<Duration>,
    ) -> ClientSnapshot {
        let mut held = ClientSnapshot {
            snapshot,
            cluster_id: Some(cluster_id),
            source: Source::Node,
            visibility: None,
            proof,
            is_confirmed: true,
            environment_bound,
            bound: environment_bound,
            fresh_until: None,
            process: Process::default(),
        };
        held.set_bound(environment_bound, bound_max);
        held
    }

    /// Holds what comes from elsewhere: of unknown age, never fresh.
    pub fn restored(restored: Restored, bound_max: Option<Duration>) -> ClientSnapshot {
        let mut held = ClientSnapshot {
            snapshot: restored.snapshot,
            cluster_id: restored.cluster_id,
            source: restored.source,
            proof: AgeBound::new(Duration::ZERO, Duration::ZERO, AGE_UNKNOWN), // I5
            is_confirmed: false,
            visibility: None,
            environment_bound: restored.bound,
            bound: restored.bound,
            fresh_until: None,
            process: Process::default(),
        };
        held.set_bound(restored.bound, bound_max);
        held
    }

    /// Whether `$host` applies to it, and did not to an earlier state from a cache.
    pub fn confirms(&self, earlier: &ClientSnapshot) -> bool {
        self.is_confirmed && !earlier.is_confirmed
    }

    /// Whether it is the same version with the same content.
    pub fn has_content_of(&self, other: &ClientSnapshot) -> bool {
        let (ours, theirs) = (&self.snapshot, &other.snapshot);
        ours.version() == theirs.version()
            && ours.digest() == theirs.digest()
            && self.cluster_id == other.cluster_id
    }

    /// The staleness bound of the environment.
    pub fn environment_bound(&self) -> Duration {
        self.environment_bound
    }

    /// How old the state can at most be; none when nothing is known about that.
    pub fn age_max(&self, now: Duration) -> Option<Duration> {
        Some(self.proof().age_max(now)).filter(|age| *age != AGE_UNKNOWN)
    }

    /// What is proved about the age of the state.
    pub fn proof(&self) -> AgeBound {
        match self.is_inherited() {
            true => AgeBound::new(Duration::ZERO, Duration::ZERO, AGE_UNKNOWN), // I5
            false => self.proof,
        }
    }

    /// Whether a node has sent or confirmed it.
    #[inline]
    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Whether a node proved this state fresh to the process that the caller was forked from.
    #[inline]
    pub fn is_inherited(&self) -> bool {
        self.process.has_forked() && self.source == Source::Node
    }

    /// The staleness bound: that of the environment, or the caller's if it is stricter.
    pub fn bound(&self) -> Duration {
        self.bound
    }

    pub fn set_proof(&mut self, proof: AgeBound) {
        self.proof = proof;
        self.is_confirmed = true;
        self.process = Process::default();
        self.fresh_until = proof.fresh_until(self.bound);
    }

    /// Sets the bound of the environment; the caller's counts if it is stricter.
    pub fn set_bound(&mut self, environment: Duration, bound_max: Option<Duration>) {
        self.environment_bound = environment;
        self.bound = bound_max.map_or(environment, |max| max.min(environment)); // I5
        self.fresh_until = self.proof.fresh_until(self.bound);
    }

    pub fn freshness(&self, now: Duration) -> (Duration, Freshness) {
        let age = self.proof().age_max(now);
        (age, judge(age, self.bound)) // I5
    }

    /// Judges the state now, and says by which instant: one that is certainly not too early. The
    /// precise clock is read only when the quick reading does not settle it.
    #[inline]
    pub fn judge_by(&self, clock: &dyn Clock) -> (Duration, Freshness) {
        let at_latest = clock.now_at_latest();
        if self.fresh_until.is_some_and(|until| at_latest <= until) && !self.is_inherited() {
            return (at_latest, Freshness::Fresh); // I5
        }
        self.judge_precisely(clock)
    }

    #[cold]
    #[inline(never)]
    fn judge_precisely(&self, clock: &dyn Clock) -> (Duration, Freshness) {
        let now = clock.now();
        (now, self.freshness(now).1)
    }
}

/// Says when to log that a client has turned stale or recovered. Starting from a cache is neither.
#[derive(Debug, Default)]
pub struct FreshnessLog {
    /// None until the client is first fresh.
    last: Option<Freshness>,
}

impl FreshnessLog {
    /// What the last call of [`FreshnessLog::warning`] found.
    pub fn last(&self) -> Freshness {
        self.last.unwrap_or(Freshness::Stale)
    }

    pub fn warning(&mut self, held: Option<&ClientSnapshot>, now: Duration) -> Option<String> {
        let held = held?;
        let freshness = held.freshness(now).1;
        if self.last() == freshness {
            return None;
        }
        self.last.replace(freshness)?;
        let version = held.snapshot.version();
        Some(match freshness {
            Freshness::Fresh => format!("flags are fresh again, at version {version}"),
            Freshness::Stale => format!(
                "flags are stale: no node has confirmed version {version} within the staleness bound of {:?}",
                held.bound
            ),
        })
    }
}
