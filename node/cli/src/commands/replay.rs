//! `pennon replay`: compares what a vendor's SDK returned with what Pennon would return.
//!
//! The log is streamed once and evaluated in this process against one snapshot, so the cluster records nothing.
//! `entry` reads a line, `compare` judges it, `summary` counts in bounded memory, and `print` shows the result.

mod compare;
mod entry;
mod print;
mod summary;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use pennon_editing::host_values::well_formed;
use pennon_import::Vendor;

use pennon_client::api::ops;
use pennon_client_core::snapshot::readable;

use pennon_evaluator::{EnvironmentKey, Snapshot};

use self::compare::Comparer;
use self::entry::Entry;
use self::summary::Summary;
use crate::failure::{Exit, Failure};
use crate::input::values::EnvArgs;
use crate::remote::connection::CliContext;
use pennon_editing::table::Lines;

/// How often the download starts again because the environment changed in between.
const RETRIES_MAX: usize = 10;

#[derive(Args, Debug)]
#[command(after_help = "\
Each line of the log is a JSON object:
  flag      the flag's key at the vendor
  context   an OpenFeature context, or with --from the vendor's own
  value     what the vendor's SDK returned; for Unleash, the result of isEnabled or getVariant
  default   optional: the default in the code, for flags that serve it
  at        optional: the time, as RFC 3339 or Unix time, for rules that depend on it

Example:
  pennon replay -f evaluations.jsonl.gz --env production --from launchdarkly

Flags are evaluated locally from one snapshot; no events or usage are recorded.
Exit code 7 if a value differs or a line is invalid, and 2 if the log has no evaluations.")]
pub struct ReplayCommand {
    /// Log to read, or - for standard input. It may be compressed with gzip
    #[arg(short, long, value_name = "LOG")]
    file: PathBuf,

    #[command(flatten)]
    scope: EnvArgs,

    /// Vendor whose contexts the log holds [default: OpenFeature contexts]
    #[arg(long, value_enum, value_name = "VENDOR")]
    from: Option<Vendor>,

    /// The prefix that the flags were imported with
    #[arg(long)]
    prefix: Option<String>,
}

impl ReplayCommand {
    pub async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let env = &self.scope.env;
        let (name, lines) = match self.file == Path::new("-") {
            true => ("stdin".to_owned(), Lines::new(io::stdin())),
            false => (
                self.file.display().to_string(),
                File::open(&self.file).and_then(Lines::new),
            ),
        };
        let unreadable = |why| Failure::usage(format!("{name} cannot be read: {why}"));
        let lines = lines.map_err(unreadable)?;
        let snapshot = download(context, env).await?;
        let comparer = Comparer {
            snapshot,
            vendor: self.from,
            prefix: self.prefix.unwrap_or_default(),
            now_ms: u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0),
        };
        // On another thread, so that the runtime does not take the long read for a slow node.
        let replaying = tokio::task::spawn_blocking(move || replay(&comparer, lines));
        let (summary, read) = replaying.await.map_err(failed)?;
        let printed = match context.terminal.is_table() {
            true => print::summary(&context.terminal, &summary),
            false => context.terminal.value(&summary),
        };
        // The verdict comes before a printing error: `pennon replay | head` must not pass.
        read.map_err(unreadable)?;
        verdict(&name, &summary)?;
        printed
    }
}

/// Also returns what was counted before the input failed.
fn replay(comparer: &Comparer, mut lines: Lines<'_>) -> (Summary, io::Result<()>) {
    let mut summary = Summary::new(comparer);
    let mut line = Vec::new();
    loop {
        match lines.read_line(&mut line) {
            Ok(true) => {}
            end => return (summary, end.map(drop)),
        }
        match Entry::parse(&well_formed(&line), comparer.vendor, comparer.now_ms) {
            Ok(None) => {}
            Ok(Some(entry)) => summary.count(lines.number, &entry, &comparer.compare(&entry)),
            Err(why) => summary.count_invalid(lines.number, &why),
        }
    }
}

fn verdict(name: &str, summary: &Summary) -> Result<(), Failure> {
    if summary.evaluations == 0 {
        return Err(Failure::usage(format!("{name} has no evaluations"))
            .hint(r#"Each line must be {"flag": …, "context": {…}, "value": …}."#));
    }
    if summary.flags.values().all(|flag| flag.evaluations == 0) {
        let text = format!("no flag of the log exists in {}", summary.environment);
        return Err(Failure::new(Exit::CheckFailed, text).hint("Check --env and --prefix."));
    }
    match summary.differences + summary.invalid_lines {
        0 => Ok(()),
        _ => Err(Failure::silent(Exit::CheckFailed)),
    }
}

/// Asks for the snapshot by version. `…/snapshot` would count as a polling client, and delay delivery receipts.
async fn download(context: &CliContext, env: &str) -> Result<Snapshot, Failure> {
    let key = EnvironmentKey::try_from(env)
        .map_err(|why| Failure::usage(format!("invalid environment {env:?}: {why}")))?;

    let mut retries = 0;
    loop {
        let latest = context.call(ops::ListStates::new(env).limit(1)).await?;
        let get = ops::GetSnapshotAt::new(env, latest.version);
        match context.admin.call(get).await {
            Err(why) if why.is_not_found() && retries < RETRIES_MAX => retries += 1,
            response => return load(response?.bytes(), &key),
        }
    }
}

fn load(body: &[u8], env: &EnvironmentKey) -> Result<Snapshot, Failure> {
    match readable::answer(body, env) {
        Ok(readable::Answer::Full(config)) => Snapshot::load(&config).map_err(failed),
        Ok(_) => Err(failed("the response is not a full snapshot")),
        Err(why) => Err(failed(why).hint("Use the same release of pennon as the cluster.")),
    }
}

fn failed(why: impl std::fmt::Display) -> Failure {
    Failure::other(format!("cannot replay the log: {why}"))
}
