//! Waits for a live review and shows it. With `--max-moved`, it decides whether the write goes on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use clap::Args;
use pennon_client::api::{DryRun, LiveEnvironment, LiveFlag, LiveReview, WriteOperation, ops};
use pennon_editing::live::DURATION_MAX;
use pennon_editing::live::gate::{Gate, Objection};
use pennon_editing::time::moment;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::failure::{Exit, Failure};
use crate::input::values::percent;
use crate::output::terminal::{SHOWN_MAX, add_to_result, cut, is_interactive, shown, some_of};
use crate::remote::connection::CliContext;
use serde_json::json;

/// Before a question, unless `--live` says otherwise.
const QUESTION_WAIT: Duration = Duration::from_secs(3);
/// Every chosen process has reported by then, also through a relay. An earlier verdict would rest on the quickest.
const GATE_WAIT_MIN: Duration = Duration::from_secs(3);
const GATE_WAIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(900);
/// So many independent reads show a move of 1% with a probability of 95%.
const READS_MIN: u64 = 300;

#[derive(Args, Clone, Copy, Debug, Default)]
pub struct LiveWaitArgs {
    /// Have clients evaluate the change for this long, and show which of their reads it would move [default: 3s before a question]
    #[arg(long, value_name = "DURATION", value_parser = wait, help_heading = "Review")]
    live: Option<Duration>,
}

#[derive(Args, Clone, Debug, Default)]
pub struct LiveArgs {
    #[command(flatten)]
    wait: LiveWaitArgs,

    /// Refuse the change, with exit code 7, if it moves more than this share of a service's reads. Waits up to --live, or 60s
    #[arg(long, value_name = "PERCENT", value_parser = share, help_heading = "Review")]
    max_moved: Option<f64>,

    /// Let --max-moved stop a change only on evidence, so that a quiet service stops nothing. It then also stops a larger move of all subjects, and a rule whose attribute no read has
    #[arg(
        long,
        requires = "max_moved",
        conflicts_with = "min_reads",
        help_heading = "Review"
    )]
    evidence: bool,

    /// Let --max-moved judge a new rule that waits for $now as if its time had come, like a change with --at
    #[arg(long, requires = "max_moved", help_heading = "Review")]
    include_future: bool,

    /// An attribute that few subjects have, so that --evidence passes a rule for it although no read has it; may be repeated
    #[arg(
        long,
        value_name = "NAME",
        requires = "evidence",
        help_heading = "Review"
    )]
    rare_attribute: Vec<String>,

    /// An environment that --max-moved does not judge, such as staging; may be repeated
    #[arg(
        long,
        value_name = "ENV",
        requires = "max_moved",
        help_heading = "Review"
    )]
    ignore_env: Vec<String>,

    /// Reads that --max-moved needs of each service [default: 300]
    #[arg(
        long,
        value_name = "N",
        requires = "max_moved",
        help_heading = "Review"
    )]
    min_reads: Option<u64>,

    /// A service that --max-moved does not judge, such as a nightly job; may be repeated
    #[arg(
        long,
        value_name = "SERVICE",
        requires = "max_moved",
        help_heading = "Review"
    )]
    ignore_service: Vec<String>,
}

fn wait(text: &str) -> Result<Duration, String> {
    let longest = format!(
        "a live review lasts less than {} minutes",
        DURATION_MAX.as_secs() / 60
    );
    Some(pennon_editing::duration::parse(text)?)
        .filter(|wait| *wait < DURATION_MAX)
        .ok_or(longest)
}

fn share(text: &str) -> Result<f64, &'static str> {
    percent(text)
        .ok()
        .filter(|share| (0.0..=100.0).contains(share))
        .ok_or("expected a percentage from 0% to 100%")
}

impl From<LiveWaitArgs> for LiveArgs {
    fn from(wait: LiveWaitArgs) -> Self {
        Self {
            wait,
            ..Self::default()
        }
    }
}

impl LiveArgs {
    pub(crate) fn is_gate(&self) -> bool {
        self.max_moved.is_some()
    }

    pub(crate) fn is_given(&self) -> bool {
        self.is_gate() || self.wait.live.is_some()
    }

    fn objections(&self, gate: Gate<'_>, review: &LiveReview) -> Vec<Objection> {
        match self.evidence {
            true => gate.evidence_with(review, &self.rare_attribute),
            false => gate.objections(review),
        }
    }

    /// For a write that cannot be reviewed. A gate then fails.
    pub(crate) fn skip(&self, context: &CliContext, why: &str) -> Result<(), Failure> {
        let text = format!("no live review: {why}");
        if self.is_gate() {
            return Err(refused().hint(text));
        }
        if self.is_given() {
            context.terminal.note(text);
        }
        Ok(())
    }

    /// Reviews a write, if the options say so or a question follows. Fails if the gate does.
    pub(crate) async fn of_write(
        &self,
        context: &CliContext,
        operation: impl WriteOperation + Clone,
        asks: bool,
    ) -> Result<Option<LiveReview>, Failure> {
        let first_lifts = OnceLock::new();
        let poll = async || {
            let preview = context
                .question(
                    DryRun::new(operation.clone())
                        .live()
                        .future(self.include_future),
                )
                .await?
                .into_inner();
            let known = first_lifts.get_or_init(|| preview.warnings.clone());
            if let Some(lift) = preview.warnings.iter().find(|lift| !known.contains(lift)) {
                let text = "a flag was disabled during the live review, so nothing was changed";
                return Err(Failure::new(Exit::Conflict, text).hint(&lift.message)); // I14
            }
            preview
                .live
                .ok_or_else(|| Failure::other("the node returned no live review"))
        };
        self.run(context, asks, poll).await
    }

    pub(crate) async fn of_pending(
        &self,
        context: &CliContext,
        id: &str,
        asks: bool,
    ) -> Result<(), Failure> {
        let poll = async || {
            Ok(context
                .question(
                    ops::ReviewPendingLive::new(id).future(self.include_future.then_some(true)),
                )
                .await?
                .into_inner())
        };
        self.run(context, asks, poll).await.map(drop)
    }

    /// A pass must not read as if it covered the whole change.
    pub(crate) fn unjudged(&self, review: &LiveReview) -> Vec<String> {
        if !self.is_gate() {
            return Vec::new();
        }
        let named = |is_meant: &dyn Fn(&LiveEnvironment, &LiveFlag) -> bool| {
            let names = review.environments.iter().flat_map(|environment| {
                let flags = environment
                    .flags
                    .iter()
                    .filter(|flag| flag.gated && is_meant(environment, flag));
                flags.map(|flag| format!("{} in {}", flag.flag, environment.environment))
            });
            Some(some_of(&Vec::from_iter(names), SHOWN_MAX)).filter(|names| !names.is_empty())
        };
        let option = "--include-future";
        let notes = [
            named(&|environment, flag| {
                flag.unjudged.is_some() || environment.state == "unavailable"
            })
            .map(|flags| format!("the gate passes without the reads of {flags}")),
            named(&|_, flag| flag.starts_at.is_some() && !self.include_future).map(|flags| {
                format!("the gate judges the later start of {flags} only with {option}")
            }),
        ];
        notes.into_iter().flatten().collect()
    }

    async fn run(
        &self,
        context: &CliContext,
        asks: bool,
        poll: impl AsyncFn() -> Result<LiveReview, Failure>,
    ) -> Result<Option<LiveReview>, Failure> {
        let gate = self.max_moved.map(|moved_percent_max| Gate {
            moved_percent_max,
            reads_min: self.min_reads.unwrap_or(READS_MIN),
            ignored: &self.ignore_service,
        });
        let poll = async || {
            let mut review = poll().await?;
            review
                .environments
                .retain(|one| !self.ignore_env.contains(&one.environment));
            Ok(review)
        };
        let mut latest = None;
        match self.wait.live.or(gate.map(|_| GATE_WAIT)) {
            Some(Duration::ZERO) if gate.is_none() => {}
            Some(wait) => {
                if is_interactive() {
                    context
                        .terminal
                        .note(format!("counting reads for up to {} s", wait.as_secs()));
                }
                watch(poll, wait, gate.map(|gate| (self, gate)), &mut latest).await?;
            }
            None if asks => {
                // Nobody asked for it, so only a conflict fails the command, and nothing holds up the question.
                let watching = watch(poll, QUESTION_WAIT, None, &mut latest);
                match timeout_at(Instant::now() + QUESTION_WAIT, watching).await {
                    Ok(Err(why)) if why.exit() == Exit::Conflict => return Err(why),
                    _ if latest.is_some() => {}
                    Ok(Err(why)) => context
                        .terminal
                        .note(shown(&format!("no live review: {}", why.refusal().detail))),
                    _ => context
                        .terminal
                        .note("no live review: the node did not respond in time"),
                }
            }
            None => {}
        }
        let Some(review) = latest else {
            return Ok(None);
        };
        if context.terminal.is_table() {
            for line in lines(&review, self.is_gate()) {
                context.terminal.note(shown(&line));
            }
            if review.environments.is_empty() && self.is_given() && self.ignore_env.is_empty() {
                context
                    .terminal
                    .note("no live review: this gives no flag other rules or values now");
            }
        }
        add_to_result("live", json!(review));
        let objections = gate.map_or_else(Vec::new, |gate| self.objections(gate, &review));
        if objections.is_empty() {
            let quiet = Vec::from_iter(
                gate.into_iter()
                    .flat_map(|gate| gate.quiet_services(&review).0),
            );
            if !quiet.is_empty() {
                context.terminal.note(shown(&format!(
                    "note: the gate passes, with few or no reads from {}",
                    quiet.join(", ")
                )));
            }
            for text in self.unjudged(&review) {
                context.terminal.note(shown(&format!("note: {text}")));
            }
            return Ok(Some(review));
        }
        let lacks_reads = objections.iter().any(|one| one.lacks_reads);
        let mut hints = Vec::from_iter(objections.into_iter().take(SHOWN_MAX).map(|one| one.text));
        if lacks_reads {
            hints.push("With --evidence, a quiet service stops nothing.".into());
        }
        Err(hints.into_iter().fold(refused(), Failure::hint))
    }
}

fn refused() -> Failure {
    Failure::new(Exit::CheckFailed, "the change does not pass --max-moved")
}

/// Polls until the time is up, or waiting is of no more use.
async fn watch(
    poll: impl AsyncFn() -> Result<LiveReview, Failure>,
    wait: Duration,
    gate: Option<(&LiveArgs, Gate<'_>)>,
    latest: &mut Option<LiveReview>,
) -> Result<(), Failure> {
    let deadline = Instant::now() + wait;
    loop {
        let began = Instant::now();
        let review = latest.insert(poll().await?);
        let mut running = review
            .environments
            .iter()
            .filter(|one| one.state != "unavailable");
        let is_done = match gate {
            None => running.next().is_none(),
            Some((options, gate)) => {
                let objections = options.objections(gate, review);
                let (_, expects_reads) = gate.quiet_services(review);
                let is_decided = match objections.is_empty() {
                    true => !expects_reads,
                    false => objections.iter().any(|one| one.is_final),
                };
                let mut gated = running.filter(|one| one.flags.iter().any(|flag| flag.gated));
                // A pass looks for longer, so that it does not fall between two bursts of a job.
                let least = if objections.is_empty() {
                    GATE_WAIT_MIN.max(wait / 3)
                } else {
                    GATE_WAIT_MIN
                };
                gated.all(|one| one.seconds >= least.as_secs()) && is_decided
            }
        };
        if is_done || began >= deadline {
            return Ok(());
        }
        sleep_until(deadline.min(began + POLL_INTERVAL)).await;
    }
}

pub(super) fn lines(review: &LiveReview, is_gate: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for environment in &review.environments {
        let name = &environment.environment;
        let seconds = environment.seconds;
        for flag in &environment.flags {
            let starts = flag.starts_at.iter();
            lines.extend(starts.map(|at| {
                format!(
                    "{} in {name}: a new rule starts at {}",
                    flag.flag,
                    moment(at)
                )
            }));
        }
        if let Some(reason) = &environment.reason
            && environment.state != "ended"
        {
            lines.push(format!("no live review in {name}: {reason}"));
            continue;
        }
        let mut unread = Vec::new();
        let mut unjudged = BTreeMap::<_, Vec<_>>::new();
        for flag in &environment.flags {
            if is_gate && !flag.gated {
                lines.push(format!(
                    "{} in {name}: not gated, because the changed flag is off afterwards",
                    flag.flag
                ));
            } else if let Some(reason) = &flag.unjudged {
                unjudged.entry(reason).or_default().push(flag.flag.clone());
            } else if flag.services.iter().all(|line| line.reads == 0) {
                unread.push(flag);
            } else {
                lines.push(format!("{} in {name}, live for {seconds} s:", flag.flag));
                lines.extend(service_lines(flag));
            }
        }
        if !unread.is_empty() {
            let flags = Vec::from_iter(unread.iter().map(|flag| flag.flag.clone()));
            lines.push(format!(
                "{} in {name}, live for {seconds} s: no reads ({})",
                some_of(&flags, 3),
                why_unread(&unread)
            ));
        }
        for (reason, flags) in unjudged {
            lines.push(format!(
                "no live review of {} in {name}: {reason}",
                some_of(&flags, SHOWN_MAX)
            ));
        }
        lines.extend(
            environment
                .more_flags
                .map(|count| format!("no live review of {count} more flags in {name}")),
        );
        let missing = environment.missing_members.iter();
        lines.extend(missing.map(|member| format!("The counts of node {member} are missing.")));
    }
    lines
}

fn service_lines(flag: &LiveFlag) -> Vec<String> {
    let labels = flag
        .services
        .iter()
        .map(|line| shown(&line.service) + if line.bulk { " (bulk)" } else { "" });
    let width = labels
        .clone()
        .map(|label| label.chars().count())
        .max()
        .unwrap_or(0);
    let mut lines = Vec::from_iter(flag.summary.iter().map(|summary| format!("  {summary}")));
    lines.extend(
        labels
            .zip(&flag.services)
            .map(|(label, line)| format!("  {label:width$}  {}", line.summary)),
    );
    lines
}

fn why_unread(flags: &[&LiveFlag]) -> String {
    let services =
        flags
            .iter()
            .flat_map(|flag| &flag.services)
            .map(|line| match line.not_covered {
                true => format!("{} is {}", line.service, line.summary),
                false => format!("{} is quiet", line.service),
            });
    let mut reasons = BTreeSet::from_iter(services);
    if reasons.is_empty() {
        reasons.extend(flags.iter().filter_map(|flag| flag.summary.clone()));
    }
    cut(&Vec::from_iter(reasons).join("; "), 300)
}
