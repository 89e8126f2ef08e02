//! Says which events belong to a phase and how they count. Every backend follows these rules.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use pennon_editing::stored;
use pennon_editing::time::in_words;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::exposures::{Counted, Exposures, Loss, LossCause};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{
    ExperimentConfig, ExperimentDesign, ExperimentPhase, LATE_SECONDS, Metric, MetricKind, Pause,
    PhaseSums,
};

use crate::audience;
use crate::erased::Erased;
use crate::index::Exposure;
use crate::sums::DAY_MS;

/// An outcome this long before its exposure still counts: its time may be in whole seconds, or from a slower clock.
pub const GRACE_MS: u64 = 5_000;
/// A larger difference between two times is not put down to clocks.
pub const SKEW_MS: u64 = 60_000;
/// An outcome this long before its exposure suggests a slow clock.
pub const JUST_EARLY_MS: u64 = 300_000;
/// Later than any event, and small enough to be added to.
pub(crate) const NEVER_MS: u64 = 1 << 60;
/// CUPED's look-back ends this long before the first exposure, so that a daily total cannot hold the variant's effect.
const CUPED_GAP_MS: u64 = DAY_MS;
pub(crate) const WEEK_MS: u64 = 7 * DAY_MS;
/// A test with an automatic end lasts at most this long.
pub const AUTO_MAX_MS: u64 = 8 * WEEK_MS;

/// The events that belong to a phase.
#[derive(Clone, Debug)]
pub struct Query {
    pub environment: String,
    pub experiment: String,
    pub flag: String,
    /// The snapshot versions of its exposures.
    pub versions: Range<u64>,
    /// The lowest version of an exposure of any phase.
    pub first_version: u64,
    /// The times of its exposures. The first phase includes imported history.
    pub times: RangeInclusive<u64>,
    pub started_ms: u64,
    /// The start of the first phase.
    pub first_started_ms: u64,
    /// When the groups stopped being treated differently. No later outcome is within a window.
    pub windows_end_ms: u64,
    /// The earlier times in which they were treated alike.
    pub pauses: Vec<Range<u64>>,
    /// The start of the next phase, which may give the subjects other variants.
    pub next_ms: u64,
    pub now_ms: u64,
    pub variants: Vec<String>,
    pub control: String,
    pub design: ExperimentDesign,
    /// Whether the subjects of a unit count as one.
    pub is_per_unit: bool,
    /// The outcome from which a subject counts. Those without it do not.
    pub activation: Option<String>,
    pub metrics: Vec<(String, Metric)>,
    pub denominators: BTreeMap<String, Metric>,
    pub cuped_ms: Option<u64>,
    /// A guard cannot wait for windows to close, and needs no account of the outcomes.
    pub is_for_guard: bool,
    /// Whether subjects count even if their window overlaps a [silence](Silences).
    pub ignores_silences: bool,
    /// Whether a metric without a window also counts until `windows_end_ms`, and not only until the end of the phase.
    pub outlasts_phase: bool,
    pub skips_browsers: bool,
    /// Whether to leave out the subjects of earlier phases.
    pub skips_earlier_subjects: bool,
    pub selection: Option<Selection>,
    pub erased: Erased,
    /// By event name, the time up to which its outcomes have arrived. The others are complete up to now.
    pub watermarks: BTreeMap<String, u64>,
}

/// By event name, the times of which no outcome has arrived, although some were to be expected.
pub type Silences = BTreeMap<String, Vec<Range<u64>>>;

/// The outcomes of a phase that are furthest behind.
#[derive(Clone, Debug)]
pub struct Awaited {
    environment: String,
    pub event: String,
    pub complete_ms: u64,
}

impl Awaited {
    /// Whether a nightly job has missed a run.
    pub fn is_stale(&self, now_ms: u64) -> bool {
        self.complete_ms + 2 * DAY_MS < now_ms
    }

    pub fn explain(&self) -> String {
        format!(
            "the results wait for the outcomes of {}, which are complete only until {}; {}",
            self.event,
            in_words(self.complete_ms),
            self.remedy()
        )
    }

    pub fn remedy(&self) -> String {
        format!(
            "check the job that imports them, or if it is retired, \
             run: pennon watermark delete '{}' --env {}",
            self.event.replace('\'', r"'\''"),
            self.environment
        )
    }
}

/// Some of a phase's subjects, chosen after the fact.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The times of their first exposures.
    pub first_ms: Range<u64>,
    pub excluded_keys: BTreeSet<String>,
}

/// When an experiment's exposures begin. A backend finds this before it sums.
#[derive(Clone, Debug, Default)]
pub struct Onset {
    /// For each day in order, the time of the first exposure and the number of exposures, in all phases.
    pub days: Vec<(u64, u64)>,
    /// The first exposure of the phase, whether or not its subject is selected.
    pub phase_ms: Option<u64>,
}

impl Onset {
    /// The first exposure in any phase.
    pub fn begun_ms(&self) -> Option<u64> {
        self.days.first().map(|(first_ms, _)| *first_ms)
    }

    /// The [span](Query::span) of the phase, which misdated exposures do not extend.
    pub fn span(&self, query: &Query) -> RangeInclusive<u64> {
        query.span(self.phase_ms.and(self.phase_ms.max(self.trusted_ms(query))))
    }

    /// The first exposure apart from misdated ones: up to 1% that are over a day before both the start and all the others.
    pub fn trusted_ms(&self, query: &Query) -> Option<u64> {
        let total: u64 = self.days.iter().map(|(_, exposures)| exposures).sum();
        let mut so_far = 0;
        let (bulk_ms, _) = self.days.iter().find(|(_, exposures)| {
            so_far += exposures;
            so_far > total / 100
        })?;
        let mut firsts = self.days.iter().map(|(first_ms, _)| *first_ms);
        firsts.find(|first_ms| first_ms + DAY_MS >= query.first_started_ms.min(*bulk_ms))
    }
}

/// A metric, or the denominator of one. Its window is in [unpaused time](Query::unpaused_ms) since a subject's first exposure.
#[derive(Clone, Copy)]
pub struct Measure<'a> {
    pub key: &'a str,
    pub metric: &'a Metric,
    pub event: &'a str,
    /// Outcomes count from here. It is negative by the grace if there is no delay.
    pub opens_ms: i64,
    /// And up to here.
    pub closes_ms: u64,
    /// Whatever the exposure, no later outcome counts.
    pub until_ms: u64,
    /// A subject that was first exposed after this unpaused time has not matured.
    pub(crate) matured_ms: u64,
    /// How long after its first exposure a subject matures.
    pub(crate) wait_ms: u64,
    /// Whether the outcomes of an open window count during a pause.
    pub counts_in_pauses: bool,
}

/// One metric of the results.
pub struct Column<'a> {
    pub value: Measure<'a>,
    pub denominator: Option<Measure<'a>>,
    /// How many of a unit's [values](super::moments::Values) it needs.
    pub width: usize,
}

impl Column<'_> {
    pub fn matured_ms(&self) -> u64 {
        let denominator = self.denominator.map_or(NEVER_MS, |one| one.matured_ms);
        self.value.matured_ms.min(denominator)
    }

    /// The unpaused times of first exposure at which a subject's window overlaps a silence. Such a subject has not
    /// matured: a variant that only sells sooner would have more of its outcomes in.
    pub fn unobserved(&self, query: &Query, silences: &Silences) -> Vec<Range<u64>> {
        let mut times = Vec::new();
        for measure in [self.value].into_iter().chain(self.denominator) {
            for silence in silences.get(measure.event).into_iter().flatten() {
                let first_ms =
                    (query.unpaused_ms(silence.start) + 1).saturating_sub(measure.wait_ms);
                times.push(first_ms..query.unpaused_ms(silence.end));
            }
        }
        times
    }
}

fn ms(seconds: u32) -> u64 {
    u64::from(seconds) * 1_000
}

/// How long after its first exposure a subject matures.
pub fn wait_ms(metric: &Metric) -> u64 {
    metric.delay_seconds.map_or(0, ms) + metric.window_seconds.map_or(0, ms)
}

/// The same for a metric that may be a ratio.
pub fn ratio_wait_ms(metric: &Metric, find: impl Fn(&str) -> Option<Metric>) -> u64 {
    let denominator = metric.denominator.as_deref().and_then(find);
    wait_ms(metric).max(denominator.as_ref().map_or(0, wait_ms))
}

/// The times at which a phase can still get an automatic end. The last possible one needs no sample.
pub fn possible_ends_ms(config: &ExperimentConfig, phase: &ExperimentPhase) -> Vec<u64> {
    if !config.auto_end || config.fixed_end_ms(phase).is_some() || phase.final_sums().is_some() {
        return Vec::new();
    }
    let ends = (1..=AUTO_MAX_MS / WEEK_MS).map(|week| phase.started_ms + week * WEEK_MS);
    ends.filter(|end_ms| *end_ms <= phase.ended_ms.unwrap_or(NEVER_MS))
        .collect()
}

/// How long the windows of these sums go on after the end of an experiment.
pub fn open_ms(config: &ExperimentConfig, sums: &PhaseSums) -> u64 {
    let metrics = sums.definitions.iter().chain(sums.denominators.values());
    let windowed = metrics.filter(|metric| config.one_time && metric.window_seconds.is_some());
    windowed.map(wait_ms).max().unwrap_or(0)
}

/// When the test of a phase is over without a stop: at its end or, if it may decide early, when the next phase begins.
pub fn test_end_ms(config: &ExperimentConfig, phase: &ExperimentPhase) -> Option<u64> {
    let is_followed = config
        .phases
        .last()
        .is_some_and(|last| last.number > phase.number);
    config
        .fixed_end_ms(phase)
        .or(phase.ended_ms.filter(|_| config.stop_early && is_followed))
}

/// When the sums of a phase become final, if its test or the experiment has an end.
pub fn final_ms(
    config: &ExperimentConfig,
    phase: &ExperimentPhase,
    sums: &PhaseSums,
) -> Option<u64> {
    let (ended_ms, default_seconds) = match test_end_ms(config, phase) {
        Some(end_ms) => (end_ms, LATE_SECONDS),
        // A stop sets the allowance. An experiment that was stored without one has none.
        None => (config.phases.last()?.ended_ms?, 0),
    };
    Some(ended_ms + open_ms(config, sums) + ms(config.late_seconds.unwrap_or(default_seconds)))
}

/// The pauses that affect a phase.
pub fn pauses(
    view: &Machine,
    object: &ObjectId,
    config: &ExperimentConfig,
    phase: &ExperimentPhase,
) -> Vec<Pause> {
    let mut pauses = view.pauses(object).pauses;
    let end_ms = config
        .fixed_end_ms(phase)
        .or(phase.ended_ms)
        .unwrap_or(NEVER_MS);
    pauses.retain(|pause| {
        !config.one_time
            && pause.since_ms < end_ms
            && pause
                .until_ms
                .is_none_or(|until_ms| until_ms > phase.started_ms)
    });
    pauses
}

fn times_of(pauses: &[Pause]) -> Vec<Range<u64>> {
    let times = |pause: &Pause| pause.since_ms..pause.until_ms.unwrap_or(NEVER_MS);
    pauses.iter().map(times).collect()
}

/// The design of a phase. If none was stored with it, only the experiment's rules tell.
pub fn design(
    view: &Machine,
    object: &ObjectId,
    config: &ExperimentConfig,
    at: usize,
) -> ExperimentDesign {
    let recorded = &config.phases[at].design;
    if *recorded != ExperimentDesign::default() || at + 1 < config.phases.len() {
        return recorded.clone();
    }
    let mut rules = audience::rules(view, object, config);
    rules.retain(|rule| rule.has_experiment(object.key()));
    ExperimentDesign::of(&rules)
}

impl Query {
    /// Selects the phase at index `at`, without metrics.
    pub fn new(
        view: &Machine,
        object: &ObjectId,
        config: &ExperimentConfig,
        at: usize,
        now_ms: u64,
    ) -> Self {
        let (phase, next) = (&config.phases[at], config.phases.get(at + 1));
        // A restore into another cluster can lower the versions.
        let highest = view.object(object).map_or(0, |found| found.version.get());
        let since = |phase: &ExperimentPhase| phase.since_version.min(highest);
        let first_ms = match phase.number {
            ..=1 => 0,
            _ => phase.started_ms.saturating_sub(SKEW_MS),
        };
        let end_ms = config
            .fixed_end_ms(phase)
            .or(phase.ended_ms)
            .unwrap_or(NEVER_MS);
        let next_ms = next.map_or(NEVER_MS, |next| next.started_ms);
        let design = design(view, object, config, at);
        Self {
            environment: object
                .environment()
                .map(ToString::to_string)
                .unwrap_or_default(),
            experiment: object.key().into(),
            flag: config.flag.clone(),
            versions: since(phase)..next.map_or(u64::MAX, since),
            first_version: config
                .phases
                .first()
                .filter(|first| first.number == 1)
                .map_or(0, since),
            times: first_ms.max(1)..=end_ms,
            started_ms: phase.started_ms,
            first_started_ms: config.phases[0].started_ms,
            windows_end_ms: if config.one_time { next_ms } else { end_ms },
            pauses: times_of(&pauses(view, object, config, phase)),
            next_ms,
            now_ms,
            variants: phase.variants.clone(),
            control: config.control.clone(),
            is_per_unit: config.per_unit && design.unit.is_some(),
            design,
            activation: config.activation.clone(),
            metrics: Vec::new(),
            denominators: BTreeMap::new(),
            cuped_ms: config.cuped_seconds.map(ms),
            is_for_guard: false,
            ignores_silences: false,
            outlasts_phase: false,
            skips_browsers: false,
            skips_earlier_subjects: false,
            selection: None,
            erased: Erased::of(view),
            watermarks: view
                .objects(Kind::Watermark, object.environment(), None)
                .filter_map(|(id, _)| Some((id.key().to_owned(), view.watermark(id)?.time_ms())))
                .collect(),
        }
    }

    /// Selects a phase of a rollout, without metrics. A step takes the variant from nobody, so it closes no window.
    pub fn for_guard(
        view: &Machine,
        object: &ObjectId,
        config: &ExperimentConfig,
        at: usize,
        now_ms: u64,
    ) -> Self {
        let latest = Self::new(view, object, config, config.phases.len() - 1, now_ms);
        Self {
            windows_end_ms: latest.windows_end_ms,
            pauses: times_of(&view.pauses(object).pauses),
            is_for_guard: true,
            ignores_silences: true,
            outlasts_phase: true,
            ..Self::new(view, object, config, at, now_ms)
        }
    }

    /// The same with the experiment's metrics, or names one that is missing. A stopped one keeps those that it had.
    pub fn of(
        view: &Machine,
        object: &ObjectId,
        config: &ExperimentConfig,
        at: usize,
        now_ms: u64,
    ) -> Result<Self, ObjectId> {
        let mut query = Self::new(view, object, config, at, now_ms);
        let current = query.set_metrics(&config.metrics, |key| stored::metric(view, key));
        let sums = config.phases[at].sums.as_ref();
        let Some(kept) = sums.filter(|sums| sums.provisional_at_ms.is_some()) else {
            return current.map(|()| query);
        };
        if current.is_err() || !kept.predate_stop() {
            query.take_metrics_of(kept);
        }
        Ok(query)
    }

    pub fn take_metrics_of(&mut self, sums: &PhaseSums) {
        let definitions = sums.definitions.iter().cloned();
        self.metrics = sums.metrics.iter().cloned().zip(definitions).collect();
        self.denominators = sums.denominators.clone();
    }

    /// Sets the metrics and their denominators, or names one that is missing.
    pub fn set_metrics(
        &mut self,
        keys: &[String],
        find: impl Fn(&str) -> Option<Metric>,
    ) -> Result<(), ObjectId> {
        let find = |key: &str| find(key).ok_or_else(|| ObjectId::metric(key));
        for key in keys {
            let metric = find(key)?;
            if let Some(denominator) = &metric.denominator {
                self.denominators
                    .insert(denominator.clone(), find(denominator)?);
            }
            self.metrics.push((key.clone(), metric));
        }
        Ok(())
    }

    /// Whether an exposure is of this phase. One that is dated well before the next phase is,
    /// whatever version it names.
    pub(crate) fn has_exposure(&self, exposure: &Exposure) -> bool {
        let Exposure {
            version, time_ms, ..
        } = *exposure;
        self.times.contains(&time_ms)
            && version >= self.versions.start
            && (version < self.versions.end || time_ms + SKEW_MS < self.next_ms)
    }

    /// A time on a clock that stands still during pauses.
    pub fn unpaused_ms(&self, time_ms: u64) -> u64 {
        let passed = |pause: &Range<u64>| time_ms.min(pause.end).saturating_sub(pause.start);
        time_ms.saturating_sub(self.pauses.iter().map(passed).sum())
    }

    fn measure<'a>(&'a self, key: &'a str, metric: &'a Metric) -> Measure<'a> {
        let (closes_ms, until_ms) = match metric.window_seconds {
            Some(_) => (wait_ms(metric), self.windows_end_ms),
            None if self.outlasts_phase => (NEVER_MS, self.windows_end_ms),
            None => (NEVER_MS, *self.times.end()),
        };
        let wait_ms = match self.is_for_guard {
            true => metric.delay_seconds.map_or(0, ms),
            false => wait_ms(metric),
        };
        let event = metric.event(key);
        let complete_ms = self.watermarks.get(event);
        let known_ms = complete_ms.map_or(self.now_ms, |ms| self.now_ms.min(*ms));
        Measure {
            key,
            metric,
            event,
            opens_ms: metric
                .delay_seconds
                .map_or(-(GRACE_MS as i64), |delay| ms(delay) as i64),
            closes_ms,
            until_ms,
            wait_ms,
            matured_ms: match wait_ms {
                0 if complete_ms.is_none() => NEVER_MS,
                _ => self
                    .unpaused_ms(known_ms.min(until_ms))
                    .saturating_sub(wait_ms),
            },
            // A subject converts once, so skipping a pause would favor a variant that converts sooner. Counting it errs
            // toward no difference, which for a guard is the unsafe side.
            counts_in_pauses: metric.kind == MetricKind::Conversion && !self.is_for_guard,
        }
    }

    pub fn columns(&self) -> Vec<Column<'_>> {
        let columns = self.metrics.iter().map(|(key, metric)| {
            let denominator = metric.denominator.as_ref();
            let denominator = denominator.and_then(|key| self.denominators.get_key_value(key));
            let mut value = self.measure(key, metric);
            let mut denominator = denominator.map(|(key, metric)| self.measure(key, metric));
            // Both sides of a ratio cover the same time.
            if let Some(denominator) = &mut denominator {
                value.counts_in_pauses &= denominator.counts_in_pauses;
                denominator.counts_in_pauses = value.counts_in_pauses;
            }
            Column {
                value,
                denominator,
                width: match (self.cuped_ms, denominator, &self.design.unit) {
                    (Some(_), ..) => 4,
                    (None, None, None) => 1,
                    _ => 2,
                },
            }
        });
        columns.collect()
    }

    /// The metrics and their denominators, each as its first column reads it.
    pub fn measures(&self) -> Vec<Measure<'_>> {
        let mut all = BTreeMap::new();
        for column in self.columns() {
            for measure in [column.value].into_iter().chain(column.denominator) {
                all.entry(measure.key).or_insert(measure);
            }
        }
        all.into_values().collect()
    }

    /// The names of the outcomes that it reads, in order.
    pub fn events(&self) -> Vec<&str> {
        let mut names = BTreeSet::from_iter(self.measures().iter().map(|one| one.event));
        names.extend(self.activation.as_deref());
        Vec::from_iter(names)
    }

    /// The same for all exposed subjects, if this is for the activated ones.
    pub fn without_activation(&self) -> Option<Self> {
        self.activation.as_ref()?;
        let mut query = Self {
            activation: None,
            ..self.clone()
        };
        query.design.breakdowns.clear();
        Some(query)
    }

    /// The earliest watermark that is before the last outcome that can count.
    pub fn awaited(&self) -> Option<Awaited> {
        self.awaited_among(self.measures())
    }

    /// The same for the metric at this index.
    pub fn awaited_by(&self, column: usize) -> Option<Awaited> {
        let column = &self.columns()[column];
        self.awaited_among([column.value].into_iter().chain(column.denominator))
    }

    fn awaited_among<'a>(
        &'a self,
        measures: impl IntoIterator<Item = Measure<'a>>,
    ) -> Option<Awaited> {
        let mut needs = Vec::from_iter(
            measures
                .into_iter()
                .map(|one| (one.event, self.last_ms_of(one))),
        );
        if let Some(event) = &self.activation {
            needs.push((event, *self.times.end()));
        }
        let behind = needs.into_iter().filter_map(|(event, last_ms)| {
            let complete_ms = *self.watermarks.get(event)?;
            (complete_ms < last_ms).then_some((complete_ms, event))
        });
        behind.min().map(|(complete_ms, event)| Awaited {
            environment: self.environment.clone(),
            event: event.into(),
            complete_ms,
        })
    }

    /// The same subjects as a guard looks for harm in them: with their open windows, and awaiting no import.
    #[must_use]
    pub fn so_far(&self) -> Self {
        let mut query = Self {
            is_for_guard: true,
            ignores_silences: true,
            cuped_ms: None,
            watermarks: BTreeMap::new(),
            ..self.clone()
        };
        query.design.breakdowns.clear();
        query
    }

    /// The times at which an outcome should match a subject, if the first exposure was at `first_ms`.
    pub fn span(&self, first_ms: Option<u64>) -> RangeInclusive<u64> {
        let since_ms = first_ms.map_or(self.started_ms, |ms| ms.min(self.started_ms));
        since_ms.saturating_sub(GRACE_MS)..=*self.times.end()
    }

    /// The times of the outcomes that CUPED uses. `begun_ms` is the experiment's first exposure in any phase.
    pub fn lookback(&self, begun_ms: Option<u64>) -> Option<Range<u64>> {
        let end_ms = begun_ms
            .unwrap_or(self.started_ms)
            .saturating_sub(CUPED_GAP_MS);
        Some(end_ms.saturating_sub(self.cuped_ms?)..end_ms)
    }

    /// The times of the events that can count.
    pub fn needs(&self, begun_ms: Option<u64>) -> Range<u64> {
        let begun_ms = begun_ms.unwrap_or(NEVER_MS).min(self.started_ms);
        let since_ms = match self.lookback(Some(begun_ms)) {
            Some(lookback) => lookback.start,
            None if self.skips_earlier_subjects => begun_ms,
            None => begun_ms.max(*self.times.start()).saturating_sub(GRACE_MS),
        };
        since_ms..self.last_ms().min(self.now_ms.max(self.started_ms)) + 1
    }

    /// The whole days whose events are read. The outcomes of a day on each side are accounted for as too early or too late.
    pub fn reads(&self, begun_ms: Option<u64>) -> Range<u64> {
        let needs = self.needs(begun_ms);
        (needs.start / DAY_MS).saturating_sub(1) * DAY_MS..(needs.end / DAY_MS + 2) * DAY_MS
    }

    /// The time of the last event that can count.
    fn last_ms(&self) -> u64 {
        let ends = self.measures().into_iter().map(|one| self.last_ms_of(one));
        ends.max().unwrap_or(*self.times.end())
    }

    fn last_ms_of(&self, measure: Measure<'_>) -> u64 {
        measure.until_ms.min(self.times.end() + measure.closes_ms)
    }

    /// The losses that overlap the phase or its windows.
    pub fn losses(&self, store: &Exposures) -> Vec<Loss> {
        let until_ms = self.last_ms();
        let mut losses = store.losses(&self.environment, Some(&self.experiment));
        losses.retain(|loss| {
            let is_ignored = self.skips_browsers && loss.cause == LossCause::BrowserBudget;
            loss.until_ms >= self.started_ms && loss.since_ms <= until_ms && !is_ignored
        });
        losses
    }

    /// Whether outcomes may have been evicted that CUPED would use.
    pub(crate) fn lacks_history(&self, store: &Exposures, begun_ms: Option<u64>) -> bool {
        let since_ms = begun_ms
            .and(self.lookback(begun_ms))
            .map(|times| times.start);
        let usage = store.usage(&self.environment);
        usage.evicted > 0 && since_ms.is_some_and(|ms| usage.evicted_until_ms >= ms)
    }

    /// Whether evicted events with times up to `until_ms` may belong to the phase, whose first exposure was at `first_ms`.
    pub fn lacks_events(&self, store: &Exposures, first_ms: Option<u64>, until_ms: u64) -> bool {
        let evicted = store.evicted(&self.environment);
        let until_ms = until_ms.min(evicted.until_ms);
        let follows_exposure = first_ms.is_some_and(|first_ms| until_ms >= first_ms);
        let events = self.events();
        let belongs = |counted: &Counted| match &*counted.flag {
            "" => follows_exposure && events.contains(&&*counted.variant),
            flag => flag == self.flag && counted.experiment.as_deref() == Some(&self.experiment),
        };
        // Only a phase that takes history has exposures from before its start.
        let since_ms = match self.versions.start {
            0 => 0,
            _ => first_ms.map_or(self.started_ms, |ms| ms.min(self.started_ms)),
        };
        until_ms >= since_ms && evicted.counts.iter().any(|(counted, _)| belongs(counted))
    }
}
