//! Everyday edits. The node previews each one; the CLI shows the review and posts the change set.

pub(crate) mod flag;
pub(crate) mod rule;
pub(crate) mod segment;

use clap::Args;
use pennon_client::api::{ChangesWritten, EvaluationRequest, Object, Preview};
use pennon_raft_store::command::ObjectKind;
use serde_json::{Value, json};

use super::delivery;
use super::write::{self, ReasonArgs};
use crate::cli::failure::{Exit, Failure};
use crate::cli::input::values::AttributeArgs;
use crate::cli::output::terminal::{
    Paint, Terminal, agree, ask_reason, is_interactive, object_name, shown,
};
use crate::cli::output::warnings;
use crate::cli::remote::connection::{Asking, decode};
use crate::cli::remote::place::Place;
use crate::editing::initial_policy;

/// How often an edit is previewed again after losing a race.
const RETRIES_MAX: usize = 20;

#[derive(Args, Debug)]
#[command(next_help_heading = "Review")]
pub(crate) struct ReviewArgs {
    /// Show the review without saving
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Test subject to evaluate before and after; may be repeated
    #[arg(long = "subject", value_name = "KEY")]
    subjects: Vec<String>,
    #[command(flatten)]
    attributes: AttributeArgs,
    #[command(flatten)]
    why: ReasonArgs,
}

impl ReviewArgs {
    /// `summary` is the default reason.
    async fn save(
        &self,
        asking: &Asking,
        mut request: Value,
        summary: &str,
    ) -> Result<(), Failure> {
        let (terminal, attributes, mut retries) =
            (&asking.terminal, self.attributes.read()?, 0..RETRIES_MAX);
        request["subjects"] = self
            .subjects
            .iter()
            .map(|key| json!(EvaluationRequest::new(key, attributes.clone())))
            .collect();
        loop {
            let mut body = asking
                .question("/v1/changes:preview", &request)
                .await?
                .into_body();
            let preview: Preview = decode(&body)?;
            if terminal.is_table() {
                print_review(terminal, &preview)?;
            }
            let finish = |body: &Value, text: &str| {
                if terminal.is_table() {
                    terminal.line(text)
                } else {
                    terminal.value(body)
                }
            };
            if preview.changes.is_empty() {
                return finish(&body, "nothing to change");
            }
            if self.dry_run {
                return finish(&body, "dry run: nothing was changed");
            }
            let why = self
                .confirm(&preview, request.get("promote").is_some())?
                .or(summary.into());
            let answer = match write::post(asking, &preview.changes.into(), &why).await {
                Err(failure) if failure.exit() == Exit::Conflict && retries.next().is_some() => {
                    continue;
                }
                answer => answer?,
            };
            let written: ChangesWritten = decode(answer.body())?;
            (body["version"], body["delivery"]) = (json!(written.version), json!(written.delivery));
            finish(&body, &format!("saved as version {}", written.version))?;
            return delivery::report(asking, written.delivery);
        }
    }

    fn confirm(&self, preview: &Preview, always: bool) -> Result<ReasonArgs, Failure> {
        let is_protected = !preview.protected.is_empty() && is_interactive();
        if !self.yes && (always || is_protected) {
            let notice = if is_protected {
                format!("{} is protected. ", preview.protected.join(", "))
            } else {
                String::new()
            };
            agree(
                &format!("{notice}Save?"),
                "nothing was changed; use --yes to save",
            )?;
            if is_protected && self.why.reason.is_none() {
                return Ok(self.why.or(ask_reason()?));
            }
        }
        Ok(self.why.clone())
    }

    async fn save_draft(
        &self,
        asking: &Asking,
        draft: Draft,
        summary: &str,
    ) -> Result<(), Failure> {
        let Draft { place, base, value } = draft;
        let object = json!({"kind": place.kind.as_str(), "environment": place.environment, "key": place.key});
        self.save(
            asking,
            json!({"draft": {"object": object, "base": base, "value": value}}),
            summary,
        )
        .await
    }
}

/// An object as it was read, and as it is being edited.
struct Draft {
    place: Place,
    base: Value,
    value: Value,
}

impl Draft {
    async fn of(asking: &Asking, place: Place) -> Result<Self, Failure> {
        let value = asking.get::<Object>(&place.path).await?.value;
        Ok(Self {
            place,
            base: value.clone(),
            value,
        })
    }

    async fn policy(asking: &Asking, environment: &str, flag: &str) -> Result<Self, Failure> {
        let place = Place::policy(environment, flag);
        match Self::of(asking, place.clone()).await {
            Err(failure) if failure.exit() == Exit::NotFound => {
                Self::of(
                    asking,
                    Place::new(ObjectKind::Environment, None, environment),
                )
                .await?;
                let flag = Self::of(asking, Place::new(ObjectKind::Flag, None, flag)).await?;
                Ok(Self {
                    place,
                    base: Value::Null,
                    value: initial_policy(&flag.value),
                })
            }
            found => found,
        }
    }
}

pub(super) fn print_diff(
    terminal: &Terminal,
    title: &str,
    lines: &[String],
) -> Result<(), Failure> {
    terminal.line(terminal.paint(shown(title), Paint::Bold))?;
    lines.iter().try_for_each(|line| {
        let paint = match line.chars().next() {
            Some('+') => Paint::Good,
            Some('-') => Paint::Bad,
            _ => Paint::Dim,
        };
        terminal.line(terminal.paint(shown(&line.replace('\n', "\\n")), paint))
    })
}

fn print_review(terminal: &Terminal, preview: &Preview) -> Result<(), Failure> {
    for diff in &preview.diffs {
        print_diff(terminal, &object_name(&diff.object), &diff.lines)?;
    }
    for effect in &preview.effects {
        terminal.line(shown(&format!(
            "{} in {}: about {:.0}% of subjects without attributes get another result",
            effect.flag, effect.environment, effect.moved_percent
        )))?;
        for one in &effect.audiences {
            terminal.line(shown(&format!(
                "  {}% move within {}",
                one.moved_percent, one.audience
            )))?;
        }
        for one in &effect.subjects {
            let [before, after] = [&one.before, &one.after]
                .map(|variant| variant.as_deref().unwrap_or("default in code"));
            terminal.line(shown(&format!(
                "  {}: {before} -> {after}",
                one.subject_key
            )))?;
        }
    }
    if let more @ 1.. = preview.effects_total.saturating_sub(preview.effects.len()) {
        terminal.line(format!("{more} more flags are affected"))?;
    }
    warnings::report(terminal, &preview.warnings);
    Ok(())
}

#[derive(Args, Debug)]
pub(crate) struct UndoCommand {
    /// Version of the change, from pennon audit
    version: u64,
    /// Only the objects with this key
    #[arg(long)]
    key: Option<String>,
    /// Only the objects in this environment
    #[arg(short, long)]
    env: Option<String>,
    #[command(flatten)]
    review: ReviewArgs,
}

impl UndoCommand {
    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        let undo = json!({"version": self.version, "key": self.key, "environment": self.env});
        self.review
            .save(
                asking,
                json!({"undo": undo}),
                &format!("undo version {}", self.version),
            )
            .await
    }
}
