//! `pennon experiment results`.

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use pennon_client::admin::Response;
use pennon_client::api::{ExperimentResults, ops};
use pennon_editing::present::results::labelled;
use pennon_editing::present::results_csv;
use tokio::time::{Instant, sleep};

use super::{Backend, Target, percentage};
use crate::failure::Failure;
use crate::input::values::past_moment;
use crate::output::results;
use crate::output::terminal::shown;
use crate::remote::connection::CliContext;
use crate::remote::describe;

/// The time before the first line of progress, and between the others.
const PROGRESS_AFTER: Duration = Duration::from_secs(3);
const PROGRESS_EVERY: Duration = Duration::from_secs(10);
/// The pause between polls, and an allowance for their time on the network.
const POLL: Duration = Duration::from_millis(500);

#[derive(Args, Debug)]
pub struct Results {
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
    /// Accept results that the node computed up to this long ago [default: compute them now]
    #[arg(long, value_name = "DURATION", value_parser = pennon_editing::duration::parse)]
    max_age: Option<Duration>,
    /// Print CSV, with a row for each metric and variant
    #[arg(long, conflicts_with = "output")]
    csv: bool,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Exploratory results")]
struct Selection {
    /// Also show these metrics; they have no part in the verdict
    #[arg(long, value_name = "METRIC,...")]
    metric: Vec<String>,
    /// Only the subjects that were first exposed at this time or later
    #[arg(long, value_name = "TIME", value_parser = past_moment)]
    since: Option<String>,
    /// Only the subjects that were first exposed before this time
    #[arg(long, value_name = "TIME", value_parser = past_moment)]
    until: Option<String>,
    /// Leave out these subject keys
    #[arg(long, value_name = "KEY,...")]
    exclude: Vec<String>,
    /// Leave out the members of a segment
    #[arg(long, value_name = "SEGMENT")]
    exclude_segment: Option<String>,
}

impl Results {
    pub(super) async fn run(&self, context: &CliContext) -> Result<(), Failure> {
        let began = Instant::now();
        let progress = async {
            sleep(PROGRESS_AFTER).await;
            loop {
                let seconds = began.elapsed().as_secs();
                context
                    .terminal
                    .note(format!("computing the results: {seconds} s so far"));
                sleep(PROGRESS_EVERY).await;
            }
        };
        let body = tokio::select! {
            fetched = self.fetch(context, began) => fetched,
            never = progress => never,
        }?;
        if !self.csv {
            let flag = describe::definition(context, &body.flag).await;
            let labelled = labelled(flag.as_ref(), (*body).clone());
            return context.print(&body, results::render(&context.terminal, &labelled));
        }
        for warning in &body.warnings {
            context
                .terminal
                .note(format!("warning: {}", shown(warning)));
        }
        let text = results_csv::text(&body);
        let text = if io::stdout().is_terminal() {
            shown(&text)
        } else {
            text
        };
        context.terminal.line(text.trim_end())
    }

    /// A computation can outlast a request. Further requests then ask for results that are no older than the first one allowed.
    async fn fetch(
        &self,
        context: &CliContext,
        began: Instant,
    ) -> Result<Response<ExperimentResults>, Failure> {
        let listed = |keys: &[String]| Some(keys.join(",")).filter(|keys| !keys.is_empty());
        let selection = &self.selection;
        let mut max_age = self.max_age;
        loop {
            let get = ops::GetExperimentResults::new(&self.target.env.env, &self.target.key)
                .backend(self.backend.backend.as_deref())
                .phase(self.phase)
                .max_age(max_age)
                .metric(listed(&selection.metric).as_deref())
                .exposed_since(selection.since.as_deref())
                .exposed_until(selection.until.as_deref())
                .exclude(listed(&selection.exclude).as_deref())
                .exclude_segment(selection.exclude_segment.as_deref())
                .effect(self.target_effect.map(|percent| percent / 100.0));
            let results = context.call(get).await?;
            if results.computing.is_none() {
                return Ok(results);
            }
            sleep(POLL).await;
            max_age = Some(self.max_age.unwrap_or_default() + began.elapsed() + POLL);
        }
    }
}
