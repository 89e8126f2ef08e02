//! `pennon experiment start`, `stop`, `ship` and `results`.

mod results;

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use pennon_client::api::{
    ExperimentEdit, ExperimentShip, ExperimentStart, ObjectName, Weight, WriteOperation, Written,
    ops,
};
use pennon_raft_store::command::Kind;

use crate::commands::edit::rule::read_conditions;
use crate::commands::live::LiveWaitArgs;
use crate::commands::write::{self, WriteArgs};
use crate::failure::{Exit, Failure};
use crate::input::values::{EnvArgs, future_time, percent, seconds};
use crate::output::terminal::{brief, shown};
use crate::remote::connection::CliContext;
use crate::remote::hints;

#[derive(Debug, Subcommand)]
pub enum ExperimentVerb {
    /// Start an experiment, or give metrics to one that a policy already has
    Start(Box<Start>),
    /// Change the traffic or the analysis of an experiment
    #[command(after_help = "Example:
  pennon experiment edit one-page --env production --traffic 50")]
    Edit(Edit),
    /// End an experiment; its results become final when late events have had their time
    Stop(Ending),
    /// Stop an experiment and serve one variant to its whole audience
    Ship {
        #[command(flatten)]
        ending: Ending,
        /// The variant to serve
        variant: String,
    },
    /// Show the verdict, lift and intervals of an experiment
    Results(results::Results),
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("change").args(["traffic", "per_unit", "one_time"]).required(true).multiple(true))]
pub struct Edit {
    #[command(flatten)]
    target: Target,
    /// Percentage of subjects that take part. Raising it keeps the phase
    #[arg(long, value_name = "PERCENT", value_parser = percentage)]
    traffic: Option<f64>,
    /// Compare means per value of the bucketing attribute, instead of per subject
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    per_unit: Option<bool>,
    /// The variant acts once, as an email does, so windows stay open after a stop
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    one_time: Option<bool>,
    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveWaitArgs,
}

#[derive(Args, Debug)]
struct Target {
    /// Key of the experiment
    key: String,
    #[command(flatten)]
    env: EnvArgs,
}

#[derive(Args, Debug)]
struct Backend {
    /// Where to sum the events [default: local, or clickhouse after an eviction]
    #[arg(long, value_parser = ["local", "clickhouse"])]
    backend: Option<String>,
}

#[derive(Args, Debug)]
pub struct Ending {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    backend: Backend,
    /// How long to wait for late events before the results become final, such as 0s or 7d [default: 2d]
    #[arg(long, value_name = "DURATION", value_parser = pennon_editing::duration::parse)]
    late: Option<Duration>,
    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveWaitArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "Example:
  pennon experiment start one-page --flag checkout.new-ui --env production --control off \\
      --metric purchase --metric revenue --until auto --target-effect 5%

The experiment becomes a rule of the flag's policy, after the rules that target particular subjects.")]
pub struct Start {
    #[command(flatten)]
    target: Target,
    /// The flag whose variants are compared
    #[arg(long)]
    flag: String,
    /// The variant that the others are compared with
    #[arg(long, value_name = "VARIANT")]
    control: String,
    /// The metrics; the first one decides the verdict
    #[arg(long, required = true, num_args = 1.., value_delimiter = ',')]
    metric: Vec<String>,
    /// Relative weights, such as off=80,on=20 [default: an even split of all variants]
    #[arg(long, value_name = "VARIANT=N", num_args = 1.., value_delimiter = ',', value_parser = weight)]
    weights: Option<Vec<Weight>>,
    /// Only subjects that match this condition take part, as in pennon rule add. If repeated, all must match
    #[arg(long, value_name = "CONDITION")]
    when: Vec<String>,
    /// When the test ends: a time, or auto for the first whole week with enough subjects for --target-effect
    #[arg(long, value_name = "TIME|auto", value_parser = end)]
    until: Option<String>,
    /// Let harm or a large effect decide before --until, as it does with auto
    #[arg(long, requires = "until")]
    stop_early: bool,
    /// How long to wait for late events after the end, before the results become final [default: 2d]
    #[arg(long, value_name = "DURATION", value_parser = pennon_editing::duration::parse)]
    late: Option<Duration>,
    /// The variant acts once, as an email does, so windows stay open after a stop
    #[arg(long)]
    one_time: bool,
    /// Compare means per value of --bucket-by, instead of per subject
    #[arg(long)]
    per_unit: bool,
    /// Percentage of subjects that take part [default: 100]
    #[arg(long, value_name = "PERCENT", value_parser = percentage)]
    traffic: Option<f64>,
    /// Share no subject with the other experiments of this layer
    #[arg(long)]
    layer: Option<String>,
    /// Keep this segment out
    #[arg(long, value_name = "SEGMENT")]
    holdout: Option<String>,
    /// Bucketing salt [default: derived from the key]
    #[arg(long)]
    salt: Option<String>,
    /// Attribute to hash and to analyze by, such as an organization [default: the subject key]
    #[arg(long, value_name = "ATTRIBUTE")]
    bucket_by: Option<String>,
    /// Up to three attributes to break the results down by; exposures carry their values
    #[arg(long, value_name = "ATTRIBUTE", num_args = 1.., value_delimiter = ',')]
    breakdown: Option<Vec<String>>,
    /// Reduce variance with CUPED. DURATION is the look-back period, 14d if omitted
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "14d", value_parser = seconds)]
    cuped: Option<u32>,
    /// The smallest lift that matters, such as 5%; results say how long it takes to find
    #[arg(long, value_name = "PERCENT", value_parser = percentage)]
    target_effect: Option<f64>,
    /// The first metric's present mean, such as 20%, for the estimate of the length [default: from stored events]
    #[arg(long, value_name = "MEAN", value_parser = mean, allow_negative_numbers = true, requires = "target_effect")]
    baseline: Option<f64>,
    /// The standard deviation of a subject's value, unless the baseline is a conversion rate
    #[arg(long, value_name = "NUMBER", requires = "baseline")]
    baseline_deviation: Option<f64>,
    /// New subjects a day at 100% of the traffic, for the same estimate [default: from stored events or counts]
    #[arg(long, value_name = "N", requires = "target_effect")]
    daily_subjects: Option<u64>,
    /// Count only subjects that have an outcome with this name after their exposure, from that time on
    #[arg(long, value_name = "EVENT")]
    activation: Option<String>,
    /// Subjects, or values of --bucket-by, that each variant needs for a verdict [default: 150]
    #[arg(long, value_name = "N")]
    min_subjects: Option<u64>,
    /// The hypothesis
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveWaitArgs,
}

fn weight(text: &str) -> Result<Weight, &'static str> {
    let parsed = text.rsplit_once('=').and_then(|(variant, weight)| {
        Some(build!(Weight {
            variant: variant.trim().into(),
            weight: weight.trim().trim_end_matches('%').parse().ok()?
        }))
    });
    parsed.ok_or("expected a variant and a whole number, such as on=20")
}

fn mean(text: &str) -> Result<f64, &'static str> {
    let (number, divisor) = match text.strip_suffix('%') {
        Some(percent) => (percent, 100.0),
        None => (text, 1.0),
    };
    match number.trim().parse::<f64>() {
        Ok(number) if number.is_finite() => Ok(number / divisor),
        _ => Err("expected a number such as 12.5, or a percentage such as 20%"),
    }
}

fn end(text: &str) -> Result<String, String> {
    match text {
        "auto" => Ok(text.into()),
        _ => future_time(text),
    }
}

fn percentage(text: &str) -> Result<f64, &'static str> {
    percent(text)
        .ok()
        .filter(|share| (0.01..=100.0).contains(share))
        .ok_or("expected a percentage from 0.01 to 100")
}

impl Target {
    fn place(&self) -> ObjectName {
        let kind = Kind::Experiment.as_str();
        ObjectName::new(kind, Some(&self.env.env), &self.key)
    }

    async fn act(
        &self,
        context: &CliContext,
        operation: impl WriteOperation<Response = Written> + Clone,
        why: &WriteArgs,
        live: LiveWaitArgs,
        done: &str,
    ) -> Result<(), Failure> {
        let answer = write::send(context, operation, why, &live.into()).await;
        let option = |pointer: &str| match pointer.strip_prefix('/')? {
            "metrics" => Some("--metric".into()),
            "variant" => Some("VARIANT".into()),
            "cuped_seconds" => Some("--cuped".into()),
            name if name.contains("/breakdowns") => Some("--breakdown".into()),
            name if name.contains("/bucket_by") => Some("--bucket-by".into()),
            name => (!name.contains('/')).then(|| format!("--{}", name.replace('_', "-"))),
        };
        let Some(written) = answer.map_err(|failure| failure.with_places(option))? else {
            return Ok(());
        };
        let say = |(_, version)| format!("{} at version {version}", shown(done));
        write::report(context, &self.key, &written, say)?;
        if context.terminal.is_table() {
            let command = shown(&hints::command(&self.place(), "results"));
            context
                .terminal
                .note(format!("To see the results:  {command}"));
        }
        Ok(())
    }
}

impl ExperimentVerb {
    pub(super) async fn run(self, context: &CliContext) -> Result<(), Failure> {
        match self {
            Self::Start(start) => {
                let when = read_conditions(context, "--when", &start.when)?;
                let late_seconds = start
                    .late
                    .map(|late| late.as_secs().try_into().unwrap_or(u32::MAX));
                let body = build!(ExperimentStart {
                    when: Some(when).filter(|when| !when.is_empty()),
                    until: start.until,
                    stop_early: start.stop_early.then_some(true),
                    late_seconds,
                    one_time: start.one_time.then_some(true),
                    per_unit: start.per_unit.then_some(true),
                    flag: start.flag,
                    control: start.control,
                    metrics: start.metric,
                    weights: start.weights,
                    traffic: start.traffic,
                    layer: start.layer,
                    holdout: start.holdout,
                    salt: start.salt,
                    min_subjects: start.min_subjects,
                    description: start.description,
                    bucket_by: start.bucket_by,
                    breakdowns: start.breakdown,
                    cuped_seconds: start.cuped,
                    activation: start.activation,
                    baseline: start.baseline,
                    baseline_deviation: start.baseline_deviation,
                    daily_subjects: start.daily_subjects.map(|count| count as f64),
                    target_effect: start.target_effect.map(|percent| percent / 100.0)
                });
                let target = &start.target;
                let operation = ops::StartExperiment::new(&target.env.env, &target.key, &body);
                let started = target
                    .act(context, operation, &start.why, start.live, "started")
                    .await;
                if started
                    .as_ref()
                    .is_err_and(|one| one.exit() == Exit::Conflict)
                    && let Ok(Some(taken)) = context.find(&target.place()).await
                {
                    let (key, flag) = (&target.key, brief(&taken.value["flag"]));
                    let text =
                        format!("experiment {key} exists on flag {flag}; choose another key");
                    return started.map_err(|failure| failure.reworded(text));
                }
                started
            }
            Self::Edit(edit) => {
                let body = build!(ExperimentEdit {
                    traffic: edit.traffic,
                    per_unit: edit.per_unit,
                    one_time: edit.one_time
                });
                let operation =
                    ops::EditExperiment::new(&edit.target.env.env, &edit.target.key, &body);
                edit.target
                    .act(context, operation, &edit.why, edit.live, "edited")
                    .await
            }
            Self::Stop(ending) => {
                let target = &ending.target;
                let stop = ops::StopExperiment::new(&target.env.env, &target.key)
                    .backend(ending.backend.backend.as_deref())
                    .late(ending.late);
                target
                    .act(context, stop, &ending.why, ending.live, "stopped")
                    .await
            }
            Self::Ship { ending, variant } => {
                let (target, done) = (&ending.target, format!("shipped {variant}"));
                let body = build!(ExperimentShip { variant });
                let ship = ops::ShipExperiment::new(&target.env.env, &target.key, &body)
                    .backend(ending.backend.backend.as_deref())
                    .late(ending.late);
                target
                    .act(context, ship, &ending.why, ending.live, &done)
                    .await
            }
            Self::Results(results) => results.run(context).await,
        }
    }
}
