//! `pennon events export`, `import` and `status`.

mod cell;
mod export;
mod import;
mod writer;

use clap::{Subcommand, ValueEnum};
use pennon_client::api::ops;

use self::export::Export;
use self::import::Import;
use crate::failure::Failure;
use crate::input::values::EnvArgs;
use crate::output::terminal::{counted, shown};
use crate::remote::connection::Asking;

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
    /// Show retention, evictions and sink lag
    Status(EnvArgs),
}

impl EventsCommand {
    pub async fn run(self, asking: &Asking) -> Result<(), Failure> {
        match self {
            Self::Export(export) => export.run(asking).await,
            Self::Import(import) => import.run(asking).await,
            Self::Status(EnvArgs { env }) => {
                let status = asking.call(ops::GetEventStatus::new(&env)).await?;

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
                asking.print(&status, shown(&lines.join("\n")))
            }
        }
    }
}
