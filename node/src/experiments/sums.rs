//! Sums a phase's events from this node's store.
//!
//! One scan finds each subject's first exposure, and a second one adds the outcomes after it. The arrival order
//! therefore does not matter, and no memory is used between requests.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use foldhash::{HashMap, HashSet};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::exposures::{Body, Counted, Event, Exposures, Loss, LossCause, Select};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{
    CohortSums, ExperimentConfig, Metric, MetricKind, PhaseSums, StoredValue,
};
use xxhash_rust::xxh3::xxh3_128;

pub(crate) const DAY_MS: u64 = 86_400_000;
/// Earlier days are merged into the first of these.
const DAYS_MAX: u32 = 366;
/// In place of a variant's index.
pub(crate) const UNKNOWN: i32 = -1;
pub(crate) const MULTIPLE: i32 = -2;

/// The events that belong to a phase.
#[derive(Clone, Debug)]
pub(crate) struct Query {
    pub(crate) environment: String,
    pub(crate) experiment: String,
    pub(crate) flag: String,
    /// The snapshot versions of its exposures.
    pub(crate) versions: Range<u64>,
    /// The start, or 0 for the first phase, which includes imported history.
    pub(crate) since_ms: u64,
    /// The start, also of the first phase.
    pub(crate) started_ms: u64,
    /// Later events are ignored.
    pub(crate) until_ms: u64,
    pub(crate) variants: Vec<String>,
    pub(crate) metrics: Vec<(String, Metric)>,
    /// Exposures up to this time are ignored. Only [`local`] applies this and the next two.
    pub(crate) after_ms: u64,
    pub(crate) skips_browsers: bool,
    /// Whether to leave out the subjects of earlier phases.
    pub(crate) skips_earlier_subjects: bool,
}

/// A sum with Neumaier's compensation, so that its rounding does not depend on the order of the subjects.
#[derive(Clone, Copy, Default)]
struct Sum(f64, f64);

impl Sum {
    fn add(&mut self, value: f64) {
        let total = self.0 + value;
        self.1 += if self.0.abs() >= value.abs() {
            self.0 - total + value
        } else {
            value - total + self.0
        };
        self.0 = total;
    }
}

/// Subjects and sums by day and variant index.
#[derive(Default)]
pub(crate) struct Cohorts(BTreeMap<(u32, i32), Cohort>);

type Cohort = (u64, Vec<[Sum; 2]>);

impl Cohorts {
    pub(crate) fn add(
        &mut self,
        day: u32,
        variant: i32,
        subjects: u64,
        sums: impl ExactSizeIterator<Item = [f64; 2]>,
    ) {
        let cohort = self
            .0
            .entry((day, variant))
            .or_insert_with(|| (0, vec![Default::default(); sums.len()]));
        cohort.0 += subjects;
        for (total, value) in cohort.1.iter_mut().flatten().zip(sums.flatten()) {
            total.add(value);
        }
    }

    pub(crate) fn finish(mut self, query: &Query) -> PhaseSums {
        let values =
            |sums: Vec<[Sum; 2]>| sums.into_iter().map(|pair| pair.map(|sum| sum.0 + sum.1));
        let first_day = self
            .0
            .keys()
            .next_back()
            .map_or(0, |(day, _)| day.saturating_sub(DAYS_MAX));
        let recent = self.0.split_off(&(first_day, MULTIPLE));
        for ((_, variant), (subjects, sums)) in std::mem::replace(&mut self.0, recent) {
            self.add(first_day, variant, subjects, values(sums));
        }
        let (metrics, definitions) = query.metrics.iter().cloned().unzip();
        let mut all = build!(PhaseSums {
            metrics,
            definitions
        });
        for ((day, variant), (subjects, sums)) in self.0 {
            match usize::try_from(variant) {
                Ok(variant) if variant < query.variants.len() => {
                    all.cohorts.push(build!(CohortSums {
                        day,
                        variant,
                        subjects,
                        sums: values(sums).collect()
                    }))
                }
                _ if variant == MULTIPLE => all.multiple_variants += subjects,
                _ => all.unknown_variant += subjects,
            }
        }
        all
    }
}

struct Exposed {
    first_ms: u64,
    variant: i32,
    /// The subject's position in the table of values.
    row: u32,
}

/// Sums the events that are stored now. Subjects are identified by a 128-bit hash of their key.
pub(crate) fn local(store: &Exposures, query: &Query) -> io::Result<PhaseSums> {
    let (end, width) = (store.end(), query.metrics.len());
    let key = |event: &Event<&str>| xxh3_128(event.subject_key.as_bytes());
    let (mut subjects, mut earlier) = (HashMap::<u128, Exposed>::default(), HashSet::default());
    store.scan(&query.environment, Select::Exposures, end, |event| {
        let Some((variant, version)) = query.exposure(event) else {
            return;
        };
        if version < query.versions.start && query.skips_earlier_subjects {
            earlier.insert(key(event));
        }
        if query.versions.contains(&version) {
            let row = subjects.len() as u32;
            let subject = subjects.entry(key(event)).or_insert(Exposed {
                first_ms: event.time_ms,
                variant,
                row,
            });
            subject.first_ms = subject.first_ms.min(event.time_ms);
            if subject.variant != variant {
                subject.variant = MULTIPLE;
            }
        }
    })?;
    let mut values = vec![0.0; subjects.len() * width];
    for key in &earlier {
        subjects.remove(key);
    }
    store.scan(&query.environment, Select::Outcomes, end, |event| {
        if let Body::Outcome { metric, value } = event.body
            && !(query.skips_browsers && event.is_from_browser())
            && let Some(column) = query.metrics.iter().position(|(key, _)| key == metric)
            && let Some(subject) = subjects.get(&key(event))
        {
            let metric = &query.metrics[column].1;
            let window =
                subject.first_ms..=query.until_ms.min(subject.first_ms + window_ms(metric));
            let counts = |time_ms: u64| f64::from(window.contains(&time_ms));
            // A correction replaces what the event contributed at its superseded time.
            let times = counts(event.time_ms) - event.corrects.map_or(0.0, counts);
            values[subject.row as usize * width + column] += times
                * if metric.kind == MetricKind::Sum {
                    value
                } else {
                    1.0
                };
        }
    })?;
    let mut cohorts = Cohorts::default();
    for subject in subjects.values() {
        let row = values[subject.row as usize * width..]
            .iter()
            .zip(&query.metrics);
        let row = row.map(|(value, (_, metric))| {
            metric
                .limit()
                .map_or(*value, |limit| value.clamp(-limit, limit))
        });
        cohorts.add(
            (subject.first_ms / DAY_MS) as u32,
            subject.variant,
            1,
            row.map(|value| [value, value * value]),
        );
    }
    let mut sums = cohorts.finish(query);
    let first_ms = subjects.values().map(|subject| subject.first_ms).min();
    if query.lacks_events(store, first_ms, u64::MAX) {
        sums.incomplete
            .push("events of this experiment were evicted; see pennon events status".into());
    }
    sums.incomplete
        .extend(query.losses(store).iter().map(describe));
    Ok(sums)
}

/// What a loss means for results.
pub(crate) fn describe(loss: &Loss) -> String {
    let time = |ms: u64| {
        let time = jiff::Timestamp::from_second((ms / 1_000) as i64);
        time.map_or_else(|_| ms.to_string(), |time| time.to_string())
    };
    let span = match loss.since_ms {
        0 => format!("before {}", time(loss.until_ms)),
        since_ms => format!("from {} to {}", time(since_ms), time(loss.until_ms)),
    };
    let cause = match loss.cause {
        LossCause::Recovery => "the cluster was recovered",
        LossCause::Restore => "the experiment was restored from a backup",
        LossCause::BrowserBudget => "the budget for browser events was full",
        _ => "the event store was damaged",
    };
    format!("events {span} may be missing, because {cause}")
}

/// How long after the first exposure outcomes count.
pub(crate) fn window_ms(metric: &Metric) -> u64 {
    u64::from(metric.window_seconds.unwrap_or(u32::MAX)) * 1_000
}

impl Query {
    /// Selects the phase at index `at`, or names the object that is missing.
    pub(crate) fn of(
        view: &Machine,
        object: &ObjectId,
        config: &ExperimentConfig,
        at: usize,
    ) -> Result<Self, ObjectId> {
        let (found, phase) = (
            view.object(object).ok_or_else(|| object.clone())?,
            &config.phases[at],
        );
        // A restore into another cluster can lower the versions.
        let since = |at: usize| {
            config.phases.get(at).map_or(u64::MAX, |phase| {
                phase.since_version.min(found.version.get())
            })
        };
        let metrics = config.metrics.iter().map(|key| {
            let metric = ObjectId::metric(key.as_str());
            Ok((
                key.clone(),
                view.object(&metric)
                    .and_then(|found| Metric::parse(&found.value).ok())
                    .ok_or(metric)?,
            ))
        });
        Ok(Self {
            environment: object
                .environment()
                .map(ToString::to_string)
                .unwrap_or_default(),
            experiment: object.key().into(),
            flag: config.flag.clone(),
            versions: since(at)..since(at + 1),
            since_ms: if phase.number > 1 {
                phase.started_ms
            } else {
                0
            },
            started_ms: phase.started_ms,
            until_ms: phase.ended_ms.unwrap_or(u64::MAX),
            variants: phase.variants.clone(),
            metrics: metrics.collect::<Result<_, ObjectId>>()?,
            after_ms: 0,
            skips_browsers: false,
            skips_earlier_subjects: false,
        })
    }

    /// The variant and the snapshot version of an exposure of the experiment.
    fn exposure(&self, event: &Event<&str>) -> Option<(i32, u64)> {
        let Body::Exposure {
            flag,
            variant,
            version,
            experiment: Some(experiment),
            ..
        } = event.body
        else {
            return None;
        };
        let belongs = experiment == self.experiment
            && flag == self.flag
            && !(self.skips_browsers && event.is_from_browser())
            && (self.after_ms + 1..=self.until_ms).contains(&event.time_ms);
        belongs.then(|| {
            let at = self.variants.iter().position(|one| one == variant);
            (at.map_or(UNKNOWN, |at| at as i32), version)
        })
    }

    /// The losses that overlap the phase.
    pub(crate) fn losses(&self, store: &Exposures) -> Vec<Loss> {
        let mut losses = store.losses(&self.environment, Some(&self.experiment));
        losses.retain(|loss| {
            let is_ignored = self.skips_browsers && loss.cause == LossCause::BrowserBudget;
            loss.until_ms >= self.started_ms && loss.since_ms <= self.until_ms && !is_ignored
        });
        losses
    }

    /// Whether evicted events with times up to `until_ms` may belong to the phase, whose first exposure was at `first_ms`.
    pub(crate) fn lacks_events(
        &self,
        store: &Exposures,
        first_ms: Option<u64>,
        until_ms: u64,
    ) -> bool {
        let evicted = store.evicted(&self.environment);
        let until_ms = until_ms.min(evicted.until_ms);
        let follows_exposure = first_ms.is_some_and(|first_ms| until_ms >= first_ms);
        let belongs = |counted: &Counted| match &*counted.flag {
            "" => {
                follows_exposure
                    && self
                        .metrics
                        .iter()
                        .any(|(key, _)| **key == *counted.variant)
            }
            flag => flag == self.flag && counted.experiment.as_deref() == Some(&self.experiment),
        };
        until_ms >= self.since_ms && evicted.counts.iter().any(|(counted, _)| belongs(counted))
    }
}
