//! `pennon metric create`.

use clap::Subcommand;
use pennon_raft_store::command::ObjectKind;
use serde_json::{Value, json};

use crate::cli::commands::write::{self, ReasonArgs};
use crate::cli::failure::Failure;
use crate::cli::input::values::seconds;
use crate::cli::remote::connection::Asking;
use crate::cli::remote::place::Place;

#[derive(Debug, Subcommand)]
pub(crate) enum MetricVerb {
    /// Create a metric
    #[command(after_help = "Examples:
  pennon metric create purchase --kind conversion --window 7d
  pennon metric create revenue --kind sum --cap 500
  pennon metric create errors --kind count --direction decrease")]
    Create {
        /// Key of the metric
        key: String,
        /// A subject's value: whether it has any event, the number of its events, or the sum of their values
        #[arg(long, value_parser = ["conversion", "count", "sum"])]
        kind: String,
        /// Which change is an improvement
        #[arg(long, value_parser = ["increase", "decrease"], default_value = "increase")]
        direction: String,
        /// Count only events within this time after the first exposure, such as 72h or 7d [default: no limit]
        #[arg(long, value_name = "TIME", value_parser = seconds)]
        window: Option<u32>,
        /// Maximum count or sum per subject; its negative is the minimum
        #[arg(long, value_name = "NUMBER")]
        cap: Option<serde_json::Number>,
        /// Let the guard of a rollout use events from browser tokens, which anyone can forge
        #[arg(long)]
        browser_events: bool,
        /// What the metric means
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        why: ReasonArgs,
    },
}

impl MetricVerb {
    pub(super) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        let Self::Create {
            key,
            kind,
            direction,
            window,
            cap,
            browser_events,
            description,
            why,
        } = self;
        let mut value = json!({
            "kind": kind,
            "direction": direction,
            "window_seconds": window,
            "cap": cap,
            "description": description,
            "browser_events": browser_events.then_some(true),
        });
        if let Value::Object(fields) = &mut value {
            fields.retain(|_, field| !field.is_null());
        }
        write::create(
            asking,
            &Place::new(ObjectKind::Metric, None, &key),
            &value,
            &why,
        )
        .await
    }
}
