//! `pennon eval`: what one subject gets, decided by a node.
//!
//! What must hold: an unknown flag is exit code 3, whether the node refuses or answers with the
//! reason `FLAG_NOT_FOUND`.

use clap::Args;
use pennon_client::api::{Evaluation, EvaluationRequest, ops};
use serde_json::Value;

use super::objects::lists::print_rows;
use crate::cli::failure::{Exit, Failure};
use crate::cli::input::values::{AttributeArgs, EnvArgs};
use crate::cli::output::terminal::{Cell, Paint, brief, cut, shown};
use crate::cli::remote::connection::Asking;
use crate::cli::remote::hints;
use crate::present::explanation::{Tree, tree};

/// The longest value shown in the table of all flags, in characters.
const VALUE_CHARS_MAX: usize = 20;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon eval checkout.new-ui --env production --subject user-42 --attr country=DE
  pennon eval --all --env production --subject user-42 --attr-str app_version=2.4
  pennon eval search.ranking-v2 --env staging --subject u1 --attr-json 'groups=[\"a\",\"b\"]' -o json")]
pub(crate) struct EvalCommand {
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
    pub(super) fn read(&self, asking: &Asking) -> Result<(&str, EvaluationRequest), Failure> {
        self.attributes.note_numbers(&asking.terminal);
        let request = EvaluationRequest::new(&self.subject, self.attributes.read()?);
        Ok((&self.scope.env, request))
    }
}

/// Evaluates one flag or all.
pub(crate) async fn run(command: EvalCommand, asking: Asking) -> Result<(), Failure> {
    let (env, subject) = command.subject.read(&asking)?;
    let Some(flag) = &command.flag else {
        let evaluate = ops::EvaluateFlags::new(env, &subject).trial();
        let list = asking.admin.call_all(evaluate).await;
        let list = list.map_err(|error| Failure::of_question(error, false));
        let list = hints::in_environment(&asking, env, list).await?;
        warn_of_ignored(&asking, &list.ignored);
        return match asking.terminal.is_table() {
            true => all(&asking, &list.items),
            false => asking.terminal.value(&list.json()),
        };
    };
    let evaluation = asking.question(ops::EvaluateFlag::new(env, flag, &subject).trial());
    let evaluation = hints::in_environment(&asking, env, evaluation.await).await?;
    check(&asking, flag, env, &evaluation, &evaluation.json()).await?;
    if asking.terminal.is_table() {
        one(&asking, flag, &evaluation)?;
    }
    if command.subject.attributes.has_guessed_types() {
        // Only a hint, which a token that may not read rules does not get.
        let explained = asking.question(ops::ExplainFlag::new(env, flag, &subject).trial());
        if let Ok(explanation) = explained.await {
            suggest_text(&asking, &tree(&explanation.trace, None));
        }
    }
    Ok(())
}

fn warn_of_ignored(asking: &Asking, names: &Option<Vec<String>>) {
    for name in names.iter().flatten() {
        let text = format!("warning: the value of {name} is unusable, wholly or in part");
        asking.terminal.note(shown(&text));
    }
}

/// Names the attributes that a rule compared with text, but that were not given as text.
pub(crate) fn suggest_text(asking: &Asking, tree: &Tree) {
    for (name, value) in &tree.not_text {
        asking.terminal.note(shown(&format!(
            "note: {name} is not a string but was compared with one; use --attr-str {name}={value}"
        )));
    }
}

/// Prints the warnings and, unless tables were asked for, the response. Fails for an unknown flag.
pub(super) async fn check(
    asking: &Asking,
    flag: &str,
    env: &str,
    evaluation: &Evaluation,
    response: &Value,
) -> Result<(), Failure> {
    warn_of_ignored(asking, &evaluation.ignored);
    if !asking.terminal.is_table() {
        asking.terminal.value(response)?;
    }
    if evaluation.reason != "FLAG_NOT_FOUND" {
        return Ok(());
    }
    if !asking.terminal.is_table() {
        return Err(Failure::silent(Exit::NotFound));
    }
    let (key, place) = (shown(flag), shown(env));
    let detail = match evaluation.detail.as_deref() {
        Some("ARCHIVED") => {
            format!("the flag {key} is archived: applications get their own default")
        }
        Some(detail) => shown(detail),
        None => format!("flag {key} is not configured in {place}"),
    };
    Err(hints::with_flag(asking, flag, Failure::new(Exit::NotFound, detail)).await)
}

fn one(asking: &Asking, flag: &str, evaluation: &Evaluation) -> Result<(), Failure> {
    let value = asking
        .terminal
        .paint(shown(&brief(served(evaluation))), Paint::Bold);
    asking.terminal.line(format!("{} = {value}", shown(flag)))?;
    let variant = evaluation.variant.as_deref().unwrap_or("-");
    let bucket = evaluation
        .bucket
        .map_or_else(String::new, |bucket| format!(", bucket {bucket}"));
    asking
        .terminal
        .line(format!("  variant  {}", shown(variant)))?;
    asking.terminal.line(format!(
        "  reason   {}{bucket}{}{}",
        reason(evaluation),
        experiment(evaluation),
        detail(evaluation)
    ))?;
    asking.terminal.line(format!(
        "  version  {} (when the flag last changed)",
        evaluation.config_version
    ))
}

fn all(asking: &Asking, evaluations: &[Evaluation]) -> Result<(), Failure> {
    if evaluations.is_empty() {
        asking.terminal.note("no active flags in this environment");
        return Ok(());
    }
    let rows = evaluations.iter().map(|evaluation| {
        let value = cut(&brief(served(evaluation)), VALUE_CHARS_MAX);
        let value = match served(evaluation) {
            Value::Bool(true) => Cell::painted(value, Paint::Good),
            Value::Bool(false) => Cell::painted(value, Paint::Warn),
            _ => value.into(),
        };
        vec![
            evaluation.flag.as_str().into(),
            value,
            evaluation.variant.as_deref().unwrap_or("-").into(),
            format!(
                "{}{}{}",
                reason(evaluation),
                experiment(evaluation),
                detail(evaluation)
            )
            .into(),
        ]
    });
    print_rows(asking, &["FLAG", "VALUE", "VARIANT", "REASON"], rows)
}

/// The value, or null if the caller's default applies.
pub(crate) fn served(evaluation: &Evaluation) -> &Value {
    evaluation.value.as_ref().unwrap_or(&Value::Null)
}

/// The reason and the rule.
pub(crate) fn reason(evaluation: &Evaluation) -> String {
    let reason = shown(&evaluation.reason);
    match evaluation.rule_id.as_deref() {
        Some(rule) => format!("{reason} {}", shown(rule)),
        None => reason,
    }
}

/// The experiment, to stand behind the reason.
pub(crate) fn experiment(evaluation: &Evaluation) -> String {
    let key = evaluation.experiment.as_deref();
    key.map_or_else(String::new, |key| format!(", experiment {}", shown(key)))
}

/// The detail of the reason, to stand behind it.
pub(crate) fn detail(evaluation: &Evaluation) -> String {
    let detail = evaluation.detail.as_deref();
    detail.map_or_else(String::new, |detail| format!(", {}", shown(detail)))
}
