//! `pennon eval`: what one subject gets, decided by a node.
//!
//! What must hold: an unknown flag is exit code 3, whether the node refuses or answers with the
//! reason `FLAG_NOT_FOUND`.

use std::collections::BTreeSet;

use clap::Args;
use pennon_client::api::{Evaluation, EvaluationRequest, Object, ops};
use pennon_editing::present::explanation::{Tree, tree};
use pennon_editing::present::words;
use pennon_raft_store::command::Kind;
use serde_json::Value;

use super::lists::Listing;
use crate::failure::{Exit, Failure};
use crate::input::values::{AttributeArgs, EnvArgs};
use crate::output::terminal::{Cell, Paint, brief, cut, shown};
use crate::remote::connection::CliContext;
use crate::remote::hints;

/// The longest value shown in the table of all flags, in characters.
const VALUE_CHARS_MAX: usize = 20;
/// The most flags that are explained to look for attributes of the wrong type.
const EXPLAINED_MAX: usize = 100;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon eval checkout.new-ui --env production --subject user-42 --attr country=DE
  pennon eval --all --env production --subject user-42 --attr-str app_version=2.4
  pennon eval search.ranking-v2 --env staging --subject u1 --attr-json 'groups=[\"a\",\"b\"]' -o json")]
pub struct EvalCommand {
    /// Key of the flag
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    flag: Option<String>,

    /// Evaluate every flag of the environment
    #[arg(long)]
    all: bool,

    #[command(flatten)]
    subject: SubjectArgs,
}

#[derive(Args, Debug)]
pub(super) struct SubjectArgs {
    #[command(flatten)]
    scope: EnvArgs,

    /// Subject key, such as a user ID
    #[arg(short, long, value_name = "KEY")]
    subject: String,

    #[command(flatten)]
    attributes: AttributeArgs,
}

impl SubjectArgs {
    /// The environment and the request.
    pub(super) fn read(&self, context: &CliContext) -> Result<(&str, EvaluationRequest), Failure> {
        self.attributes.note_numbers(&context.terminal);
        let request = EvaluationRequest::new(&self.subject, self.attributes.read()?);
        Ok((&self.scope.env, request))
    }

    /// Only a hint, which a token that may not read rules does not get.
    async fn suggest_text(
        &self,
        context: &CliContext,
        mut flags: Vec<String>,
        subject: &EvaluationRequest,
    ) {
        let (env, names) = (&self.scope.env, self.attributes.guessed_types());
        if names.is_empty() {
            return;
        }
        if flags.len() > EXPLAINED_MAX {
            // The policies that name such an attribute come first.
            let mut naming = BTreeSet::new();
            let visit = |policy: Object| {
                let text = policy.value.to_string();
                naming.extend(
                    names
                        .iter()
                        .any(|name| text.contains(name))
                        .then_some(policy.key),
                );
            };
            let _ = context.each(Kind::Policy, Some(env), visit).await;
            flags.sort_by_key(|flag| !naming.contains(flag));
        }
        let mut all = Tree::default();
        for flag in flags.iter().take(EXPLAINED_MAX) {
            match context
                .question(ops::ExplainFlag::new(env, flag, subject).trial())
                .await
            {
                Ok(found) => all.not_text.extend(tree(&found.trace, None).not_text),
                Err(_) => break,
            }
        }
        suggest_text(context, &all);
    }
}

/// Evaluates one flag or all.
pub async fn run(command: EvalCommand, context: CliContext) -> Result<(), Failure> {
    let (env, subject) = command.subject.read(&context)?;
    let Some(flag) = &command.flag else {
        let flags = all(&context, env, &subject).await?;
        command
            .subject
            .suggest_text(&context, flags, &subject)
            .await;
        return Ok(());
    };
    let evaluate = || ops::EvaluateFlag::new(env, flag, &subject).trial();
    let (evaluation, _) = context.call_freshest(evaluate).await?;
    check(&context, flag, env, &evaluation, &evaluation.json()).await?;
    if context.terminal.is_table() {
        one(&context, flag, &evaluation)?;
    }
    let flags = vec![flag.clone()];
    command
        .subject
        .suggest_text(&context, flags, &subject)
        .await;
    Ok(())
}

fn warn_of_ignored(context: &CliContext, names: &Option<Vec<String>>) {
    for name in names.iter().flatten() {
        let text = format!("warning: the value of {name} is unusable, wholly or in part");
        context.terminal.note(shown(&text));
    }
}

/// Names the attributes that a rule compared with text, but that were not given as text.
pub(crate) fn suggest_text(context: &CliContext, tree: &Tree) {
    for (name, value) in &tree.not_text {
        context.terminal.note(shown(&format!(
            "note: {name} is not a string but was compared with one; use --attr-str {name}={value}"
        )));
    }
}

/// Prints the warnings and, unless tables were asked for, the response. Fails for an unknown flag.
pub(super) async fn check(
    context: &CliContext,
    flag: &str,
    env: &str,
    evaluation: &Evaluation,
    response: &Value,
) -> Result<(), Failure> {
    warn_of_ignored(context, &evaluation.ignored);
    if !context.terminal.is_table() {
        context.terminal.value(response)?;
    }
    if evaluation.reason != "FLAG_NOT_FOUND" {
        return Ok(());
    }
    if !context.terminal.is_table() {
        return Err(Failure::silent(Exit::NotFound));
    }
    let (key, place) = (shown(flag), shown(env));
    let detail = match evaluation.detail.as_deref() {
        Some("ARCHIVED") => {
            format!("the flag {key} is archived: clients get their own default")
        }
        Some(detail) => shown(detail),
        None => format!("flag {key} is not configured in {place}"),
    };
    Err(hints::with_nearest(
        context,
        &pennon_client::api::ObjectName::new("flag", None, flag),
        Failure::new(Exit::NotFound, detail),
    )
    .await)
}

fn one(context: &CliContext, flag: &str, evaluation: &Evaluation) -> Result<(), Failure> {
    let terminal = &context.terminal;
    let value = terminal.paint(shown(&brief(served(evaluation))), Paint::Bold);
    terminal.line(format!(
        "{} = {value}\n  variant  {}\n  reason   {}\n  version  {} (when the flag last changed)",
        shown(flag),
        shown(evaluation.variant.as_deref().unwrap_or("-")),
        reason(
            evaluation,
            evaluation.bucket.map(|bucket| format!("bucket {bucket}"))
        ),
        evaluation.config_version
    ))
}

/// Prints all evaluations, and returns the flags that are enabled.
async fn all(
    context: &CliContext,
    env: &str,
    subject: &EvaluationRequest,
) -> Result<Vec<String>, Failure> {
    let (mut listing, mut enabled) = (Listing::default(), Vec::new());
    let mut pages = context
        .admin
        .call_pages(ops::EvaluateFlags::new(env, subject).trial());
    let unanswered = |error| Failure::of_question(error, false);
    while let Some(page) = pages.next().await.map_err(unanswered)? {
        if page.next.is_none() {
            warn_of_ignored(context, &page.ignored);
        }
        let found = page.items.iter().filter(|one| one.reason != "DISABLED");
        enabled.extend(found.map(|one| one.flag.clone()));
        listing.add(context, &page, page.items.iter().map(row).map(Ok))?;
    }
    match context.terminal.is_table() && listing.rows.is_empty() {
        true => context
            .terminal
            .note("no active flags in this environment that this token can read"),
        false => listing.print(context, ["FLAG", "VALUE", "VARIANT", "REASON"])?,
    }
    Ok(enabled)
}

fn row(evaluation: &Evaluation) -> Vec<Cell> {
    let value = cut(&brief(served(evaluation)), VALUE_CHARS_MAX);
    let value = match served(evaluation) {
        Value::Bool(true) => Cell::painted(value, Paint::Good),
        Value::Bool(false) => Cell::painted(value, Paint::Warn),
        _ => value.into(),
    };
    let variant = evaluation.variant.as_deref().unwrap_or("-").into();
    let reason = reason(evaluation, None).into();
    vec![evaluation.flag.as_str().into(), value, variant, reason]
}

/// The value, or null if the caller's default applies.
pub(crate) fn served(evaluation: &Evaluation) -> &Value {
    evaluation.value.as_ref().unwrap_or(&Value::Null)
}

/// The reason with its rule, then the bucket if it is given, the experiment and the detail.
pub(crate) fn reason(evaluation: &Evaluation, bucket: Option<String>) -> String {
    let mut text = evaluation.reason.clone();
    text.extend(evaluation.rule_id.iter().map(|rule| format!(" {rule}")));
    let experiment = evaluation
        .experiment
        .as_ref()
        .map(|key| words::experiment(key));
    let parts = [Some(text), bucket, experiment, evaluation.detail.clone()];
    shown(&Vec::from_iter(parts.into_iter().flatten()).join(", "))
}
