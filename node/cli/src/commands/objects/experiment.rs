//! `pennon experiment start`, `stop`, `ship` and `results`.

use std::time::Duration;

use clap::{Args, Subcommand};
use pennon_client::api::{
    ExperimentShip, ExperimentStart, ObjectName, Weight, WriteOperation, Written, ops,
};
use pennon_raft_store::command::Kind;

use crate::commands::review::Review;
use crate::commands::write::{self, WriteArgs};
use crate::failure::{Exit, Failure};
use crate::input::values::{EnvArgs, percent, seconds};
use crate::output::results;
use crate::output::terminal::{brief, shown};
use crate::remote::connection::Asking;
use crate::remote::hints;

#[derive(Debug, Subcommand)]
pub enum ExperimentVerb {
    /// Start an experiment, or give metrics to one that a policy already has
    Start(Box<Start>),
    /// End the enrollment of an experiment; its results become final when its windows have closed
    Stop(Ending),
    /// Stop an experiment and serve one variant to its whole audience
    Ship {
        #[command(flatten)]
        ending: Ending,
        /// The variant to serve
        variant: String,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Show the verdict, lift and intervals of an experiment
    Results {
        #[command(flatten)]
        target: Target,
        /// The phase, from 1 [default: the latest]
        #[arg(long, value_name = "N")]
        phase: Option<u32>,
        /// Plan for this lift, such as 5% [default: the experiment's]
        #[arg(long, value_name = "PERCENT", value_parser = percentage)]
        target_effect: Option<f64>,
        #[command(flatten)]
        backend: Backend,
    },
}

#[derive(Args, Debug)]
pub struct Target {
    /// Key of the experiment
    key: String,
    #[command(flatten)]
    env: EnvArgs,
}

#[derive(Args, Debug)]
pub struct Backend {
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
    /// How long to wait for late events after the last window has closed, such as 0s or 7d [default: 2d]
    #[arg(long, value_name = "DURATION", value_parser = pennon_editing::duration::parse)]
    late: Option<Duration>,
    #[command(flatten)]
    why: WriteArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "Example:
  pennon experiment start one-page --flag checkout.new-ui --env production --control off \\
      --metric purchase --metric revenue --traffic 20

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
    /// Reduce variance with CUPED. TIME is the look-back period, 14d if omitted
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "14d", value_parser = seconds)]
    cuped: Option<u32>,
    /// The smallest lift that matters, such as 5%; results say how long it takes to find
    #[arg(long, value_name = "PERCENT", value_parser = percentage)]
    target_effect: Option<f64>,
    /// Subjects, or values of --bucket-by, that each variant needs for a verdict [default: 150]
    #[arg(long, value_name = "N")]
    min_subjects: Option<u64>,
    /// The hypothesis
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    why: WriteArgs,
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
        asking: &Asking,
        operation: impl WriteOperation<Response = Written> + Clone,
        why: &WriteArgs,
        done: &str,
    ) -> Result<(), Failure> {
        let answer = write::send(asking, operation, why).await;
        let option = |pointer: &str| match pointer.strip_prefix('/')? {
            "metrics" => Some("--metric".into()),
            "variant" => Some("VARIANT".into()),
            "cuped_seconds" => Some("--cuped".into()),
            name if name.contains("/breakdowns") => Some("--breakdown".into()),
            name if name.contains("/bucket_by") => Some("--bucket-by".into()),
            name => (!name.contains('/')).then(|| format!("--{}", name.replace('_', "-"))),
        };
        let written = answer.map_err(|failure| failure.with_places(option))?;
        let say = |(_, version)| format!("{} at version {version}", shown(done));
        write::report(asking, &self.key, &written, say)?;
        if asking.terminal.is_table() {
            let command = shown(&hints::command(&self.place(), "results"));
            asking
                .terminal
                .note(format!("To see the results:  {command}"));
        }
        Ok(())
    }
}

impl ExperimentVerb {
    pub(super) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        match self {
            Self::Start(start) => {
                let body = build!(ExperimentStart {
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
                    target_effect: start.target_effect.map(|percent| percent / 100.0)
                });
                let target = &start.target;
                let operation = ops::StartExperiment::new(&target.env.env, &target.key, &body);
                let why = start.why.with_review(Review::Ask { yes: start.yes });
                let started = target.act(asking, operation, &why, "started").await;
                if started
                    .as_ref()
                    .is_err_and(|one| one.exit() == Exit::Conflict)
                    && let Ok(Some(taken)) = asking.find(&target.place()).await
                {
                    let (key, flag) = (&target.key, brief(&taken.value["flag"]));
                    let text =
                        format!("experiment {key} exists on flag {flag}; choose another key");
                    return started.map_err(|failure| failure.reworded(text));
                }
                started
            }
            Self::Stop(ending) => {
                let target = &ending.target;
                let stop = ops::StopExperiment::new(&target.env.env, &target.key)
                    .backend(ending.backend.backend.as_deref())
                    .late(ending.late);
                target.act(asking, stop, &ending.why, "stopped").await
            }
            Self::Ship {
                ending,
                variant,
                yes,
            } => {
                let (target, done) = (&ending.target, format!("shipped {variant}"));
                let body = build!(ExperimentShip { variant });
                let ship = ops::ShipExperiment::new(&target.env.env, &target.key, &body)
                    .backend(ending.backend.backend.as_deref())
                    .late(ending.late);
                target
                    .act(
                        asking,
                        ship,
                        &ending.why.with_review(Review::Ask { yes }),
                        &done,
                    )
                    .await
            }
            Self::Results {
                target,
                phase,
                target_effect,
                backend,
            } => {
                let get = ops::GetExperimentResults::new(&target.env.env, &target.key)
                    .backend(backend.backend.as_deref())
                    .phase(phase)
                    .effect(target_effect.map(|percent| percent / 100.0));
                let body = hints::at(asking, &target.place(), asking.call(get).await).await?;
                asking.print(&body, results::render(&asking.terminal, &body))
            }
        }
    }
}
