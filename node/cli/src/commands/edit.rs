//! Everyday edits. The node previews each one; the CLI shows the review and posts the change set.

pub(crate) mod fields;
pub(crate) mod flag;
pub mod rule;
mod scheduled;
pub(crate) mod segment;
mod undo;

use std::collections::BTreeMap;

use clap::Args;
use pennon_client::api::{
    Change, DraftEdit, EvaluationRequest, HistoryLine, ObjectName, Preview, PreviewRequest, ops,
};
use pennon_editing::edits::EditError;
use pennon_editing::edits::ids::read_edit;
use pennon_editing::edits::targeting::{Edit, Targeting, initial_policy};
use pennon_editing::managed::Owner;
use pennon_evaluator::document::{Document, Flag, Policy, Segment};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Version};
use pennon_raft_store::command::Kind;
use pennon_raft_store::plan::RuleShare;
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
use crate::remote::describe;

/// How often an edit is previewed again after losing a race.
const RETRIES_MAX: usize = 20;

#[derive(Args, Debug)]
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
    /// `summary` is the default reason. `notes` join the warnings of the review.
    async fn save(
        &self,
        asking: &Asking,
        request: PreviewRequest,
        summary: &str,
        notes: &[Warning],
    ) -> Result<(), Failure> {
        self.save_leaving(asking, request, summary, notes, &mut Vec::new())
            .await
    }

    /// As [`Self::save`]. `remaining` gets the commands for what an undo leaves alone.
    async fn save_leaving(
        &self,
        asking: &Asking,
        mut request: PreviewRequest,
        summary: &str,
        notes: &[Warning],
        remaining: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let terminal = &asking.terminal;
        let attributes = self.attributes.read()?;
        // After a wait, the other write is no race but a later decision, such as a kill switch.
        let mut retries = 0..if self.live.is_given() { 0 } else { RETRIES_MAX };
        let subject = |key| json!(EvaluationRequest::new(key, attributes.clone()));
        request.subjects = Some(self.subjects.iter().map(subject).collect());
        loop {
            let response = asking.question(ops::PreviewChanges::new(&request)).await?;
            let mut body = response.json();
            let mut preview = response.into_inner();
            preview.warnings.extend_from_slice(notes);
            *remaining = preview.remaining.take().unwrap_or_default();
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
                    terminal.line("If it were applied now:")?;
                }
                review::print(terminal, &preview)?;
            }
            if preview.changes.is_empty() && preview.cancels.is_none() {
                let text = if remaining.is_empty() {
                    "nothing to change"
                } else {
                    "nothing was undone"
                };
                return terminal.result(&body, text);
            }
            let always = request.promote.is_some() || request.undo_since.is_some();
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
            preview.warnings.push(scheduled::unchanged());
        }
        Ok(())
    }

    /// Applies an edit to a flag's policy, and saves the result as a draft.
    async fn edit(
        &self,
        asking: &Asking,
        policy: &PolicyArgs,
        edit: Edit,
        mut notes: Vec<Warning>,
    ) -> Result<(), Failure> {
        let summary = match edit {
            Edit::AddRule { .. } => "add a rule",
            Edit::ChangeRule { .. } => "change a rule",
            Edit::MoveRule { .. } => "move a rule",
            Edit::RemoveRule(_) => "remove a rule",
            Edit::Rollout { .. } => "set percentages",
            Edit::Target { .. } => "change individual targets",
            Edit::Require(_) | Edit::RemovePrerequisite(_) => "change prerequisites",
        };
        let (base, mut targeting) = policy.read(asking).await?;
        let expected = scheduled::expected(asking, policy, &self.why, &base).await?;
        if let Some(expected) = &expected {
            targeting.policy = document(expected)?;
        }
        if let Edit::Rollout { .. } = edit {
            let mut segments = policy.generated_segments(asking, &targeting.policy).await?;
            let read = |key: &str| Segment::from_json(segments.get(key)?).ok();
            let shares = RuleShare::find(&policy.flag, &targeting.policy, read);
            let edited = targeting.edit_share(&shares, &edit);
            if let Some(edited) = edited.map_err(|why| policy.failure(why))? {
                let place = policy.segment(&edited.key);
                let base = segments.remove(&edited.key).unwrap_or_default();
                let value = edited.segment.to_json_like(&base);
                let request = draft(&place, base, value);
                return self.save(asking, request, summary, &edited.notes).await;
            }
            let namesake = policy.segment(&policy.flag);
            targeting.shares_salt = !read_or_null(asking, &namesake).await?.is_null();
        }
        if !base.is_null() && !targeting.policy.enabled && targeting.serves_on_by_default_only() {
            targeting.is_unlaunched = policy.never_served(asking, &targeting.policy).await?;
        }
        notes.extend(targeting.apply(edit).map_err(|why| policy.failure(why))?);
        if let Some(expected) = expected {
            let values = [targeting.policy.to_json_like(&expected), expected];
            return self.schedule(asking, policy, values, summary, notes).await;
        }
        let value = targeting.policy.to_json_like(&base);
        let request = draft(&policy.place(), base, value);
        self.save(asking, request, summary, &notes).await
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

impl PolicyArgs {
    fn place(&self) -> ObjectName {
        ObjectName::policy(&self.scope.env, &self.flag)
    }

    fn segment(&self, key: &str) -> ObjectName {
        ObjectName::new(Kind::Segment.as_str(), Some(&self.scope.env), key)
    }

    /// The stored value, or null, and the policy to edit.
    async fn read(&self, asking: &Asking) -> Result<(Value, Targeting), Failure> {
        let base = read_or_null(asking, &self.place()).await?;
        let described = describe::rules(asking, &self.scope.env, &self.flag).await?;
        let name = ObjectName::new(Kind::Flag.as_str(), None, &self.flag);
        let flag: Flag = document(&asking.get(&name).await?.value)?;
        let policy = match &base {
            Value::Null => initial_policy(&flag),
            stored => document(stored)?,
        };
        let targeting = Targeting {
            key: self.flag.clone(),
            flag: flag.under(Some(&policy)),
            policy,
            owners: describe::owners(&described),
            shares_salt: false,
            is_unlaunched: false,
        };
        Ok((base, targeting))
    }

    /// The values of the segments in which an import has put the percentages of this policy.
    async fn generated_segments(
        &self,
        asking: &Asking,
        policy: &Policy,
    ) -> Result<BTreeMap<String, Value>, Failure> {
        let mut keys = Vec::from_iter(policy.segments());
        keys.retain(|key| RuleShare::is_generated(&self.flag, key));
        let mut found = BTreeMap::new();
        for key in keys {
            let place = self.segment(key);
            found.insert(key.to_owned(), read_or_null(asking, &place).await?);
        }
        Ok(found)
    }

    /// Whether no version served this policy's default. One that the history no longer has may have.
    async fn never_served(&self, asking: &Asking, now: &Policy) -> Result<bool, Failure> {
        let history = asking.call(ops::ListHistory::new(&self.place())).await?;
        let is_off = |line: &HistoryLine| {
            let policy = line.value.as_ref().map(Policy::from_json);
            policy.is_some_and(|policy| {
                policy.is_ok_and(|old| !old.enabled || old.default != now.default)
            })
        };
        let mut disabled = history.items.iter().take_while(|line| is_off(line));
        Ok(disabled.any(|line| line.previous_version.is_none()))
    }

    fn failure(&self, error: EditError) -> Failure {
        let message = error.to_string();
        let (flag, env) = (&self.flag, &self.scope.env);
        let hint = match error {
            EditError::Position(_) => return Failure::usage(message),
            EditError::UnknownRule(_) => {
                return Failure::new(Exit::NotFound, format!("{message}; see pennon rule list"));
            }
            EditError::Managed {
                owner: Owner::Rollout { .. },
                ..
            } => format!("pennon rollout cancel {flag} --env {env}"),
            EditError::Managed {
                owner: Owner::Experiment { key },
                ..
            } => format!("pennon experiment stop {key} --env {env}"),
            _ => return Failure::other(message),
        };
        Failure::other(message).hint(format!("Run: {hint}"))
    }
}
