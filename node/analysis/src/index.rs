//! Keeps an environment's events in memory in a compact form, so that a query reads only what has arrived since
//! the last one. It depends on no metric or phase, and so serves all experiments and guards.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use foldhash::HashMap;
use pennon_raft_store::exposures::{Body, Context, Event, Exposures, Select};
use pennon_raft_store::values::Metric;
use smol_str::SmolStr;
use xxhash_rust::xxh3::xxh3_128;

use crate::erased::Erased;
use crate::filters::{self, FilterResult};

/// An index that is not used for this long is dropped.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// In place of the experiment, for the exposures of a tracked flag.
pub(crate) const NO_EXPERIMENT: &str = "";

pub(crate) struct Exposure {
    pub(crate) time_ms: u64,
    pub(crate) version: u64,
    /// The subject's number.
    pub(crate) subject: u32,
    /// Positions in its [`Exposed`].
    pub(crate) variant: u32,
    pub(crate) context: u32,
    pub(crate) is_from_browser: bool,
}

pub struct Outcome {
    pub time_ms: u64,
    pub(crate) value: f64,
    pub(crate) subject: u32,
    /// A position in the index's `outcome_contexts`.
    context: u32,
    /// 1, or -1 to take back an outcome whose time was corrected.
    pub(crate) times: i8,
    pub is_from_browser: bool,
}

/// Distinct values, numbered in the order of their arrival.
pub(crate) struct Numbered<T> {
    numbers: HashMap<SmolStr, u32>,
    pub(crate) values: Vec<T>,
}

impl<T> Default for Numbered<T> {
    fn default() -> Self {
        Self {
            numbers: HashMap::default(),
            values: Vec::new(),
        }
    }
}

impl<T> Numbered<T> {
    pub(crate) fn number(&mut self, name: &str, make: impl FnOnce() -> T) -> u32 {
        if let Some(number) = self.numbers.get(name) {
            return *number;
        }
        let number = self.values.len() as u32;
        self.numbers.insert(name.into(), number);
        self.values.push(make());
        number
    }

    pub(crate) fn find(&self, name: &str) -> Option<u32> {
        self.numbers.get(name).copied()
    }

    fn get(&self, name: &str) -> Option<&T> {
        self.values.get(self.find(name)? as usize)
    }
}

impl<T: Default> Numbered<T> {
    fn entry(&mut self, name: &str) -> &mut T {
        let number = self.number(name, T::default);
        &mut self.values[number as usize]
    }
}

/// The exposures of one experiment on one flag.
#[derive(Default)]
pub(crate) struct Exposed {
    pub(crate) exposures: Vec<Exposure>,
    pub(crate) variants: Numbered<SmolStr>,
    pub(crate) contexts: Numbered<Context>,
}

#[derive(Default)]
pub struct Index {
    /// Subjects are identified by 96 bits of their key's hash.
    subjects: HashMap<[u32; 3], u32>,
    /// For each subject, the sequence number of an event that has its key.
    pub(crate) origins: Vec<u64>,
    /// By flag and experiment.
    exposed: Numbered<Numbered<Exposed>>,
    /// By event name.
    outcomes: Numbered<Vec<Outcome>>,
    outcome_contexts: Numbered<Context>,
}

impl Index {
    pub(crate) fn exposed(&self, experiment: &str, flag: &str) -> Option<&Exposed> {
        self.exposed.get(flag)?.get(experiment)
    }

    /// The exposures of a flag, by the experiment that assigned them.
    pub(crate) fn exposed_to(&self, flag: &str) -> impl Iterator<Item = (&str, &Exposed)> {
        self.exposed.get(flag).into_iter().flat_map(|all| {
            let names = all.numbers.iter();
            names.map(|(name, number)| (name.as_str(), &all.values[*number as usize]))
        })
    }

    pub fn outcomes(&self, event: &str) -> &[Outcome] {
        self.outcomes.get(event).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn attribute(&self, outcome: &Outcome, name: &str) -> Option<&str> {
        let context = &self.outcome_contexts.values[outcome.context as usize];
        context.attributes.get(name).map(String::as_str)
    }

    pub(crate) fn filter(&self, metric: &Metric, outcome: &Outcome) -> FilterResult {
        filters::apply(&metric.filter, |name| self.attribute(outcome, name))
    }

    fn hash(key: &str) -> [u32; 3] {
        let hash = xxh3_128(key.as_bytes());
        [0, 32, 64].map(|shift| (hash >> shift) as u32)
    }

    /// The number of the subject with this key.
    pub(crate) fn find(&self, key: &str) -> Option<u32> {
        self.subjects.get(&Self::hash(key)).copied()
    }

    fn subject(&mut self, number: u64, key: &str) -> u32 {
        *self.subjects.entry(Self::hash(key)).or_insert_with(|| {
            self.origins.push(number);
            self.origins.len() as u32 - 1
        })
    }

    /// Adds the event with this sequence number.
    pub fn add(&mut self, number: u64, event: &Event<&str>) {
        let is_from_browser = event.is_from_browser();
        match event.body {
            Body::Exposure {
                flag,
                variant,
                version,
                experiment,
                ..
            } => {
                let subject = self.subject(number, event.subject_key);
                let exposed = self
                    .exposed
                    .entry(flag)
                    .entry(experiment.unwrap_or(NO_EXPERIMENT));
                let context = event.encoded_context().unwrap_or_default();
                exposed.exposures.push(Exposure {
                    time_ms: event.time_ms,
                    version,
                    subject,
                    variant: exposed.variants.number(variant, || variant.into()),
                    context: exposed.contexts.number(context, || event.context()),
                    is_from_browser,
                });
            }
            Body::Outcome { metric, value } => {
                let subject = self.subject(number, event.subject_key);
                let context = event.encoded_context().unwrap_or_default();
                let context = self.outcome_contexts.number(context, || event.context());
                let times = [(event.time_ms, 1)].into_iter();
                let times = times.chain(event.corrects.map(|time_ms| (time_ms, -1)));
                self.outcomes
                    .entry(metric)
                    .extend(times.map(|(time_ms, times)| Outcome {
                        time_ms,
                        value,
                        subject,
                        context,
                        times,
                        is_from_browser,
                    }));
            }
        }
    }
}

/// An index, and what it has read.
#[derive(Default)]
struct Cached {
    index: Index,
    store: Weak<Exposures>,
    generation: u64,
    erased: Erased,
    end: u64,
    used: Duration,
}

/// The indexes of the environments whose results were read lately.
#[derive(Default)]
pub struct Indexes(BTreeMap<String, Cached>);

impl Indexes {
    /// The index of the events that are stored now. After an eviction or an erasure, it is built again.
    pub fn current(
        &mut self,
        store: &Arc<Exposures>,
        environment: &str,
        erased: Erased,
        now: Duration,
    ) -> io::Result<&Index> {
        let (generation, end) = (store.generation(environment), store.end());
        // A scan that fails leaves no index with half of its events.
        let kept = self.0.remove(environment).filter(|cached| {
            cached.generation == generation
                && cached.erased == erased
                && cached.store.ptr_eq(&Arc::downgrade(store))
        });
        let Cached {
            mut index,
            end: begin,
            ..
        } = kept.unwrap_or_default();
        store.scan_range(environment, Select::All, begin..end, |number, event| {
            if !erased.hides(event.subject_key, event.time_ms) {
                index.add(number, event);
            }
        })?;
        let cached = Cached {
            index,
            store: Arc::downgrade(store),
            generation,
            erased,
            end,
            used: now,
        };
        Ok(&self.0.entry(environment.into()).or_insert(cached).index)
    }

    pub fn drop_idle(&mut self, now: Duration) {
        self.0.retain(|_, cached| now < cached.used + IDLE_MAX);
    }
}
