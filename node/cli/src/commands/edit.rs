//! Everyday edits. The node previews each one; the CLI shows the review and posts the change set.

pub(crate) mod environment;
pub(crate) mod fields;
pub(crate) mod flag;
pub(crate) mod older_node;
pub mod rule;
pub(crate) mod segment;
mod undo;

use clap::Args;
use pennon_client::api::{
    Change, DraftEdit, EvaluationRequest, FlagEdit, ObjectName, Preview, PreviewRequest,
    TargetingEdit, ValidationProblem, ops,
};
use pennon_editing::edits::EditError;
use pennon_editing::edits::ids::read_edit;
use pennon_editing::edits::typed::nothing_scheduled;
use pennon_evaluator::document::Document;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Version};
use pennon_raft_store::command::Kind;
use serde_json::{Value, json};

pub use self::undo::UndoCommand;
use super::write::{self, DRY_RUN, WriteArgs};
use super::{delivery, review};
use crate::commands::live::LiveArgs;
use crate::failure::{Exit, Failure};
use crate::input::values::{AttributeArgs, EnvArgs};
use crate::output::terminal::is_interactive;
use crate::output::warnings;
use crate::remote::connection::Asking;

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
        asking: &Asking,
        request: PreviewRequest,
        summary: &str,
    ) -> Result<(), Failure> {
        self.save_leaving(
            asking,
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
        asking: &Asking,
        mut request: PreviewRequest,
        summary: &str,
        notes: &[Warning],
        remaining: &mut undo::Remaining,
    ) -> Result<(), Failure> {
        let terminal = &asking.terminal;
        let attributes = self.attributes.read()?;
        // After a wait, the other write is no race but a later decision, such as a kill switch.
        let mut retries = 0..if self.live.is_given() { 0 } else { RETRIES_MAX };
        let subject = |key| json!(EvaluationRequest::new(key, attributes.clone()));
        request.subjects = Some(self.subjects.iter().map(subject).collect());
        loop {
            let response = match (
                asking.question(ops::PreviewChanges::new(&request)).await,
                &request.edit,
            ) {
                (Err(failure), Some(edit)) if older_node::is_unsupported(&failure) => {
                    older_node::preview(asking, &request, edit, &self.why).await?
                }
                (Err(failure), _) => {
                    let code = failure.refusal().code.as_deref().and_then(Code::parse);
                    // Only this kind of problem names an owner or a field.
                    let invalid: ValidationProblem =
                        serde_json::from_value(failure.problem()).unwrap_or_default();
                    return Err(explained(
                        failure.with_option("at"),
                        code,
                        invalid.owner,
                        invalid.field.as_deref(),
                        &request,
                    ));
                }
                (Ok(response), _) => response,
            };
            let mut body = response.json();
            let mut preview = response.into_inner();
            body["changes"] = json!(preview.changes);
            preview.warnings.extend_from_slice(notes);
            remaining.commands = preview.remaining.take().unwrap_or_default();
            remaining.has_lost_history = preview.incomplete == Some(true);
            let why = self.why.with_base(preview.base.and_then(Version::new));
            if review::lacks_approval(&why, &preview)
                && (why.is_dry_run() || !self.yes && is_interactive())
            {
                let text = "this needs an approval, and is refused unless one is requested";
                preview
                    .warnings
                    .push(Code::ApprovalRequired.warning(text.into()));
            }
            if why.is_deferred() {
                self.defer(&request, &mut preview)?;
            }
            body["warnings"] = json!(preview.warnings);
            if terminal.is_table() {
                if self.why.is_scheduled() && !preview.diffs.is_empty() {
                    let follows = preview
                        .changes
                        .iter()
                        .any(|change| change.get("base").is_some());
                    terminal.line(match follows {
                        true => "After the changes that are scheduled before it:",
                        false => "If it were applied now:",
                    })?;
                }
                review::print(terminal, &preview)?;
            }
            if preview.changes.is_empty() && preview.cancels.is_none() {
                let text = if remaining.commands.is_empty() && !remaining.has_lost_history {
                    "nothing to change"
                } else {
                    "nothing was undone"
                };
                return terminal.result(&body, text);
            }
            let always = request.promote.is_some()
                || request.undo_since.is_some()
                || request.delete_environment.is_some();
            let why = match self.after_live(asking, &why, &preview, always).await {
                Err(failure) if failure.exit() == Exit::Conflict && retries.next().is_some() => {
                    continue;
                }
                why => why?,
            };
            if self.why.is_dry_run() {
                // The change set of an undo is valid only after its cancellations.
                if preview.cancels.is_none() {
                    self.why.check_override(asking, &body["changes"]).await?;
                }
                return terminal.result(&body, DRY_RUN);
            }
            let mut why = review::confirm(&why, &preview, self.yes, always)?.or(summary.into());
            if why.request_approval && !self.why.is_deferred() {
                why = why.committed();
                self.defer(&request, &mut preview)?;
            }
            undo::cancel_rollouts(asking, &preview, &why).await?;
            if preview.changes.is_empty() {
                return terminal.result(&body, "nothing else to change");
            }
            let written = match write::post(asking, &preview.changes.into(), &why).await {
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
            return delivery::report(asking, written.delivery);
        }
    }

    /// Runs the live review of a previewed edit, and returns the options to write with.
    async fn after_live(
        &self,
        asking: &Asking,
        why: &WriteArgs,
        preview: &Preview,
        always: bool,
    ) -> Result<WriteArgs, Failure> {
        if preview.cancels.is_some() {
            self.live
                .skip(asking, "the undo has to cancel rollouts first")?;
            return Ok(why.clone());
        }
        let post = ops::PostChanges::new(&json!(preview.changes)).base(why.base);
        let asks = review::asks(why, preview, self.yes, always);
        why.with_live(self.live.clone())
            .after_live(asking, post, asks)
            .await
    }

    /// Adapts a preview, which is of the present, to a change that runs later.
    fn defer(&self, request: &PreviewRequest, preview: &mut Preview) -> Result<(), Failure> {
        // The response to the write says how it interferes with other changes.
        preview
            .warnings
            .retain(|warning| !warning.is(Code::PendingChange));
        // Members are added or removed whatever the segment has by then. Only a put can set a project.
        let is_put = preview.changes.iter().any(|change| change["op"] == "put");
        if let Some(members) = &request.members
            && !(is_put && members.project.is_some())
        {
            let edit = read_edit(members, &mut Vec::new())
                .map_err(|why| Failure::usage(why.to_string()))?;
            let segment = ObjectName::new(
                Kind::Segment.as_str(),
                Some(&members.environment),
                &members.segment,
            );
            let mut change = Change::new(segment, Some(json!(edit)), None);
            change.op = "members".into();
            preview.changes = vec![json!(change)];
        }
        if preview.changes.is_empty() && self.why.is_scheduled() {
            preview.warnings.push(nothing_scheduled());
        }
        Ok(())
    }

    /// Has the node apply an edit to a flag's policy.
    async fn edit(
        &self,
        asking: &Asking,
        policy: &PolicyArgs,
        edit: TargetingEdit,
        summary: &str,
    ) -> Result<(), Failure> {
        let edit = Some(build!(FlagEdit {
            environment: policy.scope.env.clone(),
            flag: policy.flag.clone(),
            edits: vec![edit],
            at: self.why.at.clone()
        }));
        self.save(asking, build!(PreviewRequest { edit }), summary)
            .await
    }
}

/// Gives a refused edit its exit code, the option at fault, and the command that helps.
fn explained(
    failure: Failure,
    code: Option<Code>,
    owner: Option<ObjectName>,
    field: Option<&str>,
    request: &PreviewRequest,
) -> Failure {
    let (environment, flag, edit) = match (&request.edit, &request.segment_rule) {
        (Some(one), _) if let [edit] = &one.edits[..] => (&one.environment, one.flag.clone(), edit),
        (_, Some(one)) => (
            &one.environment,
            format!("--segment {}", one.segment),
            &one.edit,
        ),
        _ => return failure,
    };
    let option = match (field, edit.op.as_str()) {
        (Some("when"), _) => "--when: ",
        (Some("conditions"), _) => "--condition: ",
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

async fn read_or_null(asking: &Asking, place: &ObjectName) -> Result<Value, Failure> {
    let found = asking.find(place).await?;
    Ok(found.map(|object| object.value).unwrap_or_default())
}

/// Reads a value from the node as a document.
pub(super) fn document<D: Document>(value: &Value) -> Result<D, Failure> {
    D::from_stored(value).map_err(|faults| {
        let message = format!("cannot read the stored value: {}", EditError::from(faults));
        Failure::other(message).hint("Use a CLI of the nodes' release.")
    })
}

#[derive(Args, Debug)]
pub struct PolicyArgs {
    /// Key of the flag
    pub(super) flag: String,
    #[command(flatten)]
    pub(super) scope: EnvArgs,
}
