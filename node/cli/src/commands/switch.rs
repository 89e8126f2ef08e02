//! `pennon flag enable` and `disable`.

use std::io::IsTerminal;

use clap::{ArgGroup, Args};
use pennon_client::Version;
use pennon_client::api::{FlagSelection, ObjectName, SubjectConditions, Written, ops};
use pennon_editing::present::partial_kill_switches;
use pennon_evaluator::Code;
use pennon_raft_store::command::Kind;
use serde_json::json;

use super::delivery;
use super::edit::rule::read_conditions;
use super::write::single::Single;
use super::write::submit::{Outcome, submit};
use super::write::{self, OnceArgs, Saved, WriteArgs};
use crate::commands::live::LiveArgs;
use crate::failure::{Exit, Failure};
use crate::input::values::EnvArgs;
use crate::output::terminal::{Paint, shown};
use crate::output::warnings;
use crate::remote::connection::CliContext;
use crate::remote::describe;

#[derive(Args, Debug)]
pub struct EnableCommand {
    /// Keys of the flags. Each is a change of its own, in this order
    #[arg(value_name = "FLAG", required = true)]
    flags: Vec<String>,

    /// End only the kill switch that flag disable made with the same conditions
    #[arg(long, value_name = "CONDITION", conflicts_with = "once")]
    when: Vec<String>,

    #[command(flatten)]
    scope: EnvArgs,

    #[command(flatten)]
    once: OnceArgs,

    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveArgs,
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("selection").args(["flags", "tag", "project"]).required(true).multiple(true))]
#[command(after_help = "Examples:
  pennon flag disable new-search --env production --reason INC-7
  pennon flag disable --tag checkout --env production --reason INC-8
  pennon flag disable new-search --env production --when 'platform in ios'

Each flag stays off until someone enables it or undoes the disable, whose command this prints.
Several flags are disabled in one version.")]
pub struct DisableCommand {
    /// Keys of the flags
    #[arg(value_name = "FLAG")]
    flags: Vec<String>,

    /// The flags with this tag that have a policy in the environment
    #[arg(long)]
    tag: Option<String>,

    /// The flags of this project that have one; with --tag, a flag needs both
    #[arg(long, value_name = "NAME")]
    project: Option<String>,

    /// Only for the subjects that match, such as 'platform in ios', in any case. If repeated, all must match
    #[arg(long, value_name = "CONDITION")]
    when: Vec<String>,

    #[arg(long, hide = true)]
    hold: bool,

    #[command(flatten)]
    scope: EnvArgs,

    #[command(flatten)]
    why: WriteArgs,
}

impl EnableCommand {
    pub(super) async fn run(self, context: &CliContext) -> Result<(), Failure> {
        if let [flag] = &self.flags[..] {
            return self.enable(context, flag).await;
        }
        // A mistyped key changes nothing.
        for flag in &self.flags {
            context
                .get(&ObjectName::new(Kind::Flag.as_str(), None, flag))
                .await?;
        }
        let mut items = Vec::new();
        let mut enabled = Ok(());
        for (at, flag) in self.flags.iter().enumerate() {
            enabled = match context.terminal.is_table() {
                true => self.enable(context, flag).await,
                false => self.enable_into(context, flag, &mut items).await,
            };
            if enabled.is_err() {
                if let rest @ [_, ..] = &self.flags[at + 1..] {
                    context.terminal.note(shown(&format!(
                        "stopped at {flag}, so these stay as they are: {}",
                        rest.join(", ")
                    )));
                }
                break;
            }
        }
        // Also after a failure, because the flags before it are on.
        if !items.is_empty() {
            context.terminal.value(&json!({"items": items}))?;
        }
        enabled
    }

    /// Adds the JSON of one flag to `items`, instead of printing it.
    async fn enable_into(
        &self,
        context: &CliContext,
        flag: &str,
        items: &mut Vec<serde_json::Value>,
    ) -> Result<(), Failure> {
        if !self.when.is_empty() {
            let mut enable = Single::new(self.for_some(context, flag)?);
            let submitted = submit(context, &self.why, &self.live, &mut enable).await?;
            items.push(submitted.json());
            return match submitted.outcome {
                Outcome::Written(written) => {
                    delivery::report(context, written.into_inner().delivery)
                }
                _ => Ok(()),
            };
        }
        let mut enable = Single::new(self.for_all(flag));
        let submitted = submit(context, &self.why, &self.live, &mut enable).await?;
        items.push(submitted.json());
        match submitted.outcome {
            Outcome::Written(written) => delivery::report(context, written.into_inner().delivery),
            _ => Ok(()),
        }
    }

    fn for_all(&self, flag: &str) -> ops::EnableFlag {
        ops::EnableFlag::new(&self.scope.env, flag).once(self.once.text().as_deref())
    }

    fn for_some(&self, context: &CliContext, flag: &str) -> Result<ops::EnableFlagFor, Failure> {
        let when = read_conditions(context, "--when", &self.when)?;
        let subjects = build!(SubjectConditions { when });
        Ok(ops::EnableFlagFor::new(&self.scope.env, flag, &subjects))
    }

    async fn enable_for_some(&self, context: &CliContext, flag: &str) -> Result<(), Failure> {
        let enable = self.for_some(context, flag)?;
        let Some(saved) = write::send(context, enable, &self.why, &self.live).await? else {
            return Ok(());
        };
        let line = format!(
            "{flag}: its kill switch in {} where {} has ended, version {}",
            self.scope.env,
            self.when.join(" and "),
            saved.version
        );
        context.terminal.result(&saved.json(), shown(&line))?;
        if context.terminal.is_table() {
            saved.report_new(context, &saved.warnings);
        }
        delivery::report(context, saved.delivery.clone())
    }

    async fn enable(&self, context: &CliContext, flag: &str) -> Result<(), Failure> {
        if !self.when.is_empty() {
            return self.enable_for_some(context, flag).await;
        }
        let environment = &self.scope.env;
        let enable = self.for_all(flag);
        let Some(saved) = write::send(context, enable, &self.why, &self.live).await? else {
            return Ok(());
        };
        let state = context.terminal.paint("enabled", Paint::Good);
        report(context, environment, flag, &state, &saved)?;
        if context.terminal.is_table() {
            let was_off = saved.previous_version != Some(saved.version);
            serves(context, environment, flag, was_off).await;
        }
        Ok(())
    }
}

impl DisableCommand {
    pub(super) async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let is_selection = self.tag.is_some() || self.project.is_some() || !self.when.is_empty();
        let disabled = match &self.flags[..] {
            [flag] if !is_selection => self.disable(context, flag).await,
            _ => self.disable_all(context).await,
        };
        disabled.map_err(unconfirmed)
    }

    fn state(&self, context: &CliContext) -> String {
        context.terminal.paint("disabled", Paint::Warn)
    }

    async fn disable(&self, context: &CliContext, flag: &str) -> Result<(), Failure> {
        let environment = &self.scope.env;
        let disable = ops::DisableFlag::new(environment, flag);
        let Some(answer) = write::stop(context, disable, &self.why).await? else {
            return Ok(());
        };
        let reported = report(context, environment, flag, &self.state(context), &answer);
        let version = answer.change_version.unwrap_or(answer.version);
        self.follow_up(context, version, Some(flag)).await?;
        reported
    }

    /// Prints the command that ends the incident and, for a person who did not ask to wait, who has the change.
    async fn follow_up(
        &self,
        context: &CliContext,
        version: Version,
        flag: Option<&str>,
    ) -> Result<(), Failure> {
        if !context.terminal.is_table() {
            return Ok(());
        }
        let environment = &self.scope.env;
        // The version may also hold the changes of others.
        let key = flag.map_or(String::new(), |flag| format!(" --key={flag}"));
        let undo = format!("to undo this: pennon undo {version}{key} --env={environment}");
        context.terminal.note(shown(&undo));
        if self.why.awaits_only_commit() && std::io::stdout().is_terminal() {
            delivery::report_briefly(context, environment, version).await?;
        }
        Ok(())
    }

    async fn disable_all(&self, context: &CliContext) -> Result<(), Failure> {
        let when = read_conditions(context, "--when", &self.when)?;
        let audience = match when.is_empty() {
            true => String::new(),
            false => shown(&format!(
                " where {}",
                partial_kill_switches::audience(&when)
            )),
        };
        let selection = build!(FlagSelection {
            when: (!when.is_empty()).then_some(when),
            flags: Some(self.flags.clone()),
            tag: self.tag.clone(),
            project: self.project.clone()
        });
        let environment = &self.scope.env;
        let disable = ops::DisableFlags::new(environment, &selection);
        let Some(written) = write::stop(context, disable, &self.why).await? else {
            return Ok(());
        };
        let terminal = &context.terminal;
        if terminal.is_table() {
            for result in &written.results {
                let already = if result.previous_version == Some(result.version) {
                    "already "
                } else {
                    ""
                };
                let flag = shown(&result.object.key);
                terminal.line(format!(
                    "{flag}: {already}{} in {}{audience}",
                    self.state(context),
                    shown(environment)
                ))?;
            }
            terminal.line(format!("all at version {}", written.version))?;
            warnings::report(terminal, &written.warnings);
        } else {
            terminal.value(&written.json())?;
        }
        let version = written.version;
        let reported = delivery::report(context, written.delivery.clone());
        let only_flag = match &written.results[..] {
            [result] if !self.when.is_empty() => Some(result.object.key.as_str()),
            _ => None,
        };
        self.follow_up(context, version, only_flag).await?;
        reported
    }
}

/// Adds the next steps to a failure without a quorum, unless the node has named them.
fn unconfirmed(failure: Failure) -> Failure {
    const NEXT: &str = "Try the other nodes with --url; it is safe to repeat a disable. \
        If none has a leader, follow docs/runbook.md#no-leader.";
    if failure.is(Code::ReadWithoutQuorum) {
        let text = "this node reaches no leader with a quorum; nothing was changed";
        return failure.reworded(text.into()).hint(NEXT);
    }
    let is_explained = failure.is(Code::NoQuorum) || failure.is(Code::OutcomeUnknown);
    match failure.exit() {
        Exit::Unreachable | Exit::OutcomeUnknown if !is_explained => failure.hint(NEXT),
        Exit::OutcomeUnknown => failure.hint("It is safe to repeat a disable."),
        _ => failure,
    }
}

fn report(
    context: &CliContext,
    environment: &str,
    flag: &str,
    state: &str,
    answer: &Saved<Written>,
) -> Result<(), Failure> {
    let place = shown(environment);
    write::report(context, flag, answer, |versions| match versions {
        (Some(previous), new) if previous == new => {
            format!("already {state} in {place}, version {new}")
        }
        (Some(previous), new) => format!("{state} in {place}, version {previous} -> {new}"),
        (None, new) => format!("{state} in {place}, policy created at version {new}"),
    })
}

/// Says what a flag serves that was just enabled without targeting, or in vain.
async fn serves(context: &CliContext, environment: &str, flag: &str, was_off: bool) {
    // The write is done whether or not this read succeeds.
    let described = describe::flags(context, environment, &[flag.into()]).await;
    for one in described.into_iter().flatten() {
        let note = match one.state.as_str() {
            "archived" => format!(
                "the flag is archived, so it stays hidden, and callers still get the default in their code. To \
                 restore it: pennon flag archive {flag} --restore"
            ),
            _ if was_off && one.summary == one.default => format!(
                "the flag has no rules or targets, and serves {} to all subjects",
                one.default
            ),
            _ => continue,
        };
        context.terminal.note(shown(&note));
    }
}
