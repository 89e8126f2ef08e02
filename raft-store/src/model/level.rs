//! Feature levels: how nodes of two releases are one cluster while it is upgraded.
//!
//! A release knows everything up to its level. The cluster has a level of its own, replicated state
//! of the machine, which never falls and is raised by a committed [`Command::Raise`] once every
//! member, with a vote or without, runs a release that knows the new one.
//!
//! What must hold:
//! - What needs a higher level than the cluster's changes nothing, on any node: the leader refuses it
//!   before it is proposed, and `apply` refuses an entry with it as a release that cannot read it
//!   does. So no member is ever given an entry that it cannot read and another one can (I4, I11).
//! - A machine goes no further than its release knows: a node that finds the cluster at a higher level
//!   stops before it applies anything that needs it, and says what to do ([`TooOld`]).
//!
//! A state without a level is at the first one: data from before there were levels is as it was.
//!
//! | level | brings |
//! |---|---|
//! | 1 | all that the first release has: every kind of object, layers and experiments, states of format 1 |
//! | 2 | tokens, and change sets that depend on one |
//! | 3 | compiled rollouts end with their fallback variant, which the self-check of an older node would reject |
//! | 4 | metrics, experiment analysis, and an event store with outcomes and retention per environment |
//! | 5 | states of format 2, and the constructs that need it |
//! | 6 | autopilot; token names, expiry, applications and rate limits; patches in the log and the history |
//! | 7 | sign-ins and roles; approvals, pending changes and webhooks |
//! | 8 | several guards, a watched last step, continued splits; browser events apart; approvers in the history; event epochs; a time that can fall |
//! | 9 | units and attributes of exposures; derived metrics; CUPED; breakdowns and states of format 3; sums that become final later; a webhook's previous secret and token events; server-only flags; import records and the off variant of a policy |
//! | 10 | projects and limited roles; the owner, removal date and creation of a flag |
//! | 11 | tails of tagged fields on origins, events, side records and peer messages |
//! | 12 | kill switch records and holds; pending changes that bind what a policy uses, or advance a rollout; webhooks for Teams; evaluation counts and the roster of clients; canaries, value schemas and alert records; pauses of experiments, findings in sums, fixed-length tests, thresholds of metrics, and erasures; relays |
//! | 13 | the service of a token; clients that run on demand; live reviews; guards of a canary; moved schedules; restored kill switch records; the schemas of generators; planned tests |
//! | 14 | rollouts that grow in place, and take the buckets of another split; the values that stay of trimmed history; a canary in each service; watermarks; one exposure per subject |
//! | 15 | approvals that bind only an edit of targets; finished rollouts that keep their attribute; the records of applied files; preview environments; approvals that cover only some environments |
//!
//! [`Command::Raise`]: crate::command::Command::Raise

use pennon_evaluator::StateKind;

use crate::model::command::{CompiledChange, Item, Kind, ObjectKind, Verdict, Write};
use crate::model::compat::ChangeRequest;
use crate::model::request::{Operation, Request};

/// The level of a cluster that never raised it.
pub const FIRST_LEVEL: u32 = 1;

/// The level of this release: the highest that any of its features needs. Anything that an older
/// release cannot read needs a new level.
pub const FEATURE_LEVEL: u32 = {
    let (mut highest, mut row) = (KEPT_ATTRIBUTES, 0);
    while row < Kind::ALL.len() {
        if Kind::ALL[row].spec().level > highest {
            highest = Kind::ALL[row].spec().level;
        }
        row += 1;
    }
    highest
};

/// The level from which the cluster stores files as they were last applied.
#[doc(hidden)]
pub const APPLIED_FILES: u32 = 15;

/// The level from which an environment can have the setting `preview`.
pub(crate) const PREVIEWS: u32 = 15;

/// The level from which an approver needs the role only where approval is required. An older leader would void that approval.
pub(crate) const GATED_APPROVERS: u32 = 15;

/// The level from which a new rollout keeps its attribute at 100%. An older leader would expect one variant there.
pub(crate) const KEPT_ATTRIBUTES: u32 = 15;

/// The level from which a new rollout's rule keeps its name at 100%. An older leader would expect the rule's old name.
pub(crate) const NAMED_LAST_STEPS: u32 = 15;

/// The level from which the approval of a new edit of targets binds only that edit.
pub(crate) const TARGET_APPROVALS: u32 = 15;

/// The level from which a new rollout grows in place. An older leader would expect other steps, and let it lapse.
#[doc(hidden)]
pub const ROLLOUTS_IN_PLACE: u32 = 14;

/// The level from which trimming keeps the values that an undo and `apply` need.
#[doc(hidden)]
pub const SPARED_HISTORY: u32 = 14;

/// The level from which a canary records the services that it tests, and can take a host of each.
#[doc(hidden)]
pub const CANARY_COVERAGE: u32 = 14;

/// The level from which experiments wait for watermarks.
pub(crate) const WATERMARKS: u32 = 14;

/// The level from which an environment can have the setting `always_confirm`.
pub(crate) const ALWAYS_CONFIRM: u32 = 14;

/// The level from which an environment can keep one exposure per subject.
#[doc(hidden)]
pub const FIRST_EXPOSURES: u32 = 14;

/// The level from which the leader writes explicit fallbacks into rollouts.
pub(crate) const EXPLICIT_FALLBACKS: u32 = 3;

/// The level from which nodes store outcomes and keep each environment's events apart.
pub const EXPERIMENTS: u32 = 4;

/// The level from which policies may use the constructs of state format 2.
pub(crate) const STATE_FORMAT_2: u32 = 5;

/// The level that introduced autopilot.
pub(crate) const AUTOPILOT: u32 = 6;

/// The level from which tokens may have a name, an expiry time, an application and a rate limit.
pub(crate) const TOKEN_GUARDS: u32 = 6;

/// The level from which segment members can be edited, and the log and history hold patches of large values.
pub const LARGE_VALUES: u32 = 6;

/// The level from which there are sign-ins, roles, approvals, pending changes and webhooks.
pub const RELEASES: u32 = 7;

/// The level from which rollouts have several guards and their last step is watched, events record whether a browser sent
/// them, and the history records approvers.
pub const GUARDS: u32 = 8;

/// The level from which exposures carry their bucketing unit and attributes, metrics can be derived from events, and a
/// stopped experiment waits for its windows to close.
pub const ANALYSIS: u32 = 9;

/// The level from which a flag can be server-only. An older node would serve it to browsers.
pub const SERVER_ONLY: u32 = 9;

/// The level from which objects can have an import record, and a policy its own off variant.
pub const IMPORT_RECORDS: u32 = 9;

/// The level from which flags and segments have projects, tokens limited roles, and flags a lifecycle.
pub const PROJECTS: u32 = 10;

/// The level from which records and messages may have a [tail](crate::tail).
pub const TAILS: u32 = 11;

/// The level from which a disable leaves a record, and a pending enable binds what its policy uses.
pub const KILL_SWITCHES: u32 = 12;

/// The level from which a webhook can have the format of Microsoft Teams.
pub(crate) const TEAMS_WEBHOOKS: u32 = 12;

/// The level from which nodes keep evaluation counts and a roster of clients, and an environment can protect flags that are read.
pub const USAGE_COUNTS: u32 = 12;

/// The level from which a rollout can have a canary, a flag a schema, and alerts a record.
pub const CANARIES: u32 = 12;

/// The level from which experiments have pauses and further options, metrics a threshold, and subjects can be erased.
pub const PAUSES: u32 = 12;

/// The level from which there are relays and their tokens.
pub const RELAYS: u32 = 12;

/// Members send their receipt reports in pages of a bounded size.
pub const RECEIPT_PAGES: u32 = 12;

/// The level from which a token can name a service, and receipts leave out clients that run on demand.
#[doc(hidden)]
pub const SERVICES: u32 = 13;

/// The level from which guards judge a canary, and members know which processes read its flag.
#[doc(hidden)]
pub const CANARY_GUARDS: u32 = 13;

/// The level from which there are live reviews, and an environment can turn them off.
#[doc(hidden)]
pub const LIVE_REVIEWS: u32 = 13;

/// The level from which a pending change can be moved to another time.
#[doc(hidden)]
pub const MOVED_SCHEDULES: u32 = 13;

/// The level from which a change set can bring back a kill switch record.
#[doc(hidden)]
pub const RESTORED_KILL_SWITCHES: u32 = 13;

/// A predecessor lists the kill switches that its returning members report.
#[doc(hidden)]
pub const LOST_KILL_SWITCHES: u32 = 13;

/// The level from which a test can decide early or choose its end, and its sums are stored at that end.
#[doc(hidden)]
pub const PLANNED_TESTS: u32 = 13;
/// A relay reads patches of large states.
#[doc(hidden)]
pub const RELAY_PATCHES: u32 = 13;

/// The level from which a flag's schema can have the keywords and formats of generators. An older leader would refuse
/// every edit of such a flag.
pub(crate) const GENERATED_SCHEMAS: u32 = 13;

/// The level that introduced each part. Parts that are not listed have the first level.
const BROUGHT: &[(Part, u32)] = &{
    let mut parts = [(Part::State(2), STATE_FORMAT_2); ObjectKind::ALL.len() + 2];
    parts[ObjectKind::ALL.len()] = (Part::State(3), ANALYSIS);
    let mut row = 0;
    while row < ObjectKind::ALL.len() {
        let kind = ObjectKind::ALL[row];
        parts[row] = (Part::Object(kind), kind.stored().spec().level);
        row += 1;
    }
    parts
};

/// Something in an entry that an older release cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Objects of this kind.
    Object(ObjectKind),
    /// States that are named by states, of this kind.
    Name(StateKind),
    /// Compiled states of this format: what the evaluator learned.
    State(u8),
}

/// What a release knows. There is one, [`Features::THIS`]; tests of mixed clusters make others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Features {
    level: u32,
    brought: &'static [(Part, u32)],
    /// Whether it remembers requests, as every release does.
    remembers: bool,
    planted: Option<Planted>,
    /// The operator lets the cluster rise no further.
    level_max: u32,
}

/// A bug in pending changes that a debug build can be given, to show that the checker sees it (I13).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Planted {
    RepeatsSteps,
    SkipsApproval,
    IgnoresCancel,
    IgnoresKillSwitch,
    SuspendsDisables,
    IgnoresReview,
    ReopensWindows,
}

/// The cluster is at a level that this release does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster is at feature level {found}, but this release ({}) supports up to {known}: start \
     this node with the release that the other members run; nothing in its data directory was \
     changed",
    env!("CARGO_PKG_VERSION")
)]
pub struct TooOld {
    /// The level of the cluster.
    pub found: u32,
    /// The highest one that this release knows.
    pub known: u32,
}

impl Features {
    /// What this release knows.
    pub const THIS: Self = Self {
        level: FEATURE_LEVEL,
        brought: BROUGHT,
        remembers: true,
        planted: None,
        level_max: u32::MAX,
    };

    /// A release of another level, for tests: `brought` says which parts came with which level.
    /// It reads no part that is beyond its level, as a real one could not.
    ///
    /// ```
    /// use pennon_raft_store::command::ObjectKind;
    /// use pennon_raft_store::level::{Features, Part};
    /// const BROUGHT: &[(Part, u32)] = &[(Part::Object(ObjectKind::Application), 2)];
    /// let (older, newer) = (Features::simulated(1, BROUGHT), Features::simulated(2, BROUGHT));
    /// assert!(newer.check(2).is_ok());
    /// assert!(older.check(2).is_err_and(|why| why.to_string().contains("the other members run")));
    /// ```
    pub const fn simulated(level: u32, brought: &'static [(Part, u32)]) -> Self {
        Self {
            level,
            brought,
            remembers: true,
            planted: None,
            level_max: u32::MAX,
        }
    }

    /// The same without the request-id window, so that a retry has a second effect: for runs that
    /// show that their checkers see it (I9). There is none in a release build.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    #[must_use]
    pub const fn forgetful(self) -> Self {
        Self {
            remembers: false,
            ..self
        }
    }

    /// The same with a bug, in a debug build.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_planted(self, planted: Option<Planted>) -> Self {
        Self { planted, ..self }
    }

    /// The same for a node that holds its cluster at a level.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_level_max(self, level_max: u32) -> Self {
        Self { level_max, ..self }
    }

    /// The highest level that this node agrees to.
    #[doc(hidden)]
    pub fn allowed_level(self) -> u32 {
        self.level.min(self.level_max)
    }

    pub(crate) fn has(self, planted: Planted) -> bool {
        cfg!(debug_assertions) && self.planted == Some(planted)
    }

    /// Whether it has the request-id window.
    pub(crate) fn remembers(self) -> bool {
        !cfg!(debug_assertions) || self.remembers
    }

    /// The highest level that this release knows.
    pub fn level(&self) -> u32 {
        self.level
    }

    /// Checks that this release can be a member of a cluster at this level.
    ///
    /// # Errors
    /// It knows less.
    pub fn check(&self, found: u32) -> Result<(), TooOld> {
        let known = self.level;
        match found <= known {
            true => Ok(()),
            false => Err(TooOld { found, known }),
        }
    }

    /// The level that a change set needs, as far as that is seen before it is compiled.
    pub fn required_by(&self, request: &Request) -> u32 {
        let kinds = request
            .writes
            .iter()
            .map(|write| write.object.stored_kind());
        let kinds = kinds.chain(request.overrides_approval.then_some(Kind::Pending));
        let level = kinds.fold(FIRST_LEVEL, |level, kind| level.max(self.level_of(kind)));
        let mut operations = request.writes.iter().map(|write| &write.operation);
        match operations.any(|operation| matches!(operation, Operation::Members(_))) {
            true => level.max(LARGE_VALUES),
            false => level,
        }
    }

    /// [`Self::required_by`] for the released form.
    pub fn of_request(&self, request: &ChangeRequest) -> u32 {
        self.required_by(&request.into())
    }

    /// The level that objects of a kind need.
    pub fn level_of(&self, kind: Kind) -> u32 {
        // `Part` is released, and cannot name a later kind.
        ObjectKind::exactly(kind).map_or(kind.spec().level, |kind| self.of_kind(kind))
    }

    /// [`Self::level_of`] for a released kind.
    pub fn of_kind(&self, kind: ObjectKind) -> u32 {
        self.highest(std::iter::once(Part::Object(kind)))
    }

    /// The level that a decided change set needs.
    pub(crate) fn of_item(&self, item: &Item) -> u32 {
        match &item.verdict {
            Verdict::Commit {
                writes, compiled, ..
            } => self.of_writes(writes, compiled),
            Verdict::Refuse(_) => FIRST_LEVEL,
        }
    }

    /// The level that writes and what follows from them need.
    pub(crate) fn of_writes(&self, writes: &[Write], compiled: &[CompiledChange]) -> u32 {
        let objects = writes
            .iter()
            .map(|write| self.level_of(write.object.stored_kind()));
        let states = compiled.iter().flat_map(|change| {
            let names = std::iter::once(&change.key).chain(&change.uses);
            let format = change.state.as_ref().and_then(|bytes| bytes.first());
            names
                .map(|name| Part::Name(name.kind()))
                .chain(format.map(|format| Part::State(*format)))
        });
        objects.fold(self.highest(states), u32::max)
    }

    fn highest(&self, parts: impl Iterator<Item = Part>) -> u32 {
        if self.brought.is_empty() {
            return FIRST_LEVEL; // Nothing to look for in every entry.
        }
        let level = |part: Part| {
            let row = self.brought.iter().find(|(brought, _)| *brought == part);
            row.map_or(FIRST_LEVEL, |(_, level)| *level)
        };
        parts.map(level).max().unwrap_or(FIRST_LEVEL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pennon_evaluator::STATE_FORMAT;

    /// What the first level has. Never changes.
    const FIRST: &[Part] = &[
        Part::Object(ObjectKind::Environment),
        Part::Object(ObjectKind::Flag),
        Part::Object(ObjectKind::Segment),
        Part::Object(ObjectKind::Policy),
        Part::Object(ObjectKind::Setting),
        Part::Object(ObjectKind::Application),
        Part::Name(StateKind::Flag),
        Part::Name(StateKind::Segment),
        Part::Name(StateKind::Layer),
        Part::Name(StateKind::Experiment),
        Part::State(1),
    ];

    /// Fails to compile for a kind that is not among [`NAMES`].
    const fn listed(kind: StateKind) -> StateKind {
        match kind {
            StateKind::Flag | StateKind::Segment | StateKind::Layer | StateKind::Experiment => kind,
        }
    }

    const NAMES: [StateKind; 4] = [
        listed(StateKind::Flag),
        listed(StateKind::Segment),
        listed(StateKind::Layer),
        listed(StateKind::Experiment),
    ];

    /// Whoever adds a kind or a format and no row here would make releases that part ways.
    #[test]
    fn everything_that_an_entry_can_hold_has_a_level() {
        let kinds = ObjectKind::ALL.into_iter().map(Part::Object);
        let names = NAMES.into_iter().map(Part::Name);
        for part in kinds
            .chain(names)
            .chain((STATE_FORMAT..=pennon_evaluator::STATE_FORMAT_MAX).map(Part::State))
        {
            let brought = Features::THIS.highest([part].into_iter()) > FIRST_LEVEL;
            assert!(brought != FIRST.contains(&part), "{part:?} needs a level");
        }
        let levels = BROUGHT.iter().map(|(_, level)| *level);
        assert!(levels.max() <= Some(FEATURE_LEVEL));
        for kind in &Kind::ALL[ObjectKind::ALL.len()..] {
            assert!(Features::THIS.level_of(*kind) > PROJECTS, "{kind:?}");
        }
        // Levels up to 3 are released, so a new kind cannot join one of them.
        for kind in ObjectKind::ALL
            .into_iter()
            .filter(|kind| *kind > ObjectKind::Token)
        {
            assert!(
                Features::THIS.of_kind(kind) > 3,
                "{kind:?} needs a new level"
            );
        }
    }
}
