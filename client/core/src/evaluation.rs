//! An evaluation with the age of what it rests on, and what becomes of it when that is stale.
//!
//! What must hold: the age is computed when the flag is decided, from the same state (I5); a stale
//! answer is either marked or replaced by the caller's default, never passed off as fresh.
//!
//! An [`Evaluation`] has the state that it was made on, kept alive or borrowed, and what was decided
//! by number; names and values are looked up in that state when they are asked for. Keeping it alive
//! writes to no memory that other threads write to (`arc-swap`'s guards).

mod browser;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::Guard;
use pennon_evaluator::{
    Decision, Detail, FirstFault, Freshness, OnStale, Snapshot, Subject, ValueRef, ValueType,
    Version,
};
use serde::de::DeserializeOwned;

use crate::exposures::Recorder;
use crate::pins::{self, CurrentSnapshot};
use crate::platform::clock::Clock;
use crate::snapshot::held::ClientSnapshot;
use crate::usage::ReadResult;

/// What to answer beyond the staleness bound. A flag that says `"on_stale": "default"` gives the
/// default under both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StalePolicy {
    /// The last good answer, marked STALE.
    #[default]
    ServeLastGood,
    /// The caller's default.
    ReturnDefault,
}

/// How an answer came about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The flag was decided.
    Decided(pennon_evaluator::Reason),
    /// No snapshot has arrived yet: the caller's default.
    NotReady,
    /// The state is beyond the staleness bound: the caller's default.
    Stale,
}

impl Reason {
    /// Returns the word shown: that of the decision, `NOT_READY` or `STALE`.
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::Decided(reason) => reason.as_str(),
            Reason::NotReady => "NOT_READY",
            Reason::Stale => "STALE",
        }
    }
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The getters of the Python and JavaScript clients, which pass them by number.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Getter {
    Any,
    /// Has the caller's default, unless that is unknown or no boolean.
    Boolean(Option<bool>),
    String,
    Integer,
    Number,
    Object,
}

impl Getter {
    #[inline]
    pub fn numbered(number: u32) -> Getter {
        match number {
            1 => Getter::Boolean(None),
            2 => Getter::String,
            3 => Getter::Integer,
            4 => Getter::Number,
            5 => Getter::Object,
            6 => Getter::Boolean(Some(false)),
            7 => Getter::Boolean(Some(true)),
            _ => Getter::Any,
        }
    }

    /// The argument of [`Page::with_default`].
    #[inline]
    pub fn boolean_default(self) -> Option<bool> {
        match self {
            Getter::Boolean(default) => default,
            _ => None,
        }
    }

    /// The value, if it has this getter's type.
    #[inline]
    pub fn accept(self, value: ValueRef<'_>) -> Option<ValueRef<'_>> {
        let fits = match self {
            Getter::Any => true,
            Getter::Boolean(_) => value.as_bool().is_some(),
            Getter::String => value.as_str().is_some(),
            Getter::Integer => value.as_i64().is_some() || value.as_u64().is_some(),
            Getter::Number => value.as_f64().is_some(),
            Getter::Object => value.value_type() == ValueType::Object,
        };
        fits.then_some(value)
    }
}

/// What a flag evaluates to for a subject, and what that rests on.
#[derive(Clone)]
pub struct Evaluation<'a> {
    held: HeldRef<'a>,
    outcome: Outcome,
}

impl serde::Serialize for Evaluation<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serde_json::json!({
            "value": self.value().map(|value| value.to_json()),
            "variant": self.variant(),
            "reason": self.reason().as_str(),
            "detail": self.detail().map(Detail::as_str),
            "rule_id": self.rule_id(),
            "experiment": self.experiment(),
            "bucket": self.bucket(),
            "config_version": self.config_version(),
            "snapshot_version": self.snapshot_version(),
            "age_ms": self.age().map(|age| age.as_millis() as u64),
            "freshness": self.freshness(),
        });
        if let Some(metadata) = self.metadata() {
            fields["metadata"] = metadata.clone().into();
        }
        fields.serialize(serializer)
    }
}

/// Shows the fields that are serialized.
impl<'a> std::fmt::Debug for Evaluation<'a> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Evaluation")
            .field("value", &self.value())
            .field("variant", &self.variant())
            .field("reason", &format_args!("{}", self.reason()))
            .field("detail", &self.detail().map(Detail::as_str))
            .field("rule_id", &self.rule_id())
            .field("experiment", &self.experiment())
            .field("bucket", &self.bucket())
            .field("config_version", &self.config_version().get())
            .field(
                "snapshot_version",
                &self.snapshot_version().map(Version::get),
            )
            .field("age", &self.age())
            .field("freshness", &self.freshness())
            .finish()
    }
}

/// The part of an [`Evaluation`] without a destructor, which the compiler removes from a getter that ignores it.
#[derive(Clone, Copy)]
struct Outcome {
    decision: Decision,
    /// When it was decided, at the latest.
    at: Duration,
    freshness: Freshness,
    reason: Reason,
    /// Whether the value did not fit the getter, so that the subject never saw it.
    is_wrong_type: bool,
}

/// How the state of an evaluation is kept.
enum HeldRef<'a> {
    Borrowed(Option<&'a ClientSnapshot>),
    Guarded(Guard<Option<Arc<ClientSnapshot>>>),
}

impl Clone for HeldRef<'_> {
    fn clone(&self) -> Self {
        match self {
            HeldRef::Borrowed(held) => HeldRef::Borrowed(*held),
            HeldRef::Guarded(held) => HeldRef::Guarded(Guard::from_inner(Option::clone(held))),
        }
    }
}

impl HeldRef<'_> {
    fn owned(held: Arc<ClientSnapshot>) -> Self {
        HeldRef::Guarded(Guard::from_inner(Some(held)))
    }

    #[inline]
    fn get(&self) -> Option<&ClientSnapshot> {
        match self {
            HeldRef::Borrowed(held) => *held,
            HeldRef::Guarded(held) => held.as_deref(),
        }
    }
}

impl Evaluation<'static> {
    #[doc(hidden)]
    pub fn guarded(
        held: Guard<Option<Arc<ClientSnapshot>>>,
        terms: Terms<'_>,
        flag: &str,
        subject: &Subject,
    ) -> Evaluation<'static> {
        let page = Page::new(held.as_deref(), terms);
        let (outcome, _) = page.read(page.judge(), flag, subject, None, |_| Some(()));
        Evaluation {
            held: HeldRef::Guarded(held),
            outcome,
        }
    }

    /// As [`Page::all_flags`], keeping the state alive.
    #[doc(hidden)]
    pub fn all_guarded(
        held: Option<Arc<ClientSnapshot>>,
        terms: Terms<'_>,
        subject: &Subject,
    ) -> BTreeMap<String, Evaluation<'static>> {
        let all = Page::new(held.as_deref(), terms).all_flags(subject);
        all.map(|(flag, made)| {
            (
                flag.to_owned(),
                made.keeping(Guard::from_inner(held.clone())),
            )
        })
        .collect()
    }
}

impl Evaluation<'_> {
    fn keeping(self, held: Guard<Option<Arc<ClientSnapshot>>>) -> Evaluation<'static> {
        Evaluation {
            held: HeldRef::Guarded(held),
            outcome: self.outcome,
        }
    }

    /// The answer of the flag, even if the caller's default is served.
    fn answer(&self) -> Option<pennon_evaluator::Evaluation<'_>> {
        let held = self.held.get()?;
        Some(held.snapshot.answer(self.outcome.decision)) // I7
    }

    /// The state, if what was decided on it is what is served.
    #[inline]
    fn served_by(&self) -> Option<&Snapshot> {
        match self.outcome.reason {
            Reason::Decided(_) => self.held.get().map(|held| &held.snapshot),
            Reason::NotReady | Reason::Stale => None,
        }
    }

    /// The answer of the flag, if that is what is served.
    fn served(&self) -> Option<pennon_evaluator::Evaluation<'_>> {
        Some(self.served_by()?.answer(self.outcome.decision)) // I7
    }

    /// Returns the name of the variant served; none when the caller's default holds.
    #[inline]
    pub fn variant(&self) -> Option<&str> {
        self.served_by()?.variant_of(self.outcome.decision)
    }

    /// Returns the value served; none when the caller's default holds.
    #[inline(always)]
    pub fn value(&self) -> Option<ValueRef<'_>> {
        self.served_by()?.value_of(self.outcome.decision)
    }

    /// Returns the id of the rule that decided, if one did.
    pub fn rule_id(&self) -> Option<&str> {
        self.served()?.rule_id
    }

    /// Returns the key of the experiment whose split decided, if one did.
    pub fn experiment(&self) -> Option<&str> {
        self.served()?.experiment
    }

    /// Says whether this evaluation asks for an ExposureEvent: an experiment decided, or the flag
    /// says `track`, and what was decided is served. Unless told otherwise, the client has recorded it.
    /// It says nothing of the experiments of prerequisites, which are recorded too.
    pub fn exposure_due(&self) -> bool {
        !self.outcome.is_wrong_type && self.served().is_some_and(|answer| answer.exposure_due)
    }

    /// The state and what was decided on it, unless staleness or an error gave the caller's default.
    #[doc(hidden)]
    pub fn seen(&self) -> Option<(&Snapshot, Decision)> {
        if self.outcome.is_wrong_type
            || self.outcome.decision.reason() == pennon_evaluator::Reason::FlagNotFound
        {
            return None;
        }
        Some((self.served_by()?, self.outcome.decision))
    }

    /// Says whether the flag is known and its policy enabled. It says nothing of the value.
    pub fn enabled(&self) -> bool {
        self.answer().is_some_and(|answer| answer.enabled)
    }

    /// Returns how the answer came about.
    #[inline]
    pub fn reason(&self) -> Reason {
        self.outcome.reason
    }

    /// Returns what else there is to say.
    pub fn detail(&self) -> Option<Detail> {
        self.served()?.detail
    }

    /// Returns the bucket of the subject, when a rollout decided.
    pub fn bucket(&self) -> Option<u32> {
        self.served()?.bucket
    }

    /// Returns the version at which the flag, or anything it uses, last changed.
    pub fn config_version(&self) -> Version {
        self.answer()
            .map_or(Version::ZERO, |answer| answer.config_version)
    }

    /// Returns the flag's metadata, if it has any. A cache does not hold it, so it comes with the first connection.
    pub fn metadata(&self) -> Option<&pennon_evaluator::Metadata> {
        let all = &self.held.get()?.visibility.as_ref()?.metadata;
        all.get(self.answer()?.flag?)
    }

    /// Returns the version of the state it was decided on; none before the first snapshot.
    #[inline]
    pub fn snapshot_version(&self) -> Option<Version> {
        Some(self.held.get()?.snapshot.version())
    }

    /// Returns how old that state could at most be when it was decided; none before the first
    /// snapshot, and when nothing is known about its age (from a cache). Up to
    /// [`CLOCK_ERROR_MAX`](crate::platform::clock::CLOCK_ERROR_MAX) of it is for the clock.
    pub fn age(&self) -> Option<Duration> {
        self.held.get()?.age_max(self.outcome.at)
    }

    /// Says whether that is within the staleness bound.
    #[inline]
    pub fn freshness(&self) -> Freshness {
        self.outcome.freshness
    }
}

/// What evaluations go by, whatever the state is.
#[derive(Clone, Copy)]
pub struct Terms<'a> {
    pub clock: &'a dyn Clock,
    pub policy: StalePolicy,
    pub exposures: &'a Recorder,
}

/// A look at one state: all flags at one version. See `Client::read`.
#[derive(Clone, Copy)]
pub struct Page<'a> {
    held: Option<&'a ClientSnapshot>,
    terms: Terms<'a>,
    /// Only the page of a pin has this.
    current: Option<&'a dyn CurrentSnapshot>,
    /// The caller's default, during a boolean read.
    default: Option<bool>,
}

/// The freshness of a page, and the instant at which it was judged.
#[derive(Clone, Copy)]
struct Judgement {
    at: Duration,
    freshness: Freshness,
}

impl<'a> Page<'a> {
    #[doc(hidden)]
    pub fn new(held: Option<&'a ClientSnapshot>, terms: Terms<'a>) -> Page<'a> {
        Page {
            held,
            terms,
            current: None,
            default: None,
        }
    }

    /// Makes it the page of a pin, which follows the kill switches of `current` once it is stale.
    #[doc(hidden)]
    pub fn pinned(self, current: &'a dyn CurrentSnapshot) -> Page<'a> {
        Page {
            current: Some(current),
            ..self
        }
    }

    /// Makes the page for one boolean read, whose count has the caller's default.
    #[doc(hidden)]
    #[inline(always)]
    pub fn with_default(self, default: Option<bool>) -> Page<'a> {
        Page { default, ..self }
    }

    /// As `Client::evaluate`, borrowing the state.
    #[inline(always)]
    pub fn evaluate(&self, flag: &str, subject: &Subject) -> Evaluation<'a> {
        self.evaluate_as(flag, subject, |_| Some(())).0
    }

    /// As [`Page::evaluate`], for a getter. `convert` gives `None` for a value of the wrong type.
    #[doc(hidden)]
    #[inline(always)]
    pub fn evaluate_as<T>(
        &self,
        flag: &str,
        subject: &Subject,
        convert: impl FnOnce(ValueRef<'_>) -> Option<T>,
    ) -> (Evaluation<'a>, Option<T>) {
        let judgement = self.judge();
        if let Some(current) = self.replacement(judgement, flag) {
            return self.read_replacement(current, flag, subject, convert);
        }
        let (outcome, value) = self.read(judgement, flag, subject, self.default, convert);
        let held = HeldRef::Borrowed(self.held);
        (Evaluation { held, outcome }, value)
    }

    /// Only the value of [`Page::evaluate_as`], which is faster.
    #[doc(hidden)]
    #[inline(always)]
    pub fn value_as<T>(
        &self,
        flag: &str,
        subject: &Subject,
        convert: impl FnOnce(ValueRef<'_>) -> Option<T>,
    ) -> Option<T> {
        self.read_value(flag, subject, self.default, convert)
    }

    /// As [`Page::value_as`], with the caller's default of a boolean read. The copy that [`Page::with_default`] makes
    /// would cost a tenth of the read.
    #[doc(hidden)]
    #[inline(always)]
    pub fn read_value<T>(
        &self,
        flag: &str,
        subject: &Subject,
        default: Option<bool>,
        convert: impl FnOnce(ValueRef<'_>) -> Option<T>,
    ) -> Option<T> {
        let judgement = self.judge();
        if let Some(current) = self.replacement(judgement, flag) {
            let page = self.with_default(default);
            return page.read_replacement(current, flag, subject, convert).1;
        }
        self.read(judgement, flag, subject, default, convert).1
    }

    /// Every read begins here, so that a stale one can warn. A page without a snapshot is stale.
    #[inline(always)]
    fn judge(self) -> Judgement {
        let (at, freshness) = match self.held {
            Some(held) => held.judge_by(self.terms.clock), // I5
            None => (Duration::ZERO, Freshness::Stale),
        };
        if freshness == Freshness::Stale {
            self.warn_of_stale_read();
        }
        Judgement { at, freshness }
    }

    #[cold]
    #[inline(never)]
    fn warn_of_stale_read(self) {
        let counts = self.terms.exposures.counts();
        let clock = self.terms.clock;
        match self.current.and_then(CurrentSnapshot::get) {
            Some(current) if current.judge_by(clock).1 == Freshness::Fresh => {
                counts.warn_of_stale_pin();
            }
            Some(current) => counts.warn_if_unreported(Some(&current), clock),
            None => counts.warn_if_unreported(self.held, clock),
        }
    }

    /// The client's current snapshot, if this is a stale pin and a kill switch affects the flag.
    #[inline(always)]
    fn replacement(self, judgement: Judgement, flag: &str) -> Option<Arc<ClientSnapshot>> {
        if judgement.freshness == Freshness::Fresh {
            return None;
        }
        let current = self.current?.get()?;
        let pinned = self.held.map(|held| &held.snapshot);
        pins::is_disabled_since(pinned, &current.snapshot, flag).then_some(current)
    }

    /// Reads a flag as the client would.
    #[cold]
    #[inline(never)]
    fn read_replacement<T>(
        self,
        current: Arc<ClientSnapshot>,
        flag: &str,
        subject: &Subject,
        convert: impl FnOnce(ValueRef<'_>) -> Option<T>,
    ) -> (Evaluation<'a>, Option<T>) {
        let page = Page::new(Some(&current), self.terms);
        let (outcome, value) = page.read(page.judge(), flag, subject, self.default, convert);
        let held = HeldRef::owned(current);
        (Evaluation { held, outcome }, value)
    }

    /// Every read of one flag comes here. `convert` runs first, because a value that the caller does not get is no exposure.
    #[inline(always)]
    fn read<T>(
        &self,
        judgement: Judgement,
        flag: &str,
        subject: &Subject,
        default: Option<bool>,
        convert: impl FnOnce(ValueRef<'a>) -> Option<T>,
    ) -> (Outcome, Option<T>) {
        let counts = self.terms.exposures.counts();
        let mut outcome = Outcome {
            decision: Decision::NOT_FOUND,
            at: judgement.at,
            freshness: judgement.freshness,
            reason: Reason::NotReady,
            is_wrong_type: false,
        };
        let Some(held) = self.held else {
            counts.read_without_snapshot(flag, default);
            return (outcome, None);
        };
        if let Some(log) = self.terms.exposures.read_log() {
            log.add(flag, subject);
        }
        if counts.proposals.are_active() {
            observe(
                held,
                self.terms.clock,
                self.terms.exposures,
                Some(flag),
                subject,
            );
        }
        let snapshot = &held.snapshot;
        let mut fault = FirstFault::default();
        let clock = || self.terms.clock.unix_ms();
        let supplied = self.supplied(held);
        let (decision, hash) =
            snapshot.decide_for_counting(flag, subject, supplied, &clock, &mut fault);
        outcome.decision = decision;
        if self.gives_default(held, decision, outcome.freshness) {
            outcome.reason = Reason::Stale;
            counts.read(snapshot, flag, hash, decision, ReadResult::Default, default);
            return (outcome, None);
        }
        outcome.reason = Reason::Decided(decision.reason());

        let (result, value) = match snapshot.value_of(decision).map(convert) {
            Some(Some(value)) => (ReadResult::Variant, Some(value)),
            Some(None) => (ReadResult::WrongType, None),
            None if decision.reason() == pennon_evaluator::Reason::FlagNotFound => {
                (ReadResult::NotFound, None)
            }
            None => (ReadResult::Default, None),
        };
        outcome.is_wrong_type = result == ReadResult::WrongType;
        if decision.any_exposure_due() && !outcome.is_wrong_type {
            self.terms
                .exposures
                .due(snapshot, decision, subject, outcome.at);
        }
        counts.read(snapshot, flag, hash, decision, result, default);
        counts.attribute(snapshot, hash, decision, &fault);
        (outcome, value)
    }

    /// As `Client::all_flags`, in the order of the keys and borrowing the state.
    pub fn all_flags<'s>(
        &self,
        subject: &'s Subject,
    ) -> impl Iterator<Item = (&'a str, Evaluation<'a>)> + use<'a, 's> {
        let counts = self.terms.exposures.counts();
        counts.bulk_read();
        if let Some(held) = self.held.filter(|_| counts.proposals.are_active()) {
            observe(held, self.terms.clock, self.terms.exposures, None, subject);
        }
        self.decide_all(self.judge(), subject, self.terms.exposures.supplied())
    }

    /// Decides every flag of the page that is not archived, and records nothing.
    fn decide_all<'s>(
        &self,
        judgement: Judgement,
        subject: &'s Subject,
        supplied: Option<&'a Subject>,
    ) -> impl Iterator<Item = (&'a str, Evaluation<'a>)> + use<'a, 's> {
        let page = *self;
        let flags = self.held.into_iter().flat_map(move |held| {
            // All flags of a snapshot share one reading of each clock.
            let unix_ms = page.terms.clock.unix_ms();
            held.snapshot.flags().map(move |flag| {
                let flag = flag.as_str();
                let decide = |held: &ClientSnapshot, judgement: Judgement| {
                    let (decision, _) = held.snapshot.decide_for_counting(
                        flag,
                        subject,
                        supplied.filter(|_| held.is_confirmed()),
                        &|| unix_ms,
                        &mut FirstFault::default(),
                    );
                    page.outcome_of(held, decision, judgement)
                };
                let evaluation = match page.replacement(judgement, flag) {
                    None => Evaluation {
                        outcome: decide(held, judgement),
                        held: HeldRef::Borrowed(Some(held)),
                    },
                    Some(current) => Evaluation {
                        outcome: decide(&current, Page::new(Some(&current), page.terms).judge()),
                        held: HeldRef::owned(current),
                    },
                };
                (flag, evaluation)
            })
        });
        // Of the flags in a snapshot, only archived ones are not found.
        flags.filter(|(_, found)| {
            found.outcome.decision.reason() != pennon_evaluator::Reason::FlagNotFound
        })
    }

    fn outcome_of(
        &self,
        held: &ClientSnapshot,
        decision: Decision,
        judgement: Judgement,
    ) -> Outcome {
        let reason = match self.gives_default(held, decision, judgement.freshness) {
            true => Reason::Stale,
            false => Reason::Decided(decision.reason()),
        };
        Outcome {
            decision,
            at: judgement.at,
            freshness: judgement.freshness,
            reason,
            is_wrong_type: false,
        }
    }

    /// As `Client::is_enabled`.
    #[inline]
    pub fn is_enabled(&self, flag: &str, subject: &Subject) -> bool {
        self.bool(flag, subject, false)
    }

    /// As `Client::bool`.
    #[inline]
    pub fn bool(&self, flag: &str, subject: &Subject, default: bool) -> bool {
        let convert = |value: ValueRef<'_>| value.as_bool();
        let value = self.read_value(flag, subject, Some(default), convert);
        value.unwrap_or(default)
    }

    /// As `Client::number`.
    pub fn number(&self, flag: &str, subject: &Subject, default: f64) -> f64 {
        let value = self.value_as(flag, subject, |value| value.as_f64());
        value.unwrap_or(default)
    }

    /// As `Client::integer`.
    pub fn integer(&self, flag: &str, subject: &Subject, default: i64) -> i64 {
        let value = self.value_as(flag, subject, |value| value.as_i64());
        value.unwrap_or(default)
    }

    /// Returns the value of a string flag, or the default when there is none. Allocates nothing,
    /// unlike `Client::string`.
    pub fn str(&self, flag: &str, subject: &Subject, default: &'a str) -> &'a str {
        let judgement = self.judge();
        if let Some(current) = self.replacement(judgement, flag) {
            let stale_pins = &self.terms.exposures.counts().stale_pins;
            let keep = |value: ValueRef<'_>| Some(stale_pins.keep(value.as_str()?));
            let (_, value) = self.read_replacement(current, flag, subject, keep);
            return value.unwrap_or(default);
        }
        let (_, value) = self.read(judgement, flag, subject, None, ValueRef::as_str);
        value.unwrap_or(default)
    }

    /// As `Client::string`.
    #[doc(hidden)]
    pub fn string(&self, flag: &str, subject: &Subject, default: &str) -> String {
        let value = self.value_as(flag, subject, |value| value.as_str().map(str::to_owned));
        value.unwrap_or_else(|| default.to_owned())
    }

    /// As `Client::value`.
    pub fn value<T: DeserializeOwned>(&self, flag: &str, subject: &Subject, default: T) -> T {
        let parse = |value: ValueRef<'_>| {
            let warn = |why: &serde_json::Error| {
                self.terms.exposures.counts().warn_once(flag, || {
                    let name = std::any::type_name::<T>();
                    format!(
                        "flag {flag:?} has a value of another type than {name} ({why}), \
                    so the caller's default applies"
                    )
                })
            };
            serde_json::from_str(value.as_json()).inspect_err(warn).ok()
        };
        self.value_as(flag, subject, parse).unwrap_or(default)
    }

    /// Returns the version; none before the first snapshot.
    pub fn version(&self) -> Option<Version> {
        self.held.map(|held| held.snapshot.version())
    }

    /// A cached snapshot gets no `$host`: its canary rule may be what crashed the previous process.
    #[inline]
    fn supplied(&self, held: &ClientSnapshot) -> Option<&'a Subject> {
        let supplied = self.terms.exposures.supplied();
        supplied.filter(|_| held.is_confirmed())
    }

    #[inline]
    fn gives_default(
        &self,
        held: &ClientSnapshot,
        decision: Decision,
        freshness: Freshness,
    ) -> bool {
        if freshness == Freshness::Fresh {
            return false;
        }
        let on_stale = held.snapshot.answer(decision).on_stale;
        self.terms.policy == StalePolicy::ReturnDefault || on_stale == OnStale::Default // I5
    }
}

/// Counts a read of one flag, or of all, for the live reviews.
#[cold]
#[inline(never)]
fn observe(
    held: &ClientSnapshot,
    clock: &dyn Clock,
    recorder: &Recorder,
    flag: Option<&str>,
    subject: &Subject,
) {
    let supplied = recorder.supplied().filter(|_| held.is_confirmed());
    recorder
        .counts()
        .proposals
        .observe(flag, subject, supplied, &|| clock.unix_ms());
}

impl std::fmt::Debug for Page<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Page")
            .field("version", &self.version())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use pennon_evaluator::{AgeBound, ConfigSnapshot, HOST};

    use super::*;
    use crate::exposures::Exposures;
    use crate::snapshot::held::{Restored, Source};
    use crate::states::{environment, state, version};

    #[derive(Debug)]
    struct Stopped;

    impl Clock for Stopped {
        fn now(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[test]
    fn the_host_is_supplied_once_a_node_confirms_the_snapshot_unless_the_caller_has_one() {
        let flag = r#"{"type":"boolean","variants":{"on":true,"off":false},"off_variant":"off"}"#;
        let policy = r#"{"enabled":true,"default":{"variant":"off"},"rules":[
            {"when":[{"attribute":"$host","op":"in","values":["web-1"]}],"serve":{"variant":"on"}}]}"#;
        let states = vec![state("f", flag, policy, 1)];
        let snapshot = ConfigSnapshot::new(environment(), version(1), states).unwrap();
        let cached = Restored {
            snapshot: Snapshot::load(&snapshot).unwrap(),
            cluster_id: None,
            bound: Duration::from_secs(10),
            source: Source::Cache,
            written: None,
        };
        let (exposures, _queue) = Recorder::new(Exposures::Off, Arc::new(Stopped));
        exposures.supply_host("web-1");
        let terms = Terms {
            clock: &Stopped,
            policy: StalePolicy::ServeLastGood,
            exposures: &exposures,
        };
        let (mut held, ada) = (ClientSnapshot::restored(cached, None), Subject::new("ada"));
        assert!(!Page::new(Some(&held), terms).is_enabled("f", &ada));
        held.set_proof(AgeBound::new(
            Duration::ZERO,
            Duration::ZERO,
            Duration::ZERO,
        ));
        let page = Page::new(Some(&held), terms);
        assert!(page.is_enabled("f", &ada));
        assert_eq!(page.all_flags(&ada).next().unwrap().1.variant(), Some("on"));
        assert!(!page.is_enabled("f", &ada.clone().with(HOST, "web-2")));

        assert_eq!(page.browser_flags(&ada, None), "null");
        held.visibility = Some(Arc::default());
        for subject in [ada.clone(), ada.with(HOST, "web-1")] {
            let json = Page::new(Some(&held), terms).browser_flags(&subject, None);
            assert!(json.contains(r#""variant":"off""#), "{json}");
        }
    }
}
