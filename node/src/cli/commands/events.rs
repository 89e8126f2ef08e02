//! `pennon events export`, `import` and `status`.

mod file;

use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use pennon_client::api::{EventList, EventStatus, ExposuresTaken};
use serde_json::{Value, json};

use self::file::FileFormat;
use crate::cli::failure::{Exit, Failure};
use crate::cli::input::values::EnvArgs;
use crate::cli::output::terminal::{counted, shown};
use crate::cli::remote::connection::{Asking, decode};
use crate::cli::remote::place::encoded;
use crate::exposures::json::EVENTS_MAX;

/// Two of these fit into a request.
const BATCH_BYTES_MAX: usize = 500_000;

#[derive(Debug, Subcommand)]
pub(crate) enum EventsCommand {
    /// Write an environment's events as NDJSON or CSV
    Export(Export),
    /// Record the events of an NDJSON or CSV file
    Import(Import),
    /// Show retention, evictions and sink lag
    Status(EnvArgs),
}

#[derive(Args, Debug)]
#[command(
    after_help = "Exit code 7 if unread events were evicted. The remaining ones are still written."
)]
pub(crate) struct Export {
    #[command(flatten)]
    env: EnvArgs,
    /// File to write [default: standard output]
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// File format [default: csv for a .csv file, else ndjson]
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    /// Continue after the cursor that an earlier export printed, on any node
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
}

#[derive(Args, Debug)]
#[command(after_help = "Fields or columns:
  outcome    id, subject_key, metric, and optionally value and at
  exposure   id, subject_key, flag, variant, and optionally experiment, version and at

Importing a file again is safe: an id counts once. Invalid rows are reported, the others are recorded,
and the exit code is 7.")]
pub(crate) struct Import {
    #[command(flatten)]
    env: EnvArgs,
    /// File to read, or - for standard input
    #[arg(short, long)]
    file: PathBuf,
    /// File format [default: detected from the content]
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
}

pub(crate) fn path(environment: &str) -> String {
    format!("/v1/environments/{}/events", encoded(environment))
}

impl EventsCommand {
    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        match self {
            Self::Export(export) => export.run(asking).await,
            Self::Import(import) => import.run(asking).await,
            Self::Status(EnvArgs { env }) => {
                let body = asking.read(&format!("{}/status", path(&env))).await?;
                if !asking.terminal.is_table() {
                    return asking.terminal.value(&body);
                }
                let EventStatus {
                    retained,
                    evicted,
                    max_events,
                    days,
                    sinks,
                    warnings,
                    ..
                } = decode(&body)?;
                let mut lines = vec![format!(
                    "{retained} of at most {max_events} events, kept for {days} days; {evicted} evicted"
                )];
                lines.extend(sinks.iter().map(|sink| {
                    format!(
                        "sink {}: {} behind",
                        sink.name,
                        counted(sink.lag as usize, "event")
                    )
                }));
                lines.extend(warnings.iter().map(|text| format!("warning: {text}")));
                asking.terminal.line(shown(&lines.join("\n")))
            }
        }
    }
}

impl Export {
    async fn run(&self, asking: &Asking) -> Result<(), Failure> {
        let (count, next, gap) = match self.file.as_ref().filter(|file| *file != Path::new("-")) {
            None => self.write(asking, io::stdout()).await?,
            Some(file) => {
                // A failed export must not replace an earlier one.
                let is_device = file.exists() && !file.is_file();
                let partial = if is_device {
                    file.clone()
                } else {
                    file.with_added_extension("partial")
                };
                let out = std::fs::File::create(&partial).map_err(|why| {
                    Failure::usage(format!("cannot write {}: {why}", file.display()))
                })?;
                let written = self.write(asking, out).await;
                match written {
                    _ if is_device => {}
                    Ok(_) => std::fs::rename(partial, file)?,
                    Err(_) => std::fs::remove_file(partial)?,
                }
                written?
            }
        };
        asking.terminal.note(format!(
            "exported {}; to continue: --after {}",
            counted(count, "event"),
            shown(&next)
        ));
        match gap {
            true => Err(Failure::new(
                Exit::CheckFailed,
                "the export has a gap: unread events were evicted",
            )
            .hint("Export more often, or keep more events with pennon retention.")),
            false => Ok(()),
        }
    }

    /// Returns the number of events, the next cursor, and whether there was a gap.
    async fn write(
        &self,
        asking: &Asking,
        out: impl Write,
    ) -> Result<(usize, String, bool), Failure> {
        let is_csv = self
            .file
            .as_ref()
            .and_then(|file| file.extension())
            .is_some_and(|end| end.eq_ignore_ascii_case("csv"));
        let format = self.format.unwrap_or(if is_csv {
            FileFormat::Csv
        } else {
            FileFormat::Ndjson
        });
        let (mut out, mut after, mut count, mut gap) =
            (BufWriter::new(out), self.after.clone(), 0, false);
        format.write_header(&mut out)?;
        loop {
            let query = after.map_or(String::new(), |cursor| {
                format!("?after={}", encoded(&cursor))
            });
            let page: EventList = asking.get(&(path(&self.env.env) + &query)).await?;
            format.write(&mut out, &page.items)?;
            (count, gap) = (count + page.items.len(), gap || page.gap);
            if !page.more {
                out.flush()?;
                return Ok((count, page.next, gap));
            }
            after = Some(page.next);
        }
    }
}

impl Import {
    async fn run(&self, asking: &Asking) -> Result<(), Failure> {
        let unreadable =
            |why: String| Failure::usage(format!("cannot read {}: {why}", self.file.display()));
        let mut bytes = Vec::new();
        match self.file == Path::new("-") {
            true => io::stdin().read_to_end(&mut bytes),
            false => {
                std::fs::File::open(&self.file).and_then(|mut file| file.read_to_end(&mut bytes))
            }
        }
        .map_err(|why| unreadable(why.to_string()))?;
        let text =
            pennon_evaluator::decode_text(&bytes).map_err(|why| unreadable(why.to_string()))?;
        let mut upload = Upload {
            asking,
            path: path(&self.env.env),
            batch: Vec::new(),
            bytes: 0,
            total: ExposuresTaken::default(),
        };
        // Exposures go first, so that outcomes without a time follow them.
        for wants_outcomes in [false, true] {
            for (line, event) in file::read(&text, self.format).map_err(unreadable)? {
                match event {
                    Ok(event) if event["metric"].is_null() != wants_outcomes => {
                        upload.add(line, event).await?
                    }
                    Err(why) if wants_outcomes => upload.reject(line, &why),
                    _ => {}
                }
            }
        }
        upload.send().await?;
        let ExposuresTaken {
            accepted,
            duplicate,
            rejected,
            ..
        } = upload.total;
        match asking.terminal.is_table() {
            true => asking.terminal.line(format!(
                "{accepted} accepted, {duplicate} already recorded, {rejected} rejected"
            ))?,
            false => asking.terminal.value(
                &json!({"accepted": accepted, "duplicate": duplicate, "rejected": rejected}),
            )?,
        }
        if rejected > 0 {
            Err(Failure::silent(Exit::CheckFailed))
        } else {
            Ok(())
        }
    }
}

/// How long a batch is retried while the node's rate limit refuses it, and the pause between attempts.
const THROTTLED_MAX: Duration = Duration::from_secs(120);
const THROTTLED_PAUSE: Duration = Duration::from_millis(500);

struct Upload<'a> {
    asking: &'a Asking,
    path: String,
    /// Events with their line numbers.
    batch: Vec<(u64, Value)>,
    bytes: usize,
    total: ExposuresTaken,
}

impl Upload<'_> {
    fn reject(&mut self, line: u64, why: &str) {
        self.total.rejected += 1;
        self.asking
            .terminal
            .note(format!("line {line}: {}", shown(why)));
    }

    async fn add(&mut self, line: u64, event: Value) -> Result<(), Failure> {
        match event.to_string().len() {
            BATCH_BYTES_MAX.. => self.reject(line, "the event is too large"),
            len => {
                self.bytes += len;
                self.batch.push((line, event));
            }
        }
        if self.batch.len() == EVENTS_MAX || self.bytes >= BATCH_BYTES_MAX {
            self.send().await?;
        }
        Ok(())
    }

    async fn send(&mut self) -> Result<(), Failure> {
        let (lines, events): (Vec<u64>, Vec<Value>) = self.batch.drain(..).unzip();
        let (body, deadline) = (
            Value::from_iter([("events", events)]),
            tokio::time::Instant::now() + THROTTLED_MAX,
        );
        let sent = loop {
            match self.asking.question(&self.path, &body).await {
                Err(failure)
                    if failure.problem()["status"] == 429
                        && tokio::time::Instant::now() < deadline =>
                {
                    tokio::time::sleep(THROTTLED_PAUSE).await
                }
                sent => break sent,
            }
        };
        let answer = sent.map_err(|failure| {
            failure.hint(format!(
                "{} were recorded. It is safe to import the file again.",
                counted(self.total.accepted as usize, "event")
            ))
        })?;
        let taken: ExposuresTaken = decode(answer.body())?;
        for (line, result) in lines.into_iter().zip(taken.results) {
            if let Some(why) = result.detail {
                self.reject(line, &why);
            }
        }
        self.total.accepted += taken.accepted;
        self.total.duplicate += taken.duplicate;
        self.bytes = 0;
        Ok(())
    }
}
