//! What an experiment measures.

use pennon_evaluator::{Fault, FlagKey, KEY_LEN_MAX};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::event_filter::check_filter;
use super::{EventCondition, StoredValue, require};

/// Turns the outcome events of a subject into one number.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Metric {
    /// conversion: 1 if there is any event. count: the number of events. sum: the sum of their values.
    pub kind: MetricKind,
    /// Which change is an improvement. Default: increase.
    #[serde(default)]
    pub direction: MetricDirection,
    /// Count only events within this time after the first exposure or the delay. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window_seconds: Option<u32>,
    /// The maximum count or sum per subject, which limits the effect of outliers. Its negative is the minimum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cap: Option<f64>,
    /// What the metric means.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Whether a rollout's guard also uses events from browser tokens, which anyone can forge. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub browser_events: bool,
    /// The name of the outcomes that it reads. Default: the metric's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
    /// The minimum count or sum per subject. Default: the negative of the cap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floor: Option<f64>,
    /// Count only events from this time after the first exposure on. The window begins then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_seconds: Option<u32>,
    /// Another metric. This one is then the ratio of its total to that one's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub denominator: Option<String>,
    /// Count only events whose value is above this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub above: Option<f64>,
    /// Confirms that a conversion or count means any event, even if the values look like 0 for no and 1 for yes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub any_event: bool,
    /// Count only events whose attributes match all of these. Outcomes keep an attribute from the time that a metric names it.
    #[serde(rename = "where", default, skip_serializing_if = "Vec::is_empty")]
    pub filter: Vec<EventCondition>,
}

/// How a metric combines the events of a subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[expect(
    missing_docs,
    reason = "documented on the field, so that the schema is a plain enum"
)]
pub enum MetricKind {
    #[default]
    Conversion,
    Count,
    Sum,
}

/// The desirable direction of a metric.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[expect(
    missing_docs,
    reason = "documented on the field, so that the schema is a plain enum"
)]
pub enum MetricDirection {
    #[default]
    Increase,
    Decrease,
}

impl Metric {
    /// The maximum value per subject. A conversion is a count capped at 1.
    pub fn limit(&self) -> Option<f64> {
        if self.kind == MetricKind::Conversion {
            Some(1.0)
        } else {
            self.cap
        }
    }

    /// The minimum value per subject.
    pub fn minimum(&self) -> Option<f64> {
        self.floor.or(self.limit().map(|limit| -limit))
    }

    /// Whether it counts events of the value 0, and nobody has confirmed that.
    pub fn may_miscount_zeros(&self) -> bool {
        self.kind != MetricKind::Sum && self.above.is_none() && !self.any_event
    }

    /// The name of the outcomes that it reads, if it has this key.
    pub fn event<'a>(&'a self, key: &'a str) -> &'a str {
        self.event.as_deref().unwrap_or(key)
    }
}

impl StoredValue for Metric {
    fn check(&self) -> Result<(), Fault> {
        require(
            self.window_seconds != Some(0),
            "/window_seconds",
            "must be at least one second",
        )?;
        require(
            self.cap.is_none_or(|cap| cap > 0.0),
            "/cap",
            "must be greater than 0",
        )?;
        require(
            self.cap.is_none() || self.kind != MetricKind::Conversion,
            "/cap",
            "applies only to count and sum metrics",
        )?;
        require(
            self.floor.is_none() || self.kind == MetricKind::Sum,
            "/floor",
            "applies only to sum metrics",
        )?;
        // A higher floor would give a value to subjects without any event.
        require(
            self.floor.is_none_or(|floor| floor <= 0.0),
            "/floor",
            "must be 0 or less",
        )?;
        require(
            self.delay_seconds != Some(0),
            "/delay_seconds",
            "must be at least one second",
        )?;
        require(
            self.above.is_none() || !self.any_event,
            "/any_event",
            "cannot be combined with a threshold",
        )?;
        if let Some(Err(why)) = self.event.as_deref().map(check_event_name) {
            return Err(Fault::new("/event", why));
        }
        if let Some(Err(why)) = self.denominator.as_deref().map(FlagKey::try_from) {
            return Err(Fault::new("/denominator", why.to_string()));
        }
        check_filter(&self.filter)
    }
}

pub(crate) fn check_event_name(name: &str) -> Result<(), String> {
    if (1..=KEY_LEN_MAX).contains(&name.len())
        && name.trim() == name
        && !name.contains(char::is_control)
    {
        return Ok(());
    }
    Err(format!(
        "must have 1 to {KEY_LEN_MAX} bytes, without control characters or surrounding spaces"
    ))
}
