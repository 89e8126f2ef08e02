//! `pennon metric create` and `edit`.

use clap::{ArgGroup, Args, Subcommand};
use pennon_client::admin::Expected;
use pennon_client::api::ObjectName;
use pennon_raft_store::command::Kind;
use serde_json::json;

use crate::commands::edit::rule::read_conditions;
use crate::commands::live::LiveArgs;
use crate::commands::write::{self, Precondition, WriteArgs};
use crate::failure::Failure;
use crate::input::values::{seconds, set_given};
use crate::remote::connection::CliContext;

#[derive(Debug, Subcommand)]
pub enum MetricVerb {
    /// Create a metric
    #[command(after_help = "Examples:
  pennon metric create purchase --kind conversion --window 7d
  pennon metric create revenue --kind sum --cap 500
  pennon metric create shoe-sales --kind sum --event purchase --where 'category in shoes,boots'
  pennon metric create errors --kind count --direction decrease
  pennon metric create week-2 --kind conversion --event visit --delay 7d --window 7d
  pennon metric create error-rate --kind count --event errors --denominator requests --direction decrease")]
    Create(Box<CreateMetric>),
    /// Change which events a metric counts
    #[command(after_help = "Example:
  pennon metric edit converted --above 0")]
    #[command(group = ArgGroup::new("change").args(["above", "any_event", "conditions", "no_where"]).required(true).multiple(true))]
    Edit {
        /// Key of the metric
        key: String,
        #[command(flatten)]
        counted: Counted,
        /// Remove the conditions of --where
        #[arg(long, conflicts_with = "conditions")]
        no_where: bool,
        #[command(flatten)]
        why: Box<WriteArgs>,
    },
}

#[derive(Args, Debug, serde::Serialize)]
pub struct Counted {
    /// Count only events whose value is above this, such as 0 for a column of 0 and 1
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    above: Option<serde_json::Number>,
    /// Confirm that every event counts, although the values are only 0 and 1
    #[arg(long, conflicts_with = "above")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    any_event: bool,
    /// Count only events whose attribute matches, such as 'category in shoes' or 'quantity >= 2'. If repeated, all must match
    #[arg(long = "where", value_name = "CONDITION")]
    #[serde(skip)]
    conditions: Vec<String>,
}

impl Counted {
    /// Replaces the filter of a metric, if any conditions are given.
    fn set_filter(
        &self,
        context: &CliContext,
        metric: &mut serde_json::Value,
    ) -> Result<(), Failure> {
        if !self.conditions.is_empty() {
            metric["where"] = read_conditions(context, "--where", &self.conditions)?.into();
        }
        Ok(())
    }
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
    #[command(flatten)]
    #[serde(flatten)]
    counted: Counted,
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
    pub(super) async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let name = |key: &str| ObjectName::new(Kind::Metric.as_str(), None, key);
        match self {
            Self::Create(options) => {
                let mut value = json!({});
                set_given(&mut value, &json!(options));
                options.counted.set_filter(context, &mut value)?;
                write::create(context, &name(&options.key), &value, &options.why).await
            }
            Self::Edit {
                key,
                counted,
                no_where,
                why,
            } => {
                let mut metric = context.get(&name(&key)).await?;
                if let Some(fields) = metric.value.as_object_mut() {
                    if counted.above.is_some() || counted.any_event {
                        fields.retain(|field, _| field != "above" && field != "any_event");
                    }
                    if no_where {
                        fields.shift_remove("where");
                    }
                }
                counted.set_filter(context, &mut metric.value)?;
                set_given(&mut metric.value, &json!(counted));
                write::put(
                    context,
                    &name(&key),
                    &metric.value,
                    Some(Precondition::Given(Expected::At(metric.version))),
                    &why,
                    &LiveArgs::default(),
                )
                .await
            }
        }
    }
}
