//! `pennon events export`, `import`, `erase` and `status`.

mod export;
mod import;
mod writer;

use std::collections::BTreeSet;

use clap::{Subcommand, ValueEnum};
use pennon_client::api::{Change, ObjectName, ops};
use pennon_raft_store::command::Kind;
use pennon_raft_store::values::Erasure;
use serde_json::json;

use self::export::Export;
use self::import::Import;
use crate::commands::live::LiveArgs;
use crate::commands::write::{self, WriteArgs};
use crate::failure::Failure;
use crate::input::values::EnvArgs;
use crate::output::terminal::{counted, shown};
use crate::remote::connection::CliContext;

/// The fields of an event, in the order of an export's columns.
const FIELDS: [&str; 12] = [
    "id",
    "type",
    "subject_key",
    "at",
    "flag",
    "variant",
    "version",
    "experiment",
    "metric",
    "value",
    "unit",
    "attributes",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum FileFormat {
    Ndjson,
    Csv,
}

#[derive(Debug, Subcommand)]
pub enum EventsCommand {
    /// Write an environment's events as NDJSON or CSV
    Export(Export),
    /// Record the events of an NDJSON or CSV file
    Import(Import),
    /// Hide a person's events from results, exports and sinks, in all environments
    #[command(after_help = "Example:
  pennon events erase --subject user-42")]
    Erase {
        /// The subject key. Only its hash leaves this machine
        #[arg(long, value_name = "KEY", required = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        subject: Vec<String>,
        #[command(flatten)]
        why: WriteArgs,
    },
    /// Show retention, evictions and sink lag
    Status(EnvArgs),
}

impl EventsCommand {
    pub async fn run(self, context: &CliContext) -> Result<(), Failure> {
        match self {
            Self::Export(export) => export.run(context).await,
            Self::Import(import) => import.run(context).await,
            Self::Erase { subject, why } => {
                let value = json!({ "requested_ms": jiff::Timestamp::now().as_millisecond() });
                let erasures = BTreeSet::from_iter(subject).into_iter().map(|key| {
                    let name = ObjectName::new(Kind::Erasure.as_str(), None, &Erasure::key(&key));
                    Change::new(name, Some(value.clone()), None)
                });
                let post = ops::PostChanges::new(&json!(Vec::from_iter(erasures)));
                let saved = write::send(context, post, &why, &LiveArgs::default()).await?;
                write::report_all(context, saved)?;
                context.terminal.note(
                    "The stored bytes on the nodes expire with each environment's retention. \
                     Delete what sinks and earlier exports have received yourself.",
                );
                Ok(())
            }
            Self::Status(EnvArgs { env }) => {
                let status = context.call(ops::GetEventStatus::new(&env)).await?;

                let mut lines = vec![format!(
                    "{} of at most {} events, kept for {} days; {} evicted",
                    status.retained, status.max_events, status.days, status.evicted
                )];
                lines.extend(status.sinks.iter().map(|sink| {
                    format!(
                        "sink {}: {} behind",
                        sink.name,
                        counted(sink.lag as usize, "event")
                    )
                }));
                let warnings = status.warnings.iter();
                lines.extend(warnings.map(|text| format!("warning: {text}")));
                context.print(&status, shown(&lines.join("\n")))
            }
        }
    }
}
