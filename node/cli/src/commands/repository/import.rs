//! `pennon import`: previews another vendor's flags, then writes them to the cluster or as files.
//!
//! It plans here, not through the node's route, so that it works without a cluster and for more than one change set.

mod preview;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use pennon_client::api::{ImportReport, LiveReview, Preview, ops};
use pennon_editing::edits::import::{
    Existing, HISTORY_MAX, Import, ImportError, Options, Plan, Write,
};
use pennon_editing::present::named;
use pennon_import::{ReadError, Sdk, Vendor};
use pennon_raft_store::command::{Kind, ObjectId};
use serde_json::{Value, json};

use super::ASKED_MAX;
use super::cluster::Cluster;
use super::files::{self, Files};
use crate::commands::change_sets::{self, ChangeSets, Posted};
use crate::commands::live::LiveArgs;
use crate::commands::write::submit::{Deferred, Outcome, Proposal, Question, Submission, submit};
use crate::commands::write::{DRY_RUN, WriteArgs};
use crate::commands::{delivery, pending};
use crate::failure::{Exit, Failure};
use crate::input::document::read_text;
use crate::input::values::EnvArgs;
use crate::output::review::Review;
use crate::output::terminal::{Terminal, counted, shown};
use crate::output::warnings;
use crate::remote::connection::CliContext;

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  pennon import --from launchdarkly -f latest-all.json --env production
  pennon import --from launchdarkly -f billing.json --env production --source billing --prefix billing.
  pennon import --from flagd --sdk flagd-0.19,python -f flags.json --env production --out flags

Each flag is exact, approximated or refused. Importing again merges the vendor's changes by field and
keeps edits made in Pennon; this project's flags that are off at the vendor are always disabled. Whatever
still differs is named. The exit code is then 4 for local edits and conflicts, and 7 for flags that
are refused, are dropped or wait in the pending change of an earlier import.")]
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
    /// The SDK that your programs use now, where a vendor's SDKs differ. The first import of a flagd split needs flagd's version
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
    #[command(flatten)]
    why: WriteArgs,
}

/// An import, with its latest plan.
struct Run<'a> {
    command: &'a ImportCommand,
    /// The name and the text of the vendor's file.
    file: (String, String),
    /// Those in the directory of `--out`.
    files: Files,
    planned: Option<Planned>,
}

struct Planned {
    plan: Plan,
    report: ImportReport,
    /// How the reasons begin: of the switches, and of the other writes.
    reasons: [String; 2],
    /// Why Pennon will differ from the vendor. A pending change that was asked for is no such reason.
    difference: Option<Failure>,
}

impl ImportCommand {
    pub async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let files = match &self.out {
            Some(root) if root.join("environments").exists() || root.join("flags").exists() => {
                Files::read(root)?
            }
            _ => Files::default(),
        };
        let mut run = Run {
            command: &self,
            file: read_text(&self.file)?,
            files,
            planned: None,
        };
        let (outcome, review) = match &self.out {
            Some(_) => {
                run.plan(context).await?;
                (Outcome::DryRun, Review::default())
            }
            None => {
                let submitted = submit(context, &self.why, &LiveArgs::default(), &mut run).await?;
                (submitted.outcome, submitted.review)
            }
        };
        let Planned { plan, report, .. } = run.planned();
        let terminal = &context.terminal;
        let done = match (&outcome, &self.out) {
            _ if report.changes.is_empty() => "nothing to change".into(),
            _ if self.why.is_dry_run() => DRY_RUN.into(),
            (_, Some(root)) => save(root, &run.files, plan)?,
            _ => format!("imported as version {}", report.version.unwrap_or_default()),
        };
        let mut body = review.added_to(json!(report));
        match &outcome {
            Outcome::Pending(deferred) => {
                body["change"] = json!(deferred.written.change);
                pending::report(context, &body, &deferred.written, &review).await?;
            }
            _ if terminal.is_table() => {
                warnings::report(terminal, &review.unseen(&report.warnings));
                done.lines()
                    .try_for_each(|line| terminal.line(shown(line)))?;
            }
            _ => terminal.value(&body)?,
        }
        let delivered = delivery::report(context, report.delivery.clone());
        match run.planned.and_then(|planned| planned.difference) {
            Some(difference) => Err(difference),
            None => delivered,
        }
    }

    fn options(&self) -> Result<Options, Failure> {
        let environment = self.env.env.parse();
        Ok(Options {
            vendor: self.from,
            sdks: self.sdk.clone(),
            environment: environment.map_err(|why| Failure::usage(format!("--env: {why}")))?,
            from_environment: self.from_env.clone(),
            source: self.source.clone(),
            prefix: self.prefix.clone(),
            project: self.project.clone(),
            force: self.force,
            prune: self.prune,
        })
    }
}

impl Run<'_> {
    fn planned(&self) -> &Planned {
        let planned = self.planned.as_ref();
        planned.unwrap_or_else(|| unreachable!("every path plans first"))
    }

    /// Makes and draws a new plan.
    async fn plan(&mut self, context: &CliContext) -> Result<(), Failure> {
        let command = self.command;
        let (name, text) = &self.file;
        let import =
            Import::read(text, command.options()?).map_err(|why| unreadable(name, &why))?;
        let existing = match command.out {
            Some(_) => in_files(&self.files, &import),
            None => in_cluster(context, &import).await?,
        };
        let import = import.with_generation(text, &existing);
        let mut import = import.map_err(|why| unreadable(name, &why))?;
        let mut plan = import.plan(&existing);
        if command.out.is_some() || command.why.is_scheduled() {
            plan.join();
        }
        let report = plan.report();
        if context.terminal.is_table() {
            preview::show(&context.terminal, &plan, &report)?;
        } else if !command.why.yes && !command.why.is_dry_run() && command.out.is_none() {
            preview::show(&Terminal::aside(), &plan, &report)?;
        }
        self.planned = Some(Planned {
            difference: preview::check_in_sync(&plan, command.force, command.prune).err(),
            plan,
            report,
            reasons: [import.switch_reason(), import.reason()],
        });
        Ok(())
    }
}

impl Submission for Run<'_> {
    /// The report has the result.
    type Written = ();

    async fn propose(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        _: bool,
    ) -> Result<Proposal, Failure> {
        self.plan(context).await?;
        let Planned { plan, report, .. } = self.planned();
        let sets = change_sets(&plan.writes);
        sets.announce(context);
        let reviewed = sets.review(context, args).await;
        let mut preview = reviewed.map_err(|one| one.with_places(|pointer| plan.place(pointer)))?;
        plan.name_places(&mut preview.warnings);
        if !plan.switches.is_empty() {
            let switches = change_sets(&plan.switches);
            let of_switches = switches.review(context, &args.unapproved()).await?;
            // The others are about the policies, which a switch does not change.
            let warnings = of_switches.warnings.into_iter();
            preview
                .warnings
                .extend(warnings.filter(|one| one.pointer.is_empty()));
            preview.movers = preview.movers.or(of_switches.movers);
            // The switches go first, and would themselves put the review out of date. Each write has its own precondition.
            preview.fingerprint = None;
        }
        preview.only_stops = plan.writes.is_empty().then_some(true);
        let question = Some(Question::Always("Import?")).filter(|_| !report.changes.is_empty());
        Ok(Proposal { preview, question })
    }

    async fn count_reads(
        &self,
        context: &CliContext,
        args: &WriteArgs,
        preview: &Preview,
    ) -> Result<LiveReview, Failure> {
        let sets = change_sets(&self.planned().plan.writes);
        sets.count_reads(context, args, preview).await
    }

    async fn write(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        review: &Review,
    ) -> Result<Outcome<()>, Failure> {
        let Some(planned) = &mut self.planned else {
            unreachable!("the review has planned");
        };
        if !planned.plan.switches.is_empty() {
            planned.switch_off(context, args).await?;
        }
        if planned.plan.writes.is_empty() {
            return Ok(Outcome::Written(()));
        }
        planned.write_rest(context, args, review).await
    }
}

impl Planned {
    /// Commits the switches at once, even if the rest waits for an approval.
    async fn switch_off(&mut self, context: &CliContext, args: &WriteArgs) -> Result<(), Failure> {
        let Self { plan, report, .. } = self;
        let mut args = args.unapproved().beginning(&self.reasons[0]);
        if !plan.writes.is_empty() {
            args = args.committed();
        }
        let sets = change_sets(&plan.switches);
        let Posted { written, .. } = sets.post(context, &args, None).await?;
        let results = written.results.iter();
        let versions = results.map(|result| (result.object.key.as_str(), result.version.get()));
        let versions = BTreeMap::from_iter(versions);
        plan.switched(|object| {
            let version = versions.get(object.key()).copied();
            version.filter(|_| object.kind() == Kind::Policy)
        });
        report.version = Some(written.version);
        report.delivery = written.delivery;
        report.warnings = written.warnings;
        report.warnings.retain(|one| one.pointer.is_empty());
        Ok(())
    }

    async fn write_rest(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        review: &Review,
    ) -> Result<Outcome<()>, Failure> {
        let Self { plan, report, .. } = self;
        let args = args.beginning(&self.reasons[1]);
        let sets = change_sets(&plan.writes);
        let posted = sets.post(context, &args, review.fingerprint()).await;
        let posted = posted.map_err(|failure| {
            let failure = failure.with_places(|pointer| plan.place(pointer));
            let notes = plan.switched_note().into_iter();
            notes.fold(failure, Failure::hint)
        })?;
        if let Some(written) = posted.pending {
            plan.deferred(&written.pending);
            plan.judge(report);
            report.version = Some(written.version);
            report.pending = Some(written.pending.clone());
            report.warnings.extend_from_slice(&written.warnings);
            let json = posted.json;
            return Ok(Outcome::Pending(Box::new(Deferred { written, json })));
        }
        let mut written = posted.written;
        plan.name_places(&mut written.warnings);
        report.version = Some(written.version);
        report.warnings.extend(written.warnings);
        report.delivery = written.delivery;
        Ok(Outcome::Written(()))
    }
}

fn unreadable(name: &str, why: &ImportError) -> Failure {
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
