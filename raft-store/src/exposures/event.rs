//! The stored event: an exposure or an outcome, with its time.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128_with_seed};

use crate::legacy::events as legacy;
use crate::storage::tail::{self, Field};

// The fields in the tail of an event. Every event that has one stores its tag, so the tags are short.
const FROM_BROWSER: Field<bool> = Field::new("b");
const CONTEXT: Field<Context> = Field::new("c");

/// An exposure or an outcome. The layout is frozen as record format 2. Scans borrow the strings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event<S = SmolStr> {
    /// Unique among the exposures of the environment, or among the outcomes of one metric. The event's [tail]
    /// follows it. To show it, use [`Event::sent_id`].
    pub id: S,
    /// The environment.
    pub environment: S,
    /// The subject.
    pub subject_key: S,
    /// Unix milliseconds. 0 for a format 1 exposure without a valid `at`.
    pub time_ms: u64,
    /// Two nodes can give one event different times, and the earlier one holds. A node that learns of an earlier
    /// time appends the event again, with the superseded time here.
    pub corrects: Option<u64>,
    /// What happened.
    pub body: Body<S>,
}

/// What an [`Event`] records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Body<S = SmolStr> {
    /// The subject saw a variant.
    Exposure {
        /// The flag.
        flag: S,
        /// The variant.
        variant: S,
        /// The version of the evaluated snapshot.
        version: u64,
        /// The experiment that assigned the variant.
        experiment: Option<S>,
        /// The client's timestamp as sent, valid or not.
        at: Option<S>,
    },
    /// The subject did something that a metric measures.
    Outcome {
        /// The metric.
        metric: S,
        /// A finite number.
        value: f64,
    },
}

/// What an exposure of an experiment tells about its subject, beside the key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Context {
    /// The value that the experiment bucketed by, if that is not the subject key.
    #[serde(rename = "u", skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// The attributes that the experiment declares for breakdowns.
    #[serde(rename = "a", skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
}

/// 96 bits of an id's hash. The chance of any collision among a billion events is below 1e-11.
pub(super) type IdHash = [u8; 12];

/// An event's time, and 16 bits of its content's hash that tell a copy from a reused id.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stamp([u8; 8]);

impl Stamp {
    pub(super) fn time_ms(self) -> u64 {
        u64::from_le_bytes(self.0) >> 16
    }

    pub(super) fn is_earlier_copy_of(self, other: Self) -> bool {
        self.has_content_of(other) && (1..other.time_ms()).contains(&self.time_ms())
    }

    pub(super) fn has_content_of(self, other: Self) -> bool {
        self.0[..2] == other.0[..2]
    }
}

impl<S> Event<S> {
    /// Whether this is an outcome rather than an exposure.
    pub fn is_outcome(&self) -> bool {
        matches!(self.body, Body::Outcome { .. })
    }
}

impl<S: AsRef<str>> Event<S> {
    /// Whether a browser token reported it, so that anyone could have.
    pub fn is_from_browser(&self) -> bool {
        let id = self.id.as_ref();
        FROM_BROWSER.json(id) == Some("true") || legacy::is_from_browser(id)
    }

    /// The id that its sender gave it.
    pub fn sent_id(&self) -> &str {
        legacy::sent_id(tail::head(self.id.as_ref()))
    }

    /// The stored form of [`Event::context`], if there is any. Equal contexts have equal forms.
    pub fn encoded_context(&self) -> Option<&str> {
        let id = self.id.as_ref();
        CONTEXT.json(id).or_else(|| legacy::context(tail::head(id)))
    }

    /// The unit and the attributes of an exposure.
    pub fn context(&self) -> Context {
        self.encoded_context()
            .and_then(|json| serde_json::from_str(json).ok())
            .unwrap_or_default()
    }
}

impl Event {
    /// Records that a browser token reported it.
    pub fn set_from_browser(&mut self) {
        self.id = FROM_BROWSER.write(&self.id, Some(&true)).into();
    }

    /// Replaces the id, and keeps its tail. Returns the previous id with that tail.
    pub fn rename(&mut self, id: &str) -> SmolStr {
        let renamed = [id, &self.id[tail::head(&self.id).len()..]].concat();
        std::mem::replace(&mut self.id, renamed.into())
    }

    /// Replaces the context of an event that is not stored yet.
    pub fn set_context(&mut self, context: &Context) {
        let context = Some(context).filter(|context| **context != Context::default());
        if context.is_some() || self.encoded_context().is_some() {
            self.id = CONTEXT.write(&self.id, context).into();
        }
    }

    pub(super) fn id_hash(&self) -> IdHash {
        let seed = match &self.body {
            Body::Exposure { .. } => 0,
            Body::Outcome { metric, .. } => xxh3_64_with_seed(metric.as_bytes(), 1),
        };
        let hash = xxh3_128_with_seed(self.sent_id().as_bytes(), seed).to_le_bytes();
        std::array::from_fn(|at| hash[at])
    }

    pub(super) fn stamp(&self) -> Stamp {
        let (name, number) = match &self.body {
            // A retry may get another default version.
            Body::Exposure {
                flag,
                variant,
                experiment,
                ..
            } => {
                let experiment = experiment.as_deref().unwrap_or_default();
                (
                    variant,
                    xxh3_64_with_seed(flag.as_bytes(), xxh3_64_with_seed(experiment.as_bytes(), 0)),
                )
            }
            Body::Outcome { metric, value } => (metric, value.to_bits()),
        };
        let content = xxh3_64_with_seed(
            self.subject_key.as_bytes(),
            xxh3_64_with_seed(name.as_bytes(), number),
        );
        Stamp((self.time_ms << 16 | content & 0xffff).to_le_bytes())
    }

    /// The approximate encoded size.
    pub(super) fn bytes(&self) -> usize {
        const FIXED: usize = 58;
        let body = match &self.body {
            Body::Exposure {
                flag,
                variant,
                experiment,
                at,
                ..
            } => {
                let texts = [flag, variant].into_iter().chain(experiment).chain(at);
                texts.map(SmolStr::len).sum()
            }
            Body::Outcome { metric, .. } => metric.len(),
        };
        FIXED + self.id.len() + self.environment.len() + self.subject_key.len() + body
    }

    /// The time in RFC 3339, if it is known.
    pub fn time(&self) -> Option<String> {
        let time = Timestamp::from_millisecond(self.time_ms.try_into().ok()?).ok()?;
        (self.time_ms > 0).then(|| format!("{time:.3}"))
    }

    /// An exposure of flag `f`, for tests.
    #[cfg(test)]
    pub(crate) fn exposure(id: &str, environment: &str, variant: &str) -> Self {
        Self {
            id: id.into(),
            environment: environment.into(),
            subject_key: "s".into(),
            time_ms: 0,
            corrects: None,
            body: Body::Exposure {
                flag: "f".into(),
                variant: variant.into(),
                version: 1,
                experiment: None,
                at: None,
            },
        }
    }
}

impl From<legacy::Exposure> for Event {
    fn from(old: legacy::Exposure) -> Self {
        Self {
            id: old.id.into(),
            environment: old.environment.into(),
            subject_key: old.subject_key.into(),
            time_ms: old.at.as_deref().and_then(parse_time).unwrap_or(0),
            corrects: None,
            body: Body::Exposure {
                flag: old.flag.into(),
                variant: old.variant.into(),
                version: old.version,
                experiment: old.experiment.map(Into::into),
                at: old.at.map(Into::into),
            },
        }
    }
}

/// Parses an RFC 3339 time after 1970 into Unix milliseconds.
pub fn parse_time(text: &str) -> Option<u64> {
    let ms = text.parse::<Timestamp>().ok()?.as_millisecond();
    u64::try_from(ms).ok().filter(|ms| *ms > 0)
}
