//! `pennon events export`.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use pennon_client::api::ops;

use super::FileFormat;
use super::writer::EventWriter;
use crate::failure::{Exit, Failure};
use crate::input::values::EnvArgs;
use crate::output::replacement::Replacement;
use crate::output::terminal::{counted, shown};
use crate::remote::connection::CliContext;

#[derive(Args, Debug)]
#[command(
    after_help = "Exit code 7 if unread events were evicted, or the node lacks some. The others are still written."
)]
pub struct Export {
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

/// What was written, and what was not.
#[derive(Default)]
struct Written {
    count: usize,
    next: String,
    has_gap: bool,
    is_behind: bool,
    losses: Vec<String>,
}

impl Export {
    pub(super) async fn run(&self, context: &CliContext) -> Result<(), Failure> {
        let written = match self.file.as_ref().filter(|file| *file != Path::new("-")) {
            None => self.write(context, io::stdout()).await?,
            Some(file) => self.write_file(context, file).await?,
        };
        context.terminal.note(format!(
            "exported {}; to continue: --after {}",
            counted(written.count, "event"),
            shown(&written.next)
        ));
        for loss in &written.losses {
            context.terminal.note(format!("warning: {}", shown(loss)));
        }
        if written.has_gap {
            let problem = "the export has a gap: unread events were evicted";
            return Err(Failure::new(Exit::CheckFailed, problem)
                .hint("Export more often, or keep more events with pennon retention."));
        }
        if written.is_behind {
            let problem = "the export may lack events: the node has not copied all of them";
            return Err(Failure::new(Exit::CheckFailed, problem)
                .hint("When pennon cluster status says healthy, continue with --after."));
        }
        Ok(())
    }

    async fn write_file(&self, context: &CliContext, file: &Path) -> Result<Written, Failure> {
        let unwritable = |why| Failure::usage(format!("cannot write {}: {why}", file.display()));
        if file.exists() && !file.is_file() {
            let device = std::fs::File::create(file).map_err(unwritable)?;
            return self.write(context, device).await;
        }
        // A failed export must not replace an earlier one.
        let partial = file.with_added_extension("partial");
        // Events have subject keys.
        let new = Replacement::private(file, &partial).map_err(unwritable)?;
        let written = self.write(context, new.file().try_clone()?).await?;
        new.commit()?;
        Ok(written)
    }

    async fn write(
        &self,
        context: &CliContext,
        out: impl Write + IsTerminal,
    ) -> Result<Written, Failure> {
        let ending = self.file.as_ref().and_then(|file| file.extension());
        let named = ending.and_then(|ending| FileFormat::from_str(ending.to_str()?, true).ok());
        let format = self.format.or(named).unwrap_or(FileFormat::Ndjson);
        let is_terminal = out.is_terminal();
        let mut writer = EventWriter::new(BufWriter::new(out), format, is_terminal)?;
        let mut after = self.after.clone();
        let mut written = Written::default();
        loop {
            let list = ops::ListEvents::new(&self.env.env).after(after.as_deref());
            let page = context.call(list).await?.into_inner();
            writer.write(&page.items)?;
            written.count += page.items.len();
            written.has_gap |= page.gap;
            written.is_behind |= page.behind == Some(true);
            if !page.more {
                written.next = page.next;
                written.losses = page.losses.unwrap_or_default();
                return Ok(written);
            }
            after = Some(page.next);
        }
    }
}
