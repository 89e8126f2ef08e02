//! A series of backups, for a schedule: each has its time in its name, and only the newest stay.

use std::fs;
use std::num::NonZeroUsize;
use std::path::Path;

use jiff::civil::DateTime;
use pennon_cli::failure::Failure;
use pennon_cli::remote::connection::CliContext;

use super::{download, open, open_verified, parts, unreadable};

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// `pattern` is the name of a backup without its time.
pub(super) async fn add(
    context: &CliContext,
    pattern: &Path,
    keep: NonZeroUsize,
) -> Result<(), Failure> {
    let is_special = fs::metadata(pattern).is_ok_and(|found| !found.is_file());
    if is_special || download::is_standard_output(pattern) {
        let text = "--keep needs the name of a file, such as /var/backups/flags.backup";
        return Err(Failure::usage(text));
    }
    let (directory, name) = parts(pattern)?;
    let (stem, ending) = name.split_at(name.rfind('.').unwrap_or(name.len()));
    let time = jiff::Timestamp::now().strftime(TIME_FORMAT);
    let newest = directory.join(format!("{stem}-{time}{ending}"));
    // Runs that are killed leave one unfinished file, and not one each.
    download::save(context, &newest, &download::unfinished(pattern)?).await?;
    // No older backup gives way to one that could not be restored.
    let version = open_verified(&newest)?.machine().version();

    let is_of_series = |name: &str| {
        let time = name
            .strip_prefix(stem)
            .and_then(|rest| rest.strip_prefix('-'));
        let time = time.and_then(|rest| rest.strip_suffix(ending));
        time.is_some_and(|time| DateTime::strptime(TIME_FORMAT, time).is_ok())
    };
    let mut others = Vec::new();
    for entry in fs::read_dir(&directory).map_err(|why| unreadable(&directory, &why))? {
        let entry = entry.map_err(|why| unreadable(&directory, &why))?;
        // The new one stays even if the clock was set back.
        if entry.file_name().to_str().is_some_and(is_of_series) && entry.path() != newest {
            others.push(entry.path());
        }
    }
    others.sort();
    for old in others.iter().rev().skip(keep.get() - 1) {
        // Versions rise even through a recovery. So the new one is from a node that lags, or from another cluster.
        if open(old).is_ok_and(|backup| backup.machine().version() > version) {
            context.terminal.note(format!(
                "warning: kept {}, which has a later version than the new backup",
                old.display()
            ));
            continue;
        }
        fs::remove_file(old).map_err(|why| Failure::unwritable(old, &why))?;
        context.terminal.note(format!("deleted {}", old.display()));
    }
    Ok(())
}
