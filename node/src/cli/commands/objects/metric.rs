//! `pennon metric create`.

use clap::Subcommand;
use pennon_client::api::ObjectName;
use pennon_raft_store::command::ObjectKind;
use serde_json::{Value, json};

use crate::cli::commands::write::{self, WriteArgs};
use crate::cli::failure::Failure;
use crate::cli::input::values::seconds;
use crate::cli::remote::connection::Asking;

#[derive(Debug, Subcommand)]
pub(crate) enum MetricVerb {
    /// Create a metric
    #[command(after_help = "Examples:
  pennon metric create purchase --kind conversion --window 7d
  pennon metric create revenue --kind sum --cap 500
  pennon metric create errors --kind count --direction decrease
  pennon metric create week-2 --kind conversion --event visit --delay 7d --window 7d
  pennon metric create error-rate --kind count --event errors --denominator requests --direction decrease")]
    Create {
        /// Key of the metric
        key: String,
        /// A subject's value: whether it has any event, the number of its events, or the sum of their values
        #[arg(long, value_parser = ["conversion", "count", "sum"])]
        kind: String,
        /// Which change is an improvement
        #[arg(long, value_parser = ["increase", "decrease"], default_value = "increase")]
        direction: String,
        /// Count only events within this time after the first exposure or the delay, such as 72h or 7d [default: no limit]
        #[arg(long, value_name = "DURATION", value_parser = seconds)]
        window: Option<u32>,
        /// Ignore events until this long after the first exposure, such as 7d for week-two retention
        #[arg(long, value_name = "DURATION", value_parser = seconds)]
        delay: Option<u32>,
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
        browser_events: bool,
        /// What the metric means
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        why: WriteArgs,
    },
}

impl MetricVerb {
    pub(super) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        let Self::Create {
            key,
            kind,
            direction,
            window,
            delay,
            event,
            denominator,
            floor,
            cap,
            browser_events,
            description,
            why,
        } = self;
        let mut value = json!({
            "kind": kind,
            "direction": direction,
            "window_seconds": window,
            "delay_seconds": delay,
            "event": event,
            "denominator": denominator,
            "floor": floor,
            "cap": cap,
            "description": description,
            "browser_events": browser_events.then_some(true),
        });
        if let Value::Object(fields) = &mut value {
            fields.retain(|_, field| !field.is_null());
        }
        let metric = ObjectName::new(ObjectKind::Metric.as_str(), None, &key);
        write::create(asking, &metric, &value, &why).await
    }
}
