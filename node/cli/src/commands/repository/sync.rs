//! `pennon sync`. The node merges the files; this sends them, draws the plan and posts its change set.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Args;
use pennon_client::api::{SyncConflict, SyncFile, SyncPlan, SyncRequest, ops};
use pennon_editing::edits::files::sync::hash;
use pennon_editing::present::named;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::level::APPLIED_FILES;

use super::apply::Options;
use super::files::Files;
use super::plan::Plan;
use super::{DirectoryArgs, check_markdown, run, without_review};
use crate::commands::live::LiveArgs;
use crate::commands::write::WriteArgs;
use crate::failure::{Exit, Failure};
use crate::output::terminal::counted;
use crate::remote::connection::Asking;
use crate::remote::documents::id_of;

/// An object that is edited between two requests is wanted in the next.
const REQUESTS_MAX: usize = 5;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon sync -f flags --dry-run --markdown         for a pull request
  pennon sync -f flags --yes --reason \"$COMMIT\"     after a merge

Applies what the files have changed since the last run, and keeps all other changes in the cluster.
It writes all of that or nothing. If both have changed the same part, it exits with 4.
The directory needs a name, which pennon export --name writes.")]
pub struct SyncCommand {
    #[command(flatten)]
    directory: DirectoryArgs,

    /// Also delete the objects whose files were removed from this directory. Never deletes environments
    #[arg(long)]
    prune: bool,

    /// Only the flags, policies and segments of this project
    #[arg(long, value_name = "NAME")]
    project: Option<String>,

    /// With --dry-run, print the review as Markdown, for a comment on a pull request
    #[arg(long, requires = "dry_run")]
    markdown: bool,

    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,

    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveArgs,
}

pub async fn sync(command: SyncCommand, asking: Asking) -> Result<(), Failure> {
    check_markdown(&asking, command.markdown)?;
    let planned = command.plan(&asking).await;
    let (mut plan, conflict) = without_review(&asking, command.markdown, planned)?;
    let options = Options {
        why: command.why.applying_files().with_base(plan.base),
        live: command.live,
        yes: command.yes,
        atomic: true,
        markdown: command.markdown,
    };
    run(&asking, &mut plan, &options, conflict).await
}

impl SyncCommand {
    /// With the refusal, if there are conflicts.
    async fn plan(&self, asking: &Asking) -> Result<(Plan, Option<Failure>), Failure> {
        let root = &self.directory.path;
        let files = Files::read(root)?.non_empty(root)?;
        let name = name_of(&files, root)?;
        let level = asking.admin.cluster().await?.feature_level;
        if level < APPLIED_FILES {
            let text = format!(
                "sync needs feature level {APPLIED_FILES}, at which the cluster stores what was applied; it is at {level}"
            );
            let hint = "Upgrade every node, and do not hold the level. Until then, use pennon apply --keep --atomic.";
            return Err(Failure::other(text).hint(hint));
        }
        let mut wanted = BTreeSet::new();
        for _ in 0..REQUESTS_MAX {
            let request = ops::PlanSync::new(&self.request(name, &files, &wanted));
            let planned: SyncPlan = asking.question(request).await?.into_inner();
            if planned.wanted.is_empty() {
                let conflict = refusal(&planned.conflicts)?;
                let mut plan = Plan::synced(asking, name, &files, planned)?;
                plan.prunes = self.prune;
                return Ok((plan, conflict));
            }
            for object in &planned.wanted {
                wanted.insert(id_of(object)?);
            }
        }
        Err(Failure::new(
            Exit::Conflict,
            "the cluster kept changing while it was compared; run the command again",
        ))
    }

    fn request(&self, name: &str, files: &Files, wanted: &BTreeSet<ObjectId>) -> SyncRequest {
        let sent = files.objects.iter().map(|(object, file)| {
            let is_wanted = wanted.contains(object);
            build!(SyncFile {
                object: named(object),
                exported_version: Some(file.version).filter(|version| *version > 0),
                hash: (!is_wanted).then(|| hash(&file.value)),
                value: is_wanted.then(|| file.value.value())
            })
        });
        build!(SyncRequest {
            directory: name.into(),
            cluster: files.exported.cluster.clone(),
            files: sent.collect(),
            prune: Some(self.prune),
            project: self.project.clone()
        })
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

fn refusal(conflicts: &[SyncConflict]) -> Result<Option<Failure>, Failure> {
    let text = format!(
        "nothing was applied: {} with changes in the cluster",
        counted(conflicts.len(), "conflict")
    );
    let mut failure = Failure::new(Exit::Conflict, text);
    for one in conflicts {
        failure = failure
            .hint(format!("{}: {}", id_of(&one.object)?, one.text))
            .hint(format!("  {}", one.remedy));
    }
    Ok((!conflicts.is_empty()).then_some(failure))
}
