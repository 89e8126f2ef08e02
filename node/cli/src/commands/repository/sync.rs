//! `pennon sync`. The node merges the files; this sends them, draws the plan and posts its change set.

use std::path::Path;

use clap::Args;
use pennon_client::api::{SyncConflict, SyncPlan, SyncRequest};

use super::apply::{Conflict, Planned, Run};
use super::files::Files;
use super::merge::Merge;
use super::plan::Plan;
use super::{DirectoryArgs, check_markdown, without_review};
use crate::commands::live::LiveArgs;
use crate::commands::write::WriteArgs;
use crate::failure::{Exit, Failure};
use crate::output::terminal::counted;
use crate::remote::connection::CliContext;
use crate::remote::documents::id_of;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon sync -f flags --dry-run --markdown         for a pull request
  pennon sync -f flags --yes --reason \"$COMMIT\"     after a merge

Applies what the files have changed since the last run, and keeps all other changes in the cluster.
It writes all of that or nothing, except that a disable waits for nothing but a swap, and then exits with 7.
If both have changed the same part, it exits with 4. --request-approval requests only where that is needed.
It leaves a file that would take a flag from a service or delete stored data, and then exits with 7.
The directory needs a name, which pennon export --name writes.")]
pub struct SyncCommand {
    #[command(flatten)]
    directory: DirectoryArgs,

    /// Also delete the objects whose files were removed from this directory. Never deletes environments
    #[arg(long)]
    prune: bool,

    /// Only the flags, policies and segments of this project; '' for all that is in none
    #[arg(long, value_name = "NAME")]
    project: Option<String>,

    /// With --dry-run, print the review as Markdown, for a comment on a pull request
    #[arg(long, requires = "dry_run")]
    markdown: bool,

    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveArgs,
}

pub async fn sync(command: SyncCommand, context: CliContext) -> Result<(), Failure> {
    check_markdown(&context, command.markdown)?;
    let make_plan = async || {
        let planned = command.plan(&context).await;
        without_review(&context, command.markdown, planned)
    };
    let mut run = Run::new(make_plan, &command.live, command.markdown);
    run.run(&context, &command.why).await?;
    let plan = run.plan;
    if run.has_requested_disables {
        // Whoever has committed a disable must not take a green job for its effect.
        let text = "the request is pending, and its flags stay on until it is approved";
        return Err(Failure::new(Exit::CheckFailed, text));
    }
    if plan.left.is_empty() {
        return Ok(());
    }
    let outcome = match command.why.is_dry_run() {
        true => "some files would be left for a later run",
        false => "any other files were applied, but some are left for a later run",
    };
    Err(Failure::of_losses(outcome, &plan.left).with_exit(Exit::CheckFailed))
}

impl SyncCommand {
    /// With the refusal, if there are conflicts.
    async fn plan(&self, context: &CliContext) -> Result<Planned, Failure> {
        let root = &self.directory.path;
        let files = Files::read(root)?.non_empty(root)?;
        let name = name_of(&files, root)?;
        let options = build!(SyncRequest {
            directory: name.into(),
            was: files.exported.former_name.name().map(String::from),
            cluster: files.exported.cluster.clone(),
            prune: Some(self.prune),
            remove_in_use: self.why.remove_in_use.then_some(true),
            delete_data: self.why.delete_data.then_some(true),
            project: self.project.clone()
        });
        let mut plan = Plan::default();
        plan.directory = Some(name.into());
        plan.former_name = options.was.clone();
        plan.prunes = self.prune;
        plan.cancelled = Some(Vec::new());
        let mut conflicts = Vec::new();
        let add_part = |planned: SyncPlan| {
            if let Some(other) = &planned.resembles
                && !files.exported.is_original()
            {
                return Err(unconfirmed_rename(name, other));
            }
            conflicts.extend(planned.conflicts.iter().cloned());
            plan.add(&files, planned)
        };
        Merge::new(context, &files, options).run(add_part).await?;
        let conflict = (!conflicts.is_empty()).then_some(Conflict::Whole(conflicts));
        Ok((plan, conflict))
    }
}

fn name_of<'a>(files: &'a Files, root: &Path) -> Result<&'a str, Failure> {
    let root = root.display();
    if files.exported.is_unfinished {
        let text = format!("the export into {root} did not finish, so files may be missing");
        return Err(Failure::usage(text).hint(format!("Run it again: pennon export -f {root}")));
    }
    files.exported.name.as_deref().ok_or_else(|| {
        Failure::usage(format!(
            "{root} has no name, by which the cluster would remember what it owns"
        ))
        .hint(r#"Put {"name": "NAME"} in its pennon.json, or export it with --name NAME."#)
        .hint("Each directory needs a name of its own.")
    })
}

fn unconfirmed_rename(name: &str, other: &str) -> Failure {
    let text = format!(
        "nothing was applied: this is the first run of {name}, but {other} has synced most of its files"
    );
    Failure::new(Exit::Conflict, text)
        .hint(format!(r#"If {other} still exists, as after a split or a copy, add "was": null to pennon.json."#))
        .hint(format!(r#"If this is its new name, add "was": "{other}". With --prune, that deletes what {other} had and this lacks."#))
}

/// `outcome` says what was not applied.
pub(super) fn refusal(conflicts: &[SyncConflict], outcome: &str) -> Failure {
    let count = counted(conflicts.len(), "conflict");
    let text = format!("{outcome}: {count} with changes in the cluster");
    let mut failure = Failure::new(Exit::Conflict, text);
    for one in conflicts {
        failure = match id_of(&one.object) {
            Ok(object) => failure.hint(format!("{object}: {}", one.text)),
            Err(unknown) => return unknown,
        };
        failure = failure.hint(format!("  {}", one.remedy));
    }
    failure
}
