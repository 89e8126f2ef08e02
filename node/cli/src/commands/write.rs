//! Writing: one object, several at once, the kill switch.
//!
//! What must hold: a write names what it expects to find. Unless told otherwise that is what was
//! there a moment ago, so that somebody else's change in between is a conflict and never lost (I2).
//! Every write says the old and the new version.
//!
//! Left out: reading (`objects.rs`).

pub(crate) mod consent;

use std::path::PathBuf;

use clap::Args;
use pennon_client::Version;
use pennon_client::admin::{self, Response};
use pennon_client::api::{
    Approval, Change, ChangesWritten, DeleteFlagEdit, DryRun, Expected, ObjectName, Operation,
    Preview, PreviewRequest, WriteOperation, Written, ops,
};
use pennon_evaluator::Code;
use pennon_raft_store::command::Kind;
use pennon_raft_store::legacy::origin::APPLIED_REASON;
use serde_json::{Value, json};

use self::consent::Review;
use crate::commands::delivery;
use crate::commands::live::LiveArgs;
use crate::failure::{Exit, Failure};
use crate::input::document::read_file;
use crate::input::values::{InputArgs, future_time};
use crate::output::terminal::{object_name, shown};
use crate::output::{review, warnings};
use crate::remote::connection::{CliContext, decode};
use crate::remote::hints;

pub(crate) const DRY_RUN: &str = "dry run: nothing was changed";

#[derive(Args, Clone, Debug)]
pub struct PutCommand {
    /// Key of the object
    pub key: String,

    #[command(flatten)]
    input: InputArgs,

    #[command(flatten)]
    precondition: PutPrecondition,

    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,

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

    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(super) yes: bool,

    #[command(flatten)]
    pub(super) why: WriteArgs,
}

#[derive(Args, Clone, Debug, Default)]
pub struct WriteArgs {
    #[command(flatten)]
    dry: DryRunArgs,

    /// Reason to record in the audit log
    #[arg(long, value_name = "TEXT")]
    pub(super) reason: Option<String>,

    /// Wait until the write is committed, applied (on every node), delivered (to every client that is
    /// connected or reconnecting) or settled (every streaming client has it, has said goodbye or is
    /// STALE). Exits with 7 after --timeout
    #[arg(
        long,
        value_enum,
        value_name = "WHAT",
        default_value_t,
        hide_possible_values = true
    )]
    ack: Ack,

    /// Apply the change at this time: relative, such as +7d, or with its time zone, as YYYY-MM-DDThh:mm+hh:mm
    #[arg(long, value_name = "TIME", value_parser = future_time, conflicts_with = "ack")]
    pub(super) at: Option<String>,

    /// Apply the change once another person approves it
    #[arg(long, conflicts_with_all = ["ack", "is_override"])]
    pub(super) request_approval: bool,

    /// As an admin, skip a required approval; audited
    #[arg(long = "override", requires = "reason")]
    pub(super) is_override: bool,

    /// Also take a flag from a service that read it within 24 hours
    #[arg(long)]
    pub(super) remove_in_use: bool,

    /// Also delete stored events or history
    #[arg(long)]
    pub(super) delete_data: bool,

    #[arg(skip)]
    from_files: bool,

    /// The version up to which a change set may lift kill switches.
    #[arg(skip)]
    pub(super) base: Option<Version>,

    #[arg(skip)]
    review: Review,

    /// The live review that is still to run.
    #[arg(skip)]
    live: Box<LiveArgs>,

    /// The fingerprint of the live review that passed the gate.
    #[arg(skip)]
    reviewed: Option<String>,
}

#[derive(Args, Clone, Copy, Debug, Default)]
pub struct DryRunArgs {
    /// Check the change and show its effects, without making it
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl DryRunArgs {
    /// Sends an operation. With `--dry-run`, this shows the node's review instead and ends the command.
    pub(crate) async fn call<O: Operation>(
        self,
        context: &CliContext,
        operation: O,
    ) -> Result<Response<O::Response>, Failure> {
        if !self.dry_run {
            return context.call(operation).await;
        }
        let preview = context.question(DryRun::new(operation)).await?;
        if context.terminal.is_table() {
            review::print(&context.terminal, &preview)?;
        }
        context.print(&preview, DRY_RUN.into())?;
        Err(Failure::finished())
    }
}

/// What a write waits for.
#[derive(clap::ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Ack {
    #[default]
    Committed,
    Applied,
    Delivered,
    Settled,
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

    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,

    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveArgs,
}

impl PutCommand {
    /// Creates or replaces the object.
    pub async fn run(&self, context: &CliContext, place: &ObjectName) -> Result<(), Failure> {
        let (value, read_at) = self.input.read()?;
        let given = &self.precondition;
        let precondition = match given.if_version {
            Some(version) => Some(Expected::At(version)),
            None if given.create => Some(Expected::Absent),
            None if given.force => None,
            None => Some(current(context, place).await?),
        };
        if let (Some(read_at), Some(Expected::At(current)), None) =
            (read_at, precondition, given.if_version)
            && read_at < current.get()
        {
            let message = format!(
                "the file is from version {read_at}, so this replaces the changes up to version {current}; \
                 to refuse that, add --if-version {read_at}"
            );
            warnings::report(&context.terminal, [&Code::OutdatedVersion.warning(message)]);
        }
        put(
            context,
            place,
            &value,
            precondition,
            &self
                .why
                .with_review(Review::of(place, self.yes))
                .with_live(self.live.clone()),
        )
        .await
        .map_err(|failure| again(failure, place, "put"))
    }
}

impl DeleteCommand {
    /// Deletes the object.
    pub async fn run(&self, context: &CliContext, place: &ObjectName) -> Result<(), Failure> {
        let precondition = match (self.force, self.if_version) {
            (true, _) => Expected::Exists,
            (false, Some(version)) => Expected::At(version),
            (false, None) => Expected::At(context.get(place).await?.version),
        };
        let why = self.why.with_review(Review::of(place, self.yes));
        let answer = why.write(context, place, None, precondition).await;
        let answer = answer.map_err(|failure| again(failure, place, "delete"))?;
        report(context, &place.key, &answer, |versions| match versions {
            (Some(previous), new) => format!("deleted, version {previous} -> {new}"),
            (None, new) => format!("did not exist at version {new}"),
        })
    }

    /// Deletes a flag and its policies in one change set.
    pub(crate) async fn run_with_policies(&self, context: &CliContext) -> Result<(), Failure> {
        let delete_flag = Some(build!(DeleteFlagEdit {
            flag: self.key.clone()
        }));
        let request = build!(PreviewRequest {
            delete_flag,
            at: self.why.at.clone(),
            request_approval: self.why.request_approval.then_some(true)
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
        post_and_report(context, &json!(changes), &self.why, self.yes).await
    }
}

/// Creates an object that must not exist.
pub(crate) async fn create(
    context: &CliContext,
    place: &ObjectName,
    value: &Value,
    why: &WriteArgs,
) -> Result<(), Failure> {
    put(context, place, value, Some(Expected::Absent), why)
        .await
        .map_err(|failure| again(failure, place, "put"))
}

/// Writes an object under a precondition, and prints the old and the new version.
pub(crate) async fn put(
    context: &CliContext,
    place: &ObjectName,
    value: &Value,
    precondition: Option<Expected>,
    why: &WriteArgs,
) -> Result<(), Failure> {
    let answer = match precondition {
        Some(expected) => why.write(context, place, Some(value), expected).await?,
        // A PUT always has a precondition; a change set need not.
        None => {
            let change = Change::new(place.clone(), Some(value.clone()), None);
            let set = post(context, &json!([change]), why).await?;
            set.map(only_write)
        }
    };
    report(context, &place.key, &answer, |versions| match versions {
        (Some(previous), new) if previous == new => format!("unchanged, version {new}"),
        (Some(previous), new) => format!("version {previous} -> {new}"),
        (None, new) => format!("created at version {new}"),
    })
}

pub(crate) fn only_write(set: ChangesWritten) -> Written {
    let result = set.results.first();
    build!(Written {
        version: result.map_or(set.version, |one| one.version),
        previous_version: result.and_then(|one| one.previous_version),
        delivery: set.delivery,
        warnings: set.warnings
    })
}

/// What a write must find to replace nothing but what is there now.
pub(crate) async fn current(context: &CliContext, place: &ObjectName) -> Result<Expected, Failure> {
    let found = context.find(place).await?;
    Ok(found.map_or(Expected::Absent, |object| Expected::At(object.version)))
}

/// `pennon change`.
pub async fn change(command: ChangeCommand, context: CliContext) -> Result<(), Failure> {
    post_and_report(
        &context,
        &read_file(&command.file)?,
        &command.why.with_live(command.live.clone()),
        command.yes,
    )
    .await
}

async fn post_and_report(
    context: &CliContext,
    changes: &Value,
    why: &WriteArgs,
    yes: bool,
) -> Result<(), Failure> {
    let written = post(context, changes, &why.with_review(Review::Print { yes })).await?;
    let terminal = &context.terminal;
    if !terminal.is_table() {
        terminal.value(&written.json())?;
        return delivery::report(context, written.into_inner().delivery);
    }
    for result in &written.results {
        let object = shown(&object_name(&result.object));
        let from = result
            .previous_version
            .map_or_else(|| "new".to_owned(), |version| version.to_string());
        terminal.line(format!("{object}: {from} -> {}", result.version))?;
    }
    terminal.line(format!("all at version {}", written.version))?;
    warnings::report(terminal, &written.warnings);
    delivery::report(context, written.into_inner().delivery)
}

/// Sends a change set.
pub(crate) async fn post(
    context: &CliContext,
    changes: &Value,
    why: &WriteArgs,
) -> Result<Response<ChangesWritten>, Failure> {
    send(context, ops::PostChanges::new(changes).base(why.base), why).await
}

/// Prints the outcome of a write to one object.
pub(crate) fn report(
    context: &CliContext,
    key: &str,
    written: &Response<Written>,
    say: impl Fn((Option<Version>, Version)) -> String,
) -> Result<(), Failure> {
    let terminal = &context.terminal;
    if terminal.is_table() {
        let outcome = say((written.previous_version, written.version));
        terminal.line(format!("{}: {outcome}", shown(key)))?;
        warnings::report(terminal, &written.warnings);
    } else {
        terminal.value(&written.json())?;
    }
    delivery::report(context, written.delivery.clone())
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

/// Sends a write. If it becomes a pending change, this reports that and ends the command.
pub async fn send<O: WriteOperation + Clone>(
    context: &CliContext,
    operation: O,
    why: &WriteArgs,
) -> Result<Response<O::Response>, Failure> {
    let response = why.send(context, operation).await?;
    if let Some(pending) = response.pending()? {
        super::pending_output::report(context, &response.json(), &pending).await?;
        return Err(Failure::finished());
    }
    Ok(response)
}

impl WriteArgs {
    /// The same, with a reason when none was given.
    pub fn or(&self, reason: String) -> Self {
        let mut why = self.clone();
        why.reason.get_or_insert(reason);
        why
    }

    /// The options of a write that takes effect as soon as it may.
    pub(crate) fn immediate(reason: Option<String>, dry: DryRunArgs) -> Self {
        Self {
            reason,
            dry,
            ..Self::default()
        }
    }

    /// The same, with a review before the write.
    pub(crate) fn with_review(&self, review: Review) -> Self {
        Self {
            review,
            ..self.clone()
        }
    }

    /// The same, with a live review before the write.
    pub(crate) fn with_live(&self, live: impl Into<LiveArgs>) -> Self {
        Self {
            live: Box::new(live.into()),
            ..self.clone()
        }
    }

    /// The same, for change sets that may end the kill switches up to this version.
    pub fn with_base(&self, base: Option<Version>) -> Self {
        Self {
            base,
            ..self.clone()
        }
    }

    /// The same, waiting only for the commit.
    pub(crate) fn committed(&self) -> Self {
        Self {
            ack: Ack::Committed,
            ..self.clone()
        }
    }

    /// For a write that always becomes a pending change. The node refuses the other waits, but never sees this one.
    pub(crate) fn refuse_settled(&self) -> Result<(), Failure> {
        match self.ack {
            Ack::Settled => Err(Failure::usage(
                "--ack cannot wait for a change that is applied later",
            )),
            _ => Ok(()),
        }
    }

    /// The same, for a write that needs no approval.
    pub(crate) fn unapproved(&self) -> Self {
        Self {
            request_approval: false,
            is_override: false,
            ..self.clone()
        }
    }

    /// The same, for `pennon apply`.
    pub(crate) fn applying_files(&self) -> Self {
        Self {
            from_files: true,
            ..self.beginning(APPLIED_REASON)
        }
    }

    /// The same, with a reason that begins with a text.
    pub(crate) fn beginning(&self, text: &str) -> Self {
        let mut why = self.clone();
        why.reason = Some(match &self.reason {
            Some(reason) => format!("{text}: {reason}"),
            None => text.to_owned(),
        });
        why
    }

    pub(crate) fn wants_live(&self) -> bool {
        self.live.is_given()
    }

    pub fn is_dry_run(&self) -> bool {
        self.dry.dry_run
    }

    pub(crate) fn is_scheduled(&self) -> bool {
        self.at.is_some()
    }

    /// The scheduled time, in Unix milliseconds.
    pub(crate) fn at_ms(&self) -> Option<u64> {
        let time: jiff::Timestamp = self.at.as_ref()?.parse().ok()?;
        time.as_millisecond().try_into().ok()
    }

    /// Whether the write becomes a pending change.
    pub(crate) fn is_deferred(&self) -> bool {
        self.at.is_some() || self.request_approval
    }

    /// Fails as the write would, if its review has a loss that no option accepts.
    pub(crate) fn check_losses(&self, preview: &Preview) -> Result<(), Failure> {
        let mut refused = preview.losses.clone().unwrap_or_default();
        refused.retain(|loss| match loss.is(Code::FlagInUse) {
            true => !self.remove_in_use,
            false => !self.delete_data,
        });
        match refused.is_empty() {
            true => Ok(()),
            false => Err(Failure::of_losses("nothing was changed", &refused)),
        }
    }

    /// Whether it waits only for the commit.
    pub(crate) fn awaits_only_commit(&self) -> bool {
        self.ack == Ack::Committed
    }

    /// Fails if this is the dry run of an override that the node would refuse.
    pub(crate) async fn check_override(
        &self,
        context: &CliContext,
        set: &Value,
    ) -> Result<(), Failure> {
        if self.is_override && self.is_dry_run() {
            let post = self.on(ops::PostChanges::new(set).base(self.base));
            context.question(DryRun::new(post)).await?;
        }
        Ok(())
    }

    /// Adds the losses that the options accept to a write.
    pub fn accepting<O: WriteOperation>(&self, operation: O) -> O {
        operation
            .remove_in_use(self.remove_in_use)
            .delete_data(self.delete_data)
    }

    /// Adds the reason, time and approval to a write.
    pub(crate) fn on<O: WriteOperation>(&self, operation: O) -> O {
        let approval = match (self.request_approval, self.is_override) {
            (true, _) => Some(Approval::Request),
            (_, true) => Some(Approval::Override),
            _ => None,
        };
        let operation = operation.reason(self.reason.as_deref());
        let operation = self
            .accepting(operation)
            .applies_files(self.from_files)
            .reviewed(self.reviewed.as_deref());
        operation.at(self.at.as_deref()).approval(approval)
    }

    /// Sends a write with these options. The response may be a pending change.
    pub(crate) async fn send<O: WriteOperation + Clone>(
        &self,
        context: &CliContext,
        operation: O,
    ) -> Result<Response<O::Response>, Failure> {
        let why = self.review.consent(context, self, &operation).await?;
        let mut context = context.clone();
        context.admin = match why.ack {
            Ack::Committed => context.admin,
            Ack::Applied => context.admin.with_ack(admin::Ack::Applied),
            Ack::Delivered => context.admin.with_ack(admin::Ack::Delivered),
            Ack::Settled => context.admin.with_ack_settled(),
        };
        let response = self.dry.call(&context, why.on(operation)).await;
        response.map_err(|failure| failure.with_option("at"))
    }

    /// Sends a conditional put, or without a value a delete.
    pub async fn write(
        &self,
        context: &CliContext,
        object: &ObjectName,
        value: Option<&Value>,
        expected: Expected,
    ) -> Result<Response<Written>, Failure> {
        let Some(value) = value else {
            let delete = ops::DeleteObject::new(object).expecting(expected);
            return send(context, delete, self).await;
        };
        let put = ops::PutObject::new(object, value).expecting(expected);
        send(context, put, self).await
    }
}
