//! `pennon metric create`.

use clap::{Args, Subcommand};
use pennon_client::api::ObjectName;
use pennon_raft_store::command::Kind;
use serde_json::json;

use crate::commands::write::{self, WriteArgs};
use crate::failure::Failure;
use crate::input::values::{seconds, set_given};
use crate::remote::connection::Asking;

#[derive(Debug, Subcommand)]
pub enum MetricVerb {
    /// Create a metric
    #[command(after_help = "Examples:
  pennon metric create purchase --kind conversion --window 7d
  pennon metric create revenue --kind sum --cap 500
  pennon metric create errors --kind count --direction decrease
  pennon metric create week-2 --kind conversion --event visit --delay 7d --window 7d
  pennon metric create error-rate --kind count --event errors --denominator requests --direction decrease")]
    Create(Box<CreateMetric>),
}

#[derive(Args, Debug, serde::Serialize)]
pub struct CreateMetric {
    /// Key of the metric
    #[serde(skip)]
    key: String,
    /// A subject's value: whether it has any event, the number of its events, or the sum of their values
    #[arg(long, value_parser = ["conversion", "count", "sum"])]
    kind: String,
    /// Which change is an improvement
    #[arg(long, value_parser = ["increase", "decrease"], default_value = "increase")]
    direction: String,
    /// Count only events within this time after the first exposure or the delay, such as 72h or 7d [default: no limit]
    #[arg(long = "window", value_name = "DURATION", value_parser = seconds)]
    window_seconds: Option<u32>,
    /// Ignore events until this long after the first exposure, such as 7d for week-two retention
    #[arg(long = "delay", value_name = "DURATION", value_parser = seconds)]
    delay_seconds: Option<u32>,
    /// The name of the outcomes to read, which several metrics can share [default: the key]
    #[arg(long, value_name = "NAME")]
    event: Option<String>,
    /// Divide by the total of this other metric, instead of by the number of subjects
    #[arg(long, value_name = "METRIC")]
    denominator: Option<String>,
    /// Minimum sum per subject, 0 or less [default: the negative of the cap]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    floor: Option<serde_json::Number>,
    /// Maximum count or sum per subject
    #[arg(long, value_name = "NUMBER")]
    cap: Option<serde_json::Number>,
    /// Let the guard of a rollout use events from browser tokens, which anyone can forge
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    browser_events: bool,
    /// What the metric means
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    #[serde(skip)]
    why: WriteArgs,
}

impl MetricVerb {
    pub(super) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        let Self::Create(options) = self;
        let mut value = json!({});
        set_given(&mut value, &json!(options));
        let metric = ObjectName::new(Kind::Metric.as_str(), None, &options.key);
        write::create(asking, &metric, &value, &options.why).await
    }
}
