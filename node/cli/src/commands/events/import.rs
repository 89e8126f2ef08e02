//! `pennon events import`.
//!
//! The file is streamed up to three times. The first pass checks it and sends nothing, because a recorded event cannot
//! be taken back. Then the exposures are sent, and last the outcomes, so that those without a time follow them.

mod convert;
mod experiments;
mod ids;
mod mapping;
mod number;
mod reader;
mod report;
#[cfg(test)]
mod tests;
mod time;
mod upload;
mod watermark;

use std::io;
use std::path::PathBuf;

use clap::Args;
use pennon_client::api::Event;
use serde_json::json;

use self::reader::{EventReader, ReadOptions};
use self::report::Report;
use self::upload::Upload;
use self::watermark::Advance;
use super::FileFormat;
use super::writer::EventWriter;
use crate::failure::{Exit, Failure};
use crate::input::source::Source;
use crate::input::values::EnvArgs;
use crate::output::terminal::counted;
use crate::remote::connection::CliContext;

#[derive(Args, Debug)]
#[command(after_help = "Fields or columns:
  outcome    subject_key, metric; optional: id, at, value, attributes
  exposure   subject_key, flag, variant; optional: id, at, experiment, version, unit, attributes

Example:
  pennon events import --env production -f orders.csv.gz --set metric=revenue \\
      --map id=order_id,subject_key=user_id,at=created_at,value=total --timezone Europe/Berlin

Importing a file again is safe: an id counts once, and a row without one gets an id from its contents.
Invalid rows are reported, the others are recorded, and the exit code is 7.")]
pub struct Import {
    #[command(flatten)]
    env: EnvArgs,
    /// File to read, or - for standard input. It may be compressed with gzip
    #[arg(short, long)]
    file: PathBuf,
    #[command(flatten)]
    options: Box<ReadOptions>,
    /// State that all outcomes with the file's event names are now imported up to this time. From then on, experiments
    /// wait for these imports. Needs a writer token
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    complete_until: Option<String>,
    /// Check the file as an import does and print its events as NDJSON, without recording them
    #[arg(long)]
    dry_run: bool,
    /// Print every rejected row, instead of ten for each reason
    #[arg(long)]
    all_rejections: bool,
}

/// An event or why its row is rejected, with the line number.
type Numbered = (u64, Result<Event, String>);

impl Import {
    pub(super) async fn run(&self, context: &CliContext) -> Result<(), Failure> {
        let report = Report::new(context.terminal, self.all_rejections);
        let source = Source::open(&self.file).map_err(|why| self.unreadable(why))?;
        let is_empty = is_blank(&source).map_err(|why| self.unreadable(why))?;
        let mut reader =
            EventReader::new(source, &self.options, &report).map_err(|why| self.unreadable(why))?;
        let is_terminal = io::IsTerminal::is_terminal(&io::stdout());
        let printer = self
            .dry_run
            .then(|| EventWriter::new(io::stdout(), FileFormat::Ndjson, is_terminal));
        let mut upload = Upload::new(context, &self.env.env, &report, printer.transpose()?);
        // An empty batch finds a wrong environment or token before a large file is read.
        upload.send().await?;
        let advance = match &self.complete_until {
            Some(text) => {
                Some(Advance::prepare(context, &self.env.env, text, &self.options).await?)
            }
            None => None,
        };
        let attributes = upload.expected_attributes.as_deref().unwrap_or_default();
        let exposed = reader
            .check(attributes)
            .map_err(|why| self.unreadable(why))?;
        let names = upload.needing_values(&reader.without_value).await?;
        reader.require_values(names).map_err(Failure::usage)?;
        exposed.check(context, &self.env.env, &report).await;
        if is_empty {
            report.note("warning: the file is empty; check the export that wrote it");
        }
        report.print_warnings();

        let done = self.send(&mut reader, &mut upload, &report).await;
        let rejected = report.finish();
        done?;
        let (accepted, duplicate) = (upload.accepted, upload.duplicate);
        if self.dry_run {
            let events = counted(accepted as usize, "event");
            report.note(&format!("dry run: {events} to send, {rejected} rejected"));
        } else if context.terminal.is_table() {
            context.terminal.line(format!(
                "{accepted} accepted, {duplicate} already recorded, {rejected} rejected"
            ))?;
        } else {
            let counts =
                json!({"accepted": accepted, "duplicate": duplicate, "rejected": rejected});
            context.terminal.value(&counts)?;
        }
        if !self.dry_run {
            experiments::check_final(context, &self.env.env, &upload.spans, &report).await;
        }
        let skip = |why| {
            report.note(&format!(
                "warning: --complete-until is not applied, because {why}"
            ))
        };
        match advance {
            Some(_) if is_empty => skip("the file is empty; without rows, it needs a header or []"),
            Some(_) if rejected > 0 => skip("rows were rejected"),
            Some(_) if reader.names.is_empty() => {
                skip("the file has no outcomes; name them with --set metric=NAME")
            }
            Some(advance) if !self.dry_run => advance.commit(&reader.names, &report).await?,
            _ => {}
        }
        match rejected {
            0 => Ok(()),
            _ => Err(Failure::silent(Exit::CheckFailed)),
        }
    }

    fn unreadable(&self, why: io::Error) -> Failure {
        Failure::usage(format!("cannot read {}: {why}", self.file.display()))
    }

    async fn send(
        &self,
        reader: &mut EventReader<'_>,
        upload: &mut Upload<'_>,
        report: &Report,
    ) -> Result<(), Failure> {
        while let Some((line, event)) = reader.next_event().map_err(|why| self.unreadable(why))? {
            match event {
                Ok(event) => upload.add(line, &event).await?,
                Err(why) => report.reject(line, &why),
            }
        }
        upload.send().await
    }
}

fn is_blank(source: &Source) -> io::Result<bool> {
    let mut lines = source.lines()?;
    let mut line = Vec::new();
    while lines.read_line(&mut line)? {
        if !line.trim_ascii().is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}
