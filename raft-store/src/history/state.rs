//! `state/` as a node opens it: in the background, since all of it is read and checked; what cannot be used
//! is begun anew and filled from snapshot and log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::storage::disk::{Disk, Space, is_full, is_out_of_files};
use crate::storage::log::give_up_reserve;

use super::files::is_environment;
use super::{Hindrance, History, HistoryOptions, LateHistory, Opened, SledHistory};

/// Between two tries while no files can be opened, or there is no space.
const PAUSE: Duration = Duration::from_secs(1);

impl LateHistory {
    /// Opens the history in `directory`, on the disk that `disk` is on, on a thread of its own, as soon as files can be
    /// opened; `unusable` hears why it cannot be opened, when no new one would be any better.
    ///
    /// # Errors
    /// When no thread can be started.
    pub fn of_directory(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        options: HistoryOptions,
        unusable: impl FnOnce(String) + Send + 'static,
    ) -> io::Result<Self> {
        LateHistory::new(move |hindrance| {
            let opened = open(&*disk, &directory, &options, hindrance);
            if let Err(why) = &opened {
                unusable(why.clone());
            }
            opened
        })
    }
}

fn open(
    disk: &dyn Disk,
    directory: &Path,
    options: &HistoryOptions,
    hindrance: &Hindrance,
) -> Result<Arc<dyn History>, String> {
    let open = || match SledHistory::open(directory, options.clone()) {
        // A node on a full disk starts, votes and serves: sled needs little to open.
        Err(why) if is_full(&why) && give_up_reserve(disk, &why).unwrap_or(false) => {
            SledHistory::open(directory, options.clone())
        }
        opened => opened,
    };
    let opened = patiently(&options.space, PAUSE, |why| hindrance.set(why), open);
    let opened = opened.map_err(|why| match is_environment(&why) {
        true => format!("{}: {why}", directory.display()),
        false => format!(
            "{}: {why}; move this one away: it is filled again from snapshot and log",
            directory.display()
        ),
    });
    match opened? {
        Opened::Ready(history) => Ok(Arc::new(history)),
        Opened::Rebuilt { history, why } => {
            tracing::warn!(%why, "the history in state/ could not be used and is rebuilt from snapshot and log");
            Ok(Arc::new(history))
        }
    }
}

/// Does what needs files and space, again and again while there is none: a node serves meanwhile, and gets them again.
fn patiently<T>(
    space: &Space,
    pause: Duration,
    tell: impl Fn(&io::Error),
    mut open: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let mut told = false;
    loop {
        match open() {
            Err(why) if (is_out_of_files(&why) || is_full(&why)) && !space.has_ended() => {
                tell(&why);
                if !std::mem::replace(&mut told, true) {
                    tracing::warn!(%why, "history: waiting for file descriptors and disk space");
                }
                std::thread::sleep(pause);
            }
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_history_without_files_or_space_is_opened_when_there_are_some_or_the_node_stops() {
        for errno in [Errno::MFILE, Errno::NOSPC] {
            let (space, mut tries) = (Space::unbounded(), 0);
            let opened = patiently(
                &space,
                Duration::ZERO,
                |_| {},
                || {
                    tries += 1;
                    if tries < 5 {
                        Err(errno.into())
                    } else {
                        Ok(tries)
                    }
                },
            );
            assert_eq!(opened.unwrap(), 5);
            space.end();
            let never = || Err::<(), _>(errno.into());
            assert!(patiently(&space, Duration::ZERO, |_| {}, never).is_err());
        }
        let refused = || Err::<(), _>(Errno::ACCESS.into());
        assert!(patiently(&Space::unbounded(), Duration::ZERO, |_| {}, refused).is_err());
    }
}
