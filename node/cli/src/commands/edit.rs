//! Everyday edits. The node previews each one; the CLI shows the review and posts the change set.

pub(crate) mod environment;
pub(crate) mod fields;
pub(crate) mod flag;
pub mod rule;
pub(crate) mod segment;
mod undo;

use clap::Args;
use pennon_client::admin::Response;
use pennon_client::api::{
    DraftEdit, EvaluationRequest, FlagEdit, ObjectName, Preview, PreviewRequest, TargetingEdit,
    ValidationProblem, ops,
};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Version};
use pennon_raft_store::command::Kind;
use serde_json::{Value, json};

pub use self::undo::UndoCommand;
use super::delivery;
use super::write::consent::{LiveWrite, Output, Proposal, Question, lacks_approval};
use super::write::{self, DRY_RUN, WriteArgs};
use crate::commands::live::LiveArgs;
use crate::failure::{Exit, Failure};
use crate::input::values::{AttributeArgs, EnvArgs};
use crate::output::terminal::is_interactive;
use crate::output::warnings;
use crate::remote::connection::CliContext;

/// How often an edit is previewed again after losing a race.
const RETRIES_MAX: usize = 20;

#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Review")]
pub struct ReviewArgs {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Test subject to evaluate before and after; may be repeated
    #[arg(long = "subject", value_name = "KEY")]
    subjects: Vec<String>,
    #[command(flatten)]
    attributes: AttributeArgs,
    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveArgs,
}

impl ReviewArgs {
    /// `summary` is the default reason.
    async fn save(
        &self,
        context: &CliContext,
        request: PreviewRequest,
        summary: &str,
    ) -> Result<(), Failure> {
        self.save_leaving(
            context,
            request,
            summary,
            &[],
            &mut undo::Remaining::default(),
        )
        .await
    }

    /// As [`Self::save`]. `notes` join the warnings of the review. `remaining` gets the commands for what an undo leaves alone.
    async fn save_leaving(
        &self,
        context: &CliContext,
        mut request: PreviewRequest,
        summary: &str,
        notes: &[Warning],
        remaining: &mut undo::Remaining,
    ) -> Result<(), Failure> {
        let terminal = &context.terminal;
        let attributes = self.attributes.read()?;
        // After a wait, the other write is no race but a later decision, such as a kill switch.
        let mut retries = 0..if self.live.is_given() { 0 } else { RETRIES_MAX };
        let subject = |key| json!(EvaluationRequest::new(key, attributes.clone()));
        request.subjects = Some(self.subjects.iter().map(subject).collect());
        request.at.clone_from(&self.why.at);
        request.request_approval = self.why.request_approval.then_some(true);
        request.remove_in_use = self.why.remove_in_use.then_some(true);
        loop {
            let response = preview(context, &request).await?;
            let mut body = response.json();
            let mut preview = response.into_inner();
            preview.warnings.extend_from_slice(notes);
            remaining.commands = preview.remaining.take().unwrap_or_default();
            remaining.has_lost_history = preview.incomplete == Some(true);
            let why = self.why.with_base(preview.base.and_then(Version::new));
            if lacks_approval(&why, &preview) && (why.is_dry_run() || !self.yes && is_interactive())
            {
                let text = "this needs an approval, and is refused unless one is requested";
                preview
                    .warnings
                    .push(Code::ApprovalRequired.warning(text.into()));
            }
            body["changes"] = json!(preview.changes);
            body["warnings"] = json!(preview.warnings);
            if terminal.is_table()
                && preview
                    .changes
                    .iter()
                    .any(|change| change.get("base").is_some())
            {
                terminal.line("After the changes that are scheduled before it:")?;
            }
            let consent = self.proposal(&request, &preview, &why);
            let why = match consent
                .consent(context, &why.with_live(self.live.clone()))
                .await
            {
                Err(failure) if failure.exit() == Exit::Conflict && retries.next().is_some() => {
                    continue;
                }
                why => why?.or(summary.into()),
            };
            if preview.changes.is_empty() && preview.cancels.is_none() {
                let text = if remaining.commands.is_empty() && !remaining.has_lost_history {
                    "nothing to change"
                } else {
                    "nothing was undone"
                };
                return terminal.result(&body, text);
            }
            if self.why.is_dry_run() {
                // The change set of an undo is valid only after its cancellations.
                if preview.cancels.is_none() {
                    self.why.check_override(context, &body["changes"]).await?;
                }
                return terminal.result(&body, DRY_RUN);
            }
            undo::cancel_rollouts(context, &preview, &why).await?;
            if preview.changes.is_empty() {
                return terminal.result(&body, "nothing else to change");
            }
            let written = match write::post(context, &preview.changes.into(), &why).await {
                Err(failure) if failure.exit() == Exit::Conflict && retries.next().is_some() => {
                    continue;
                }
                Err(failure) if failure.is(Code::ApprovalRequired) && preview.cancels.is_some() => {
                    return Err(failure.reworded(
                        "only the rollouts were cancelled; the rest needs --request-approval"
                            .into(),
                    ));
                }
                response => response?.into_inner(),
            };
            // The write can lift a kill switch that is newer than its review.
            for lift in written.warnings.iter().filter(|one| one.is(Code::TurnsOn)) {
                if !preview.warnings.contains(lift) {
                    preview.warnings.push(lift.clone());
                }
            }
            body["warnings"] = json!(preview.warnings);
            (body["version"], body["delivery"]) = (json!(written.version), json!(written.delivery));
            terminal.result(&body, format!("saved as version {}", written.version))?;
            if terminal.is_table() {
                warnings::report_consequences(terminal, &written.warnings);
            }
            return delivery::report(context, written.delivery);
        }
    }

    fn proposal<'p>(
        &self,
        request: &PreviewRequest,
        preview: &'p Preview,
        why: &WriteArgs,
    ) -> Proposal<'p, ops::PostChanges> {
        let is_sweeping = request.promote.is_some()
            || request.undo_since.is_some()
            || request.delete_environment.is_some();
        let question = if is_sweeping {
            Question::Always
        } else {
            Question::IfGuarded
        };
        let (write, question) = if preview.cancels.is_some() {
            (
                LiveWrite::Impossible("the undo has to cancel rollouts first"),
                question,
            )
        } else if preview.changes.is_empty() {
            (LiveWrite::Empty, Question::Never)
        } else {
            let post = ops::PostChanges::new(&json!(preview.changes)).base(why.base);
            (LiveWrite::Operation(post), question)
        };
        Proposal {
            preview,
            output: Output::Result,
            write,
            question: question.unless(self.yes),
        }
    }

    /// Has the node apply an edit to a flag's policy.
    async fn edit(
        &self,
        context: &CliContext,
        policy: &PolicyArgs,
        edit: TargetingEdit,
        summary: &str,
    ) -> Result<(), Failure> {
        let edit = Some(build!(FlagEdit {
            environment: policy.scope.env.clone(),
            flag: policy.flag.clone(),
            edits: vec![edit]
        }));
        self.save(context, build!(PreviewRequest { edit }), summary)
            .await
    }
}

/// Has the node turn an edit into its change set, and review that.
async fn preview(
    context: &CliContext,
    request: &PreviewRequest,
) -> Result<Response<Preview>, Failure> {
    let response = context.question(ops::PreviewChanges::new(request)).await;
    response.map_err(|failure| explained(failure.with_option("at"), request))
}

/// Gives a refused edit its exit code, the option at fault, and the command that helps.
fn explained(failure: Failure, request: &PreviewRequest) -> Failure {
    let code = failure.refusal().code.as_deref().and_then(Code::parse);
    // Only this kind of problem names an owner or a field.
    let ValidationProblem { owner, field, .. } =
        serde_json::from_value(failure.problem()).unwrap_or_default();
    let (environment, flag, edit) = match (&request.edit, &request.segment_rule) {
        (Some(one), _) if let [edit] = &one.edits[..] => {
            // The rule that a copy names is in its source.
            (
                edit.from.as_ref().unwrap_or(&one.environment),
                one.flag.clone(),
                edit,
            )
        }
        (_, Some(one)) => (
            &one.environment,
            format!("--segment {}", one.segment),
            &one.edit,
        ),
        _ => return failure,
    };
    let option = match (field.as_deref(), edit.op.as_str()) {
        (Some("when"), _) => "--when: ",
        (Some("conditions"), _) => "--condition: ",
        (Some("and"), _) => "--and: ",
        (Some("percentages"), "add_rule" | "change_rule") => "--serve: ",
        (Some("position"), "move_rule") => "--to: ",
        (Some("position"), _) => "--position: ",
        (_, "set_percentages") if code == Some(Code::UnknownRule) => "--rule: ",
        _ => "",
    };
    // In JSON, these errors have the CLI's own form, with `exit_code`.
    let failure = match code {
        Some(Code::InvalidEdit | Code::Managed | Code::RulePosition | Code::UnknownRule) => {
            Failure::other(
                option.to_owned() + failure.problem()["detail"].as_str().unwrap_or_default(),
            )
        }
        _ => failure,
    };
    match (code, owner) {
        (Some(Code::RulePosition), _) => failure.with_exit(Exit::Usage),
        (Some(Code::UnknownRule), _) => failure
            .with_exit(Exit::NotFound)
            .hint(format!("Run: pennon rule list {flag} --env {environment}")),
        (_, Some(owner)) if owner.kind == Kind::Experiment.as_str() => failure.hint(format!(
            "Run: pennon experiment stop {} --env {environment}",
            owner.key
        )),
        (_, Some(_)) => failure.hint(format!(
            "Run: pennon rollout cancel {flag} --env {environment}"
        )),
        _ => failure,
    }
}

/// The request to preview an object that was read as `base` and edited to `value`.
fn draft(place: &ObjectName, base: Value, value: Value) -> PreviewRequest {
    let draft = build!(DraftEdit {
        object: place.clone(),
        base: Some(base),
        value: Some(value)
    });
    build!(PreviewRequest { draft: Some(draft) })
}

async fn read_or_null(context: &CliContext, place: &ObjectName) -> Result<Value, Failure> {
    let found = context.find(place).await?;
    Ok(found.map(|object| object.value).unwrap_or_default())
}

#[derive(Args, Debug)]
pub struct PolicyArgs {
    /// Key of the flag
    pub(super) flag: String,
    #[command(flatten)]
    pub(super) scope: EnvArgs,
}
