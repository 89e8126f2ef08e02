//! `pennon import`: previews another vendor's flags, then writes them to the cluster or as files.
//!
//! It plans here, not through the node's route, so that it works without a cluster and for more than one change set.

mod preview;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use pennon_client::api::{ImportReport, ops};
use pennon_editing::edits::import::{
    Existing, HISTORY_MAX, Import, ImportError, Options, Plan, Write,
};
use pennon_editing::present::named;
use pennon_import::{ReadError, Sdk, Vendor};
use pennon_raft_store::command::{Kind, ObjectId};
use serde_json::{Value, json};

use super::ASKED_MAX;
use super::cluster::{Cluster, rollout_of};
use super::files::{self, Files};
use crate::commands::change_sets::{self, ChangeSets, Posted};
use crate::commands::write::consent::Question;
use crate::commands::write::{DRY_RUN, WriteArgs};
use crate::commands::{delivery, pending};
use crate::failure::{Exit, Failure};
use crate::input::document::read_text;
use crate::input::values::EnvArgs;
use crate::output::terminal::{counted, shown};
use crate::output::warnings;
use crate::remote::connection::{CliContext, decode};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  pennon import --from launchdarkly -f latest-all.json --env production
  pennon import --from launchdarkly -f billing.json --env production --source billing --prefix billing.
  pennon import --from flagd --sdk flagd-v3,python -f flags.json --env production --out flags

Each flag is exact, approximated or refused. Importing again merges the vendor's changes by field and
keeps edits made in Pennon; this project's flags that are off at the vendor are always disabled. Whatever
still differs is named. The exit code is then 4 for local edits and conflicts, and 7 for flags that
are dropped, no longer translate or wait in the pending change of an earlier import.")]
pub struct ImportCommand {
    /// The vendor
    #[arg(long, value_enum, value_name = "VENDOR")]
    from: Vendor,
    /// The vendor's JSON or YAML file, or - for standard input
    #[arg(short, long)]
    file: PathBuf,
    #[command(flatten)]
    env: EnvArgs,
    /// The vendor's environment, for a file that holds several
    #[arg(long, value_name = "NAME")]
    from_env: Option<String>,
    /// The SDK that your programs use now, where a vendor's SDKs differ
    #[arg(long, value_enum, value_delimiter = ',')]
    sdk: Vec<Sdk>,
    /// A name for the vendor's project, if you import several. Default: the prefix, or "default"
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
    /// Put this before the key of every flag and segment
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Put the flags and segments that it creates in this Pennon project
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
    /// Remove the flags, variants and segments that the vendor dropped
    #[arg(long)]
    prune: bool,
    /// Write files for pennon apply, without contacting a cluster
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Overwrite local edits and the objects of other sources. Kill switches stay
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    why: WriteArgs,
}

impl ImportCommand {
    pub async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let mut import = self.read()?;
        let files = match &self.out {
            Some(root) if root.join("environments").exists() || root.join("flags").exists() => {
                Files::read(root)?
            }
            _ => Files::default(),
        };
        let existing = match self.out {
            Some(_) => in_files(&files, &import),
            None => in_cluster(context, &import).await?,
        };
        let mut plan = import.plan(&existing);
        let reasons = [import.switch_reason(), import.reason()];
        drop((existing, import));
        if self.out.is_some() || self.why.is_scheduled() {
            plan.join();
        }
        let mut report = plan.report();
        let terminal = &context.terminal;
        if terminal.is_table() {
            preview::show(terminal, &plan, &report)?;
        }
        if self.out.is_none() {
            change_sets(&plan.switches)
                .consent(context, &self.why.unapproved(), Question::Never, self.yes)
                .await?;
            let sets = change_sets(&plan.writes);
            sets.announce(context);
            let question = Question::Own("Import?", "nothing was changed; use --yes to import");
            sets.consent(
                context,
                &self.why,
                question.unless(self.yes || report.changes.is_empty()),
                self.yes,
            )
            .await
            .map_err(|failure| failure.with_places(|pointer| plan.place(pointer)))?;
        }
        // Before the writes may become a pending change, which is what was asked for.
        let in_sync = preview::check_in_sync(&plan, self.force, self.prune);
        let mut deferred = None;
        let done = match &self.out {
            _ if report.changes.is_empty() => "nothing to change".into(),
            _ if self.why.is_dry_run() => DRY_RUN.into(),
            Some(root) => save(root, &files, &plan)?,
            None => {
                deferred = self.write(context, reasons, &mut plan, &mut report).await?;
                format!("imported as version {}", report.version.unwrap_or_default())
            }
        };
        match (terminal.is_table(), deferred) {
            (true, Some(body)) => pending::report(context, &body, &decode(&body)?).await?,
            (true, None) => {
                warnings::report(terminal, &report.warnings);
                done.lines()
                    .try_for_each(|line| terminal.line(shown(line)))?;
            }
            (false, deferred) => {
                let mut body = json!(report);
                if let Some(change) = deferred.as_ref().and_then(|body| body.get("change")) {
                    body["change"] = change.clone();
                }
                terminal.value(&body)?;
            }
        }
        in_sync.and(delivery::report(context, report.delivery))
    }

    fn read(&self) -> Result<Import, Failure> {
        let environment = self.env.env.parse();
        let options = Options {
            vendor: self.from,
            sdks: self.sdk.clone(),
            environment: environment.map_err(|why| Failure::usage(format!("--env: {why}")))?,
            from_environment: self.from_env.clone(),
            source: self.source.clone(),
            prefix: self.prefix.clone(),
            project: self.project.clone(),
            force: self.force,
            prune: self.prune,
        };
        let (name, text) = read_text(&self.file)?;
        Import::read(&text, options).map_err(|why| {
            let failure = Failure::usage(match why.option() {
                Some(option) => format!("--{option} {why}"),
                None => format!("cannot import {name}: {why}"),
            });
            match why {
                ImportError::File(ReadError::Environment { .. }) => {
                    failure.hint("Choose one with --from-env.")
                }
                _ => failure,
            }
        })
    }

    /// Writes the plan to the cluster. Returns the response if the writes became a pending change.
    async fn write(
        &self,
        context: &CliContext,
        [switch_reason, reason]: [String; 2],
        plan: &mut Plan,
        report: &mut ImportReport,
    ) -> Result<Option<Value>, Failure> {
        if !plan.switches.is_empty() {
            let why = self.why.unapproved().beginning(&switch_reason);
            let why = if plan.writes.is_empty() {
                why
            } else {
                why.committed()
            };
            let Posted { written, .. } = change_sets(&plan.switches)
                .post(context, &why, false)
                .await?;
            let versions = written
                .results
                .iter()
                .map(|result| (result.object.key.as_str(), result.version.get()));
            let versions = BTreeMap::from_iter(versions);
            plan.switched(|object| {
                versions
                    .get(object.key())
                    .copied()
                    .filter(|_| object.kind() == Kind::Policy)
            });
            report.version = Some(written.version);
            report.delivery = written.delivery;
            // The others are about the policies, which a switch does not change.
            report.warnings = written
                .warnings
                .into_iter()
                .filter(|one| one.pointer.is_empty())
                .collect();
        }
        if plan.writes.is_empty() {
            return Ok(None);
        }
        let why = self.why.beginning(&reason);
        let posted = change_sets(&plan.writes).post(context, &why, false).await;
        let posted = posted.map_err(|failure| {
            let failure = failure.with_places(|pointer| plan.place(pointer));
            plan.switched_note()
                .into_iter()
                .fold(failure, Failure::hint)
        })?;
        if let Some(written) = posted.pending {
            plan.deferred(&written.pending);
            plan.judge(report);
            report.version = Some(written.version);
            report.pending = Some(written.pending);
            report.warnings.extend(written.warnings);
            return Ok(Some(posted.json));
        }
        let mut written = posted.written;
        if context.terminal.is_table() {
            plan.name_places(&mut written.warnings);
        }
        report.version = Some(written.version);
        report.warnings.extend(written.warnings);
        report.delivery = written.delivery;
        Ok(None)
    }
}

fn change_sets(writes: &[Write]) -> ChangeSets<'_> {
    let writes = writes.iter().map(|write| change_sets::Write {
        object: &write.object,
        version: write.version,
        before: write.deleted.clone(),
        after: write.value.clone(),
    });
    ChangeSets::new(writes.collect())
}

async fn in_cluster(context: &CliContext, import: &Import) -> Result<Existing, Failure> {
    let no_files = Files::default();
    let mut cluster = Cluster::read(context, &no_files).await?;
    let environment = import.environment();
    let settings = ObjectId::environment_object(environment.shared());
    if cluster.objects.contains_key(&settings) {
        let experiments = cluster.add(context, &no_files, Kind::Experiment, Some(environment));
        experiments.await?;
    }
    let open = pending::find(context, |change| change.state.is_open()).await?;
    let mut existing = Existing {
        pending: BTreeMap::from_iter(open.into_iter().map(|(one, change)| (one.key, change))),
        ..Existing::default()
    };
    for (policy, record) in &cluster.kill_switches {
        existing.objects.insert(
            policy.sibling(Kind::KillSwitch),
            (record.version, json!(record)),
        );
    }
    for (object, held) in cluster.objects {
        if object.kind() == Kind::Policy
            && object.environment() == Some(import.environment())
            && let Some(rollout) = rollout_of(context, &object, &held.value).await?
        {
            existing.rollouts.insert(object.clone(), rollout);
        }
        existing
            .objects
            .insert(object, (held.version, held.value.value()));
    }
    let found = stream::iter(import.unrecorded(&existing))
        .map(|object| last_imported(context, import, object));
    let found: Vec<_> = found.buffered(ASKED_MAX).try_collect().await?;
    existing.last_imported.extend(found.into_iter().flatten());
    Ok(existing)
}

async fn last_imported(
    context: &CliContext,
    import: &Import,
    object: ObjectId,
) -> Result<Option<(ObjectId, Value)>, Failure> {
    let list = ops::ListHistory::new(&named(&object)).limit(HISTORY_MAX as u32);
    let history = match context.call(list).await {
        Err(failure) if failure.exit() == Exit::NotFound => return Ok(None),
        history => history?,
    };
    let changes = history.items.iter();
    let changes = changes.map(|change| {
        (
            change.origin.reason.as_deref().unwrap_or_default(),
            change.value.clone().unwrap_or_default(),
        )
    });
    Ok(import.last_imported(changes).map(|value| (object, value)))
}

fn in_files(files: &Files, import: &Import) -> Existing {
    let objects = files.objects.iter();
    let mut objects = BTreeMap::from_iter(
        objects.map(|(object, file)| (object.clone(), (file.version, file.value.value()))),
    );
    // The environment is taken to exist: as a file, an empty one would reset its settings.
    objects
        .entry(ObjectId::environment_object(import.environment().shared()))
        .or_insert((0, json!({})));
    Existing {
        objects,
        ..Existing::default()
    }
}

fn save(root: &Path, before: &Files, plan: &Plan) -> Result<String, Failure> {
    let objects = plan
        .writes
        .iter()
        .map(|write| (&write.object, write.value.as_ref()));
    files::edit(root, before, &objects.collect())?;
    let removes = plan.writes.iter().any(|write| write.value.is_none());
    Ok(format!(
        "{} {}; apply them to the existing environment with: pennon apply -f {}{}\n\
         Import every environment into this directory, because they share the flags' variants.",
        if removes { "wrote or removed" } else { "wrote" },
        counted(plan.writes.len(), "file"),
        root.display(),
        if removes { " --prune" } else { "" },
    ))
}
