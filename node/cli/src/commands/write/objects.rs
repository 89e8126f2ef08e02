//! `put`, `delete` and `change`: writes of whole objects.
//!
//! A write names the version that it expects. Unless told otherwise, that is the one of a moment ago, so somebody else's
//! change in between is a conflict and is never lost (I2).

use std::path::PathBuf;

use clap::Args;
use pennon_client::Version;
use pennon_client::api::{
    Change, ChangesWritten, DeleteFlagEdit, Expected, ObjectName, Operation, PreviewRequest,
    WriteOperation, Written, ops,
};
use pennon_evaluator::Code;
use pennon_raft_store::command::Kind;
use serde_json::{Value, json};

use super::WriteArgs;
use super::single::{Remade, Saved, Single, send};
use super::submit::{Submission, submit};
use crate::commands::delivery;
use crate::commands::live::LiveArgs;
use crate::failure::{Exit, Failure};
use crate::input::document::read_file;
use crate::input::values::InputArgs;
use crate::output::terminal::{object_name, shown};
use crate::output::warnings;
use crate::remote::connection::{CliContext, decode};
use crate::remote::hints;

#[derive(Args, Clone, Debug)]
pub struct PutCommand {
    /// Key of the object
    pub key: String,

    #[command(flatten)]
    input: InputArgs,

    #[command(flatten)]
    precondition: PutPrecondition,

    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveArgs,
}

#[derive(Args, Clone, Debug)]
#[group(multiple = false)]
struct PutPrecondition {
    /// Fail unless the object is currently at this version
    #[arg(long, value_name = "VERSION")]
    if_version: Option<Version>,

    /// Fail if the object already exists
    #[arg(long)]
    create: bool,

    /// Skip the version check, overwriting any concurrent change
    #[arg(long)]
    force: bool,
}

#[derive(Args, Clone, Debug)]
pub struct DeleteCommand {
    /// Key of the object
    pub key: String,

    /// Fail unless the object is currently at this version
    #[arg(long, value_name = "VERSION", conflicts_with = "force")]
    if_version: Option<Version>,

    /// Skip the version check, discarding any concurrent change
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    pub(crate) why: WriteArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "\
The file is a JSON list:
  [{\"op\":\"put\", \"kind\":\"flag\", \"key\":\"a\", \"value\":{…}, \"expected_version\":0},
   {\"op\":\"delete\", \"kind\":\"policy\", \"environment\":\"production\", \"key\":\"b\"}]
Set expected_version to 0 if the object must not exist, or omit it to skip the version check.
All writes are applied atomically, at one version. Full format: pennon schema change-set")]
pub struct ChangeCommand {
    /// JSON or YAML file with the change set; - for stdin
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,

    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveArgs,
}

/// The version that a write expects to find.
#[derive(Clone, Copy)]
pub(crate) enum Precondition {
    /// The user has named it.
    Given(Expected),
    /// The command has just read it. Only a person who is shown the new review may replace a later one.
    Read(Expected),
}

/// Submits the operation that writes one object under a precondition.
pub(crate) async fn send_object<O: WriteOperation + Clone>(
    context: &CliContext,
    object: &ObjectName,
    precondition: Precondition,
    operation: impl Fn(Expected) -> O,
    args: &WriteArgs,
    live: &LiveArgs,
) -> Result<Option<Saved<O::Response>>, Failure> {
    let (Precondition::Given(expected) | Precondition::Read(expected)) = precondition;
    let propose = async |single: &mut Single<O>, args: &WriteArgs, is_seen| {
        if is_seen && matches!(precondition, Precondition::Read(_)) {
            single.operation = operation(current(context, object).await?);
        }
        let mut proposal = single.propose(context, args, is_seen).await?;
        // The diff of a new object that serves nobody would only repeat the command line.
        let is_new = matches!(precondition, Precondition::Given(Expected::Absent));
        if is_new && proposal.preview.effects_total == 0 && !args.is_dry_run() {
            proposal.preview.diffs.clear();
        }
        Ok(proposal)
    };
    let single = Single::new(operation(expected));
    let submitted = submit(context, args, live, &mut Remade { single, propose }).await?;
    submitted.saved(context).await
}

/// Submits a put with a precondition that must not change.
pub(crate) async fn put_expecting(
    context: &CliContext,
    object: &ObjectName,
    value: &Value,
    expected: Expected,
    args: &WriteArgs,
) -> Result<Option<Saved<Written>>, Failure> {
    let put = |expected| ops::PutObject::new(object, value).expecting(expected);
    let precondition = Precondition::Given(expected);
    send_object(
        context,
        object,
        precondition,
        put,
        args,
        &LiveArgs::default(),
    )
    .await
}

impl PutCommand {
    /// Creates or replaces the object.
    pub async fn run(&self, context: &CliContext, place: &ObjectName) -> Result<(), Failure> {
        let (value, read_at) = self.input.read()?;
        let given = &self.precondition;
        let precondition = match given.if_version {
            Some(version) => Some(Precondition::Given(Expected::At(version))),
            None if given.create => Some(Precondition::Given(Expected::Absent)),
            None if given.force => None,
            None => Some(Precondition::Read(current(context, place).await?)),
        };
        if let (Some(read_at), Some(Precondition::Read(Expected::At(current)))) =
            (read_at, precondition)
            && read_at < current.get()
        {
            let message = format!(
                "the file is from version {read_at}, so this replaces the changes up to version {current}; \
                 to refuse that, add --if-version {read_at}"
            );
            warnings::report(&context.terminal, [&Code::OutdatedVersion.warning(message)]);
        }
        put(context, place, &value, precondition, &self.why, &self.live)
            .await
            .map_err(|failure| again(failure, place, "put"))
    }
}

impl DeleteCommand {
    /// Deletes the object.
    pub async fn run(&self, context: &CliContext, place: &ObjectName) -> Result<(), Failure> {
        let precondition = match (self.force, self.if_version) {
            (true, _) => Precondition::Given(Expected::Exists),
            (false, Some(version)) => Precondition::Given(Expected::At(version)),
            (false, None) => Precondition::Read(Expected::At(context.get(place).await?.version)),
        };
        let delete = |expected| ops::DeleteObject::new(place).expecting(expected);
        let live = LiveArgs::default();
        let sent = send_object(context, place, precondition, delete, &self.why, &live).await;
        let Some(saved) = sent.map_err(|failure| again(failure, place, "delete"))? else {
            return Ok(());
        };
        report(context, &place.key, &saved, |versions| match versions {
            (Some(previous), new) => format!("deleted, version {previous} -> {new}"),
            (None, new) => format!("did not exist at version {new}"),
        })
    }

    /// Deletes a flag and its policies in one change set.
    pub(crate) async fn run_with_policies(&self, context: &CliContext) -> Result<(), Failure> {
        // The node lists the policies of the flag for each review.
        let propose = async |single: &mut Single<ops::PostChanges>, args: &WriteArgs, is_seen| {
            single.operation = self.deletion_with_policies(context, args).await?;
            single.propose(context, args, is_seen).await
        };
        let single = Single::new(ops::PostChanges::new(&json!([])));
        let mut deletion = Remade { single, propose };
        let submitted = submit(context, &self.why, &LiveArgs::default(), &mut deletion).await?;
        report_all(context, submitted.saved(context).await?)
    }

    async fn deletion_with_policies(
        &self,
        context: &CliContext,
        args: &WriteArgs,
    ) -> Result<ops::PostChanges, Failure> {
        let delete_flag = Some(build!(DeleteFlagEdit {
            flag: self.key.clone()
        }));
        let request = build!(PreviewRequest {
            delete_flag,
            at: args.at.clone(),
            request_approval: args.request_approval.then_some(true)
        });
        let preview = context.question(ops::PreviewChanges::new(&request)).await;
        let preview = preview.map_err(|failure| failure.with_option("at"))?;
        let mut changes: Vec<Change> = decode(&json!(preview.changes))?;
        for change in &mut changes {
            if self.force {
                change.expected_version = None;
            } else if change.object.kind == Kind::Flag.as_str() {
                change.expected_version = self.if_version.or(change.expected_version);
            }
        }
        Ok(ops::PostChanges::new(&json!(changes)))
    }
}

/// Creates an object that must not exist.
pub(crate) async fn create(
    context: &CliContext,
    place: &ObjectName,
    value: &Value,
    args: &WriteArgs,
) -> Result<(), Failure> {
    let absent = Some(Precondition::Given(Expected::Absent));
    put(context, place, value, absent, args, &LiveArgs::default())
        .await
        .map_err(|failure| again(failure, place, "put"))
}

/// Writes an object, and prints the old and the new version.
pub(crate) async fn put(
    context: &CliContext,
    place: &ObjectName,
    value: &Value,
    precondition: Option<Precondition>,
    args: &WriteArgs,
    live: &LiveArgs,
) -> Result<(), Failure> {
    let saved = match precondition {
        Some(precondition) => {
            let put = |expected| ops::PutObject::new(place, value).expecting(expected);
            send_object(context, place, precondition, put, args, live).await?
        }
        // A PUT always has a precondition; a change set need not.
        None => {
            let change = Change::new(place.clone(), Some(value.clone()), None);
            let post = ops::PostChanges::new(&json!([change]));
            send(context, post, args, live).await?.map(only_write)
        }
    };
    let Some(saved) = saved else {
        return Ok(());
    };
    report(context, &place.key, &saved, |versions| match versions {
        (Some(previous), new) if previous == new => format!("unchanged, version {new}"),
        (Some(previous), new) => format!("version {previous} -> {new}"),
        (None, new) => format!("created at version {new}"),
    })
}

/// The result of a change set as that of its first write.
pub(crate) fn only_write(saved: Saved<ChangesWritten>) -> Saved<Written> {
    let response = saved.response.map(|set| {
        let result = set.results.first();
        build!(Written {
            key: result.map(|one| one.object.key.clone()).unwrap_or_default(),
            version: result.map_or(set.version, |one| one.version),
            previous_version: result.and_then(|one| one.previous_version),
            delivery: set.delivery,
            warnings: set.warnings
        })
    });
    let review = saved.review;
    Saved { response, review }
}

/// What a write must find to replace nothing but what is there now.
pub(crate) async fn current(context: &CliContext, place: &ObjectName) -> Result<Expected, Failure> {
    let found = context.find(place).await?;
    Ok(found.map_or(Expected::Absent, |object| Expected::At(object.version)))
}

/// `pennon change`.
pub async fn change(command: ChangeCommand, context: CliContext) -> Result<(), Failure> {
    let post = ops::PostChanges::new(&read_file(&command.file)?);
    let saved = send(&context, post, &command.why, &command.live).await?;
    report_all(&context, saved)
}

/// Prints the outcome of a change set.
pub(crate) fn report_all(
    context: &CliContext,
    saved: Option<Saved<ChangesWritten>>,
) -> Result<(), Failure> {
    let Some(saved) = saved else {
        return Ok(());
    };
    let terminal = &context.terminal;
    if terminal.is_table() {
        for result in &saved.results {
            let object = shown(&object_name(&result.object));
            let from = result
                .previous_version
                .map_or_else(|| "new".to_owned(), |version| version.to_string());
            terminal.line(format!("{object}: {from} -> {}", result.version))?;
        }
        terminal.line(format!("all at version {}", saved.version))?;
        saved.report_new(context, &saved.warnings);
    } else {
        terminal.value(&saved.json())?;
    }
    delivery::report(context, saved.delivery.clone())
}

/// Prints the outcome of a write to one object.
pub(crate) fn report(
    context: &CliContext,
    key: &str,
    saved: &Saved<Written>,
    say: impl Fn((Option<Version>, Version)) -> String,
) -> Result<(), Failure> {
    let terminal = &context.terminal;
    if terminal.is_table() {
        let outcome = say((saved.previous_version, saved.version));
        terminal.line(format!("{}: {outcome}", shown(key)))?;
        saved.report_new(context, &saved.warnings);
    } else {
        terminal.value(&saved.json())?;
    }
    delivery::report(context, saved.delivery.clone())
}

/// Adds to a conflict how to try again.
fn again(failure: Failure, place: &ObjectName, verb: &str) -> Failure {
    if ["flag", "environment"].contains(&&*place.kind)
        && verb == "delete"
        && failure.is(Code::ReferenceInUse)
    {
        return failure.hint("To delete its policies too, add --with-policies.");
    }
    if failure.exit() != Exit::Conflict || failure.is(Code::KillSwitch) {
        return failure;
    }
    let retry = hints::command(place, verb);
    match failure.current_version() {
        None if verb == "delete" => failure,
        None => failure.hint(format!("To create it:  {retry} --create …")),
        Some(version) => failure
            .hint(format!("Review it:     {}", hints::command(place, "get")))
            .hint(format!(
                "Then, to {verb} that version:  {retry} --if-version {version} …"
            )),
    }
}
