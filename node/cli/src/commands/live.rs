//! Waits for a live review and shows it. With `--max-moved`, it decides whether the write goes on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use pennon_client::api::{LiveFlag, LiveReview, ops};
use pennon_editing::live::DURATION_MAX;
use pennon_editing::live::gate::Gate;
use pennon_editing::time::moment;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::failure::{Exit, Failure};
use crate::input::values::percent;
use crate::output::terminal::{SHOWN_MAX, cut, is_interactive, shown, some_of};
use crate::remote::connection::CliContext;

/// Before a question, unless `--live` says otherwise.
const QUESTION_WAIT: Duration = Duration::from_secs(3);
/// Every chosen process has reported by then, also through a relay. An earlier verdict would rest on the quickest.
const GATE_WAIT_MIN: Duration = Duration::from_secs(3);
const GATE_WAIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(900);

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

    /// Refuse the change, with exit code 7, if it moves more than this share of subjects or of a service's reads, or no read has the attribute of a new rule. Waits up to --live, or 60s
    #[arg(long, value_name = "PERCENT", value_parser = share, help_heading = "Review")]
    max_moved: Option<f64>,

    #[arg(long, hide = true)]
    evidence: bool,

    #[arg(long, hide = true)]
    include_future: bool,

    /// An attribute that few subjects have, so that --max-moved passes a rule for it although no read has it; may be repeated
    #[arg(
        long,
        value_name = "NAME",
        requires = "max_moved",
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

    /// Also refuse the change unless each service has given this many reads, such as 300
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

    fn gate(&self) -> Option<Gate<'_>> {
        Some(Gate {
            moved_percent_max: self.max_moved?,
            reads_min: self.min_reads,
            rare: &self.rare_attribute,
            ignored: &self.ignore_service,
        })
    }

    /// Counts the reads of a stored change, if the options say so, and prints them.
    pub(crate) async fn of_pending(
        &self,
        context: &CliContext,
        id: &str,
    ) -> Result<Option<LiveReview>, Failure> {
        let poll = async || {
            let counted = context.question(ops::ReviewPendingLive::new(id)).await?;
            Ok(counted.into_inner())
        };
        self.count(context, false, poll).await
    }

    /// A pass must not read as if it covered the whole change.
    pub(crate) fn unjudged(&self, review: &LiveReview) -> Vec<String> {
        let mut names = Vec::new();
        for environment in &review.environments {
            let is_unavailable = environment.state == "unavailable";
            for flag in environment.flags.iter().filter(|flag| flag.gated) {
                if is_unavailable || flag.unjudged.is_some() {
                    names.push(format!("{} in {}", flag.flag, environment.environment));
                }
            }
        }
        if !self.is_gate() || names.is_empty() {
            return Vec::new();
        }
        let flags = some_of(&names, SHOWN_MAX);
        vec![format!("the gate passes without the reads of {flags}")]
    }

    /// Counts and prints the reads that a write would move, if the options say so or a person `is_watching`.
    pub(crate) async fn count(
        &self,
        context: &CliContext,
        is_watching: bool,
        poll: impl AsyncFn() -> Result<LiveReview, Failure>,
    ) -> Result<Option<LiveReview>, Failure> {
        let gate = self.gate();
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
                watch(poll, wait, gate, &mut latest).await?;
            }
            None if is_watching => {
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
        Ok(Some(review))
    }

    /// Fails if there is a gate, and these counts do not pass it.
    pub(crate) fn judge(
        &self,
        context: &CliContext,
        review: Option<&LiveReview>,
    ) -> Result<(), Failure> {
        let Some((gate, review)) = self.gate().zip(review) else {
            return Ok(());
        };
        let objections = gate.objections(review);
        if !objections.is_empty() {
            let texts = objections.into_iter().take(SHOWN_MAX).map(|one| one.text);
            return Err(texts.fold(refused(), Failure::hint));
        }
        let mut notes = self.unjudged(review);
        let quiet = Vec::from_iter(gate.quiet_services(review).0).join(", ");
        if !quiet.is_empty() {
            notes.insert(
                0,
                format!("the gate passes, with few or no reads from {quiet}"),
            );
        }
        for text in notes {
            context.terminal.note(shown(&format!("note: {text}")));
        }
        Ok(())
    }
}

pub(crate) fn refused() -> Failure {
    Failure::new(Exit::CheckFailed, "the change does not pass --max-moved")
}

/// Polls until the time is up, or waiting is of no more use.
async fn watch(
    poll: impl AsyncFn() -> Result<LiveReview, Failure>,
    wait: Duration,
    gate: Option<Gate<'_>>,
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
            Some(gate) => {
                let objections = gate.objections(review);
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
