//! Takes a backup from a node, into a file or a stream.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use pennon_cli::failure::Failure;
use pennon_cli::output::replacement::Replacement;
use pennon_cli::output::terminal::Terminal;
use pennon_cli::remote::connection::CliContext;
use pennon_client::admin::Admin;
use tempfile::NamedTempFile;

use super::{check_quorum, open, open_verified, parts, say};

pub(super) async fn take(context: &CliContext, target: &Path, force: bool) -> Result<(), Failure> {
    if is_standard_output(target) {
        if io::stdout().is_terminal() {
            let text = "a backup is binary; pipe it to a command, or give a file name";
            return Err(Failure::usage(text));
        }
        return stream(context, target, || Ok(io::stdout())).await;
    }
    match fs::metadata(target) {
        // A rename would replace the pipe or device itself.
        Ok(found) if !found.is_file() && !found.is_dir() => {
            stream(context, target, || File::options().write(true).open(target)).await
        }
        Ok(_) if !force => Err(Failure::usage(format!(
            "{} exists; choose another file name or use --force",
            target.display()
        ))),
        _ => save(context, target, &unfinished(target)?).await,
    }
}

/// `/dev/stdout` counts too, also when it leads to a regular file.
pub(super) fn is_standard_output(target: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|one| (one.dev(), one.ino()));
    let own = identity(Path::new("/dev/stdout"));
    target == Path::new("-") || own.is_some() && own == identity(target)
}

/// Where a backup is written until it is verified.
pub(super) fn unfinished(target: &Path) -> Result<PathBuf, Failure> {
    let (directory, name) = parts(target)?;
    Ok(directory.join(format!("{name}.unfinished")))
}

pub(super) async fn save(context: &CliContext, target: &Path, aside: &Path) -> Result<(), Failure> {
    let (directory, _) = parts(target)?;
    let unwritable = |why| Failure::unwritable(target, &why);
    check_quorum(context).await?;
    // A backup has the secrets of webhooks, and subject keys.
    let new = Replacement::private(target, aside);
    let new = new.map_err(|why| Failure::unwritable(aside, &why))?;
    fetch(context, new.file(), aside).await?;
    new.file().sync_all().map_err(unwritable)?;
    let backup = open(aside)?;
    new.commit().map_err(unwritable)?;
    let synced = File::open(&directory).and_then(|directory| directory.sync_all());
    synced.map_err(unwritable)?;
    say(&context.terminal, target, &backup, "saved")
}

/// Nobody can verify a stream afterwards or take it back, so it gets no byte before a temporary copy has passed.
async fn stream<W: Write>(
    context: &CliContext,
    target: &Path,
    open_target: impl FnOnce() -> io::Result<W>,
) -> Result<(), Failure> {
    check_quorum(context).await?;
    let copy = NamedTempFile::new();
    let copy = copy.map_err(|why| Failure::unwritable(&std::env::temp_dir(), &why))?;
    fetch(context, copy.as_file(), copy.path()).await?;
    let backup = open_verified(copy.path())?;
    let send = || {
        let mut out = open_target()?;
        io::copy(&mut copy.reopen()?, &mut out)?;
        out.flush()
    };
    send().map_err(|why| Failure::unwritable(target, &why))?;
    say(
        &Terminal::aside(),
        Path::new("the backup"),
        &backup,
        "was sent",
    )
}

/// A node that fails, even halfway, is no reason to go without a backup while there are others.
async fn fetch(context: &CliContext, file: &File, name: &Path) -> Result<(), Failure> {
    let Err(first) = download(&context.admin, file).await else {
        return Ok(());
    };
    let is_nodes_fault = first.is_unreachable() || first.status() >= Some(500);
    if !is_nodes_fault || context.urls.len() < 2 {
        return Err(first.into());
    }
    for url in &context.urls {
        let mut emptied = file;
        let rewound = emptied.set_len(0).and_then(|()| emptied.rewind());
        rewound.map_err(|why| Failure::unwritable(name, &why))?;
        let mut admin = context.admin_for(url, context.token.as_deref())?;
        admin = admin.with_renewed_token(context.renewed_token.clone());
        if context.stale {
            admin = admin.with_stale_reads();
        }
        if download(&admin, file).await.is_ok() {
            return Ok(());
        }
    }
    Err(first.into())
}

async fn download(admin: &Admin, mut file: &File) -> Result<(), pennon_client::Error> {
    let mut keep = |piece: &[u8]| file.write_all(piece);
    admin.download("/v1/backup", &mut keep).await.map(drop)
}
