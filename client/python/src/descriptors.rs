//! Protects the application's files from a client whose descriptors it has closed.
//!
//! A daemon closes every descriptor, and the next files that it opens get the same numbers. Where the system allows
//! it, the client's threads therefore have their own descriptor table, which forks do not copy either. Elsewhere they
//! check a sentinel descriptor each time they wake up, and stop for good once it is gone.

#[cfg(unix)]
use std::fs::File;
use std::io;

#[cfg(unix)]
use crate::os;

/// The descriptors of the calling thread, and of the threads that it starts.
pub(crate) enum Descriptors {
    #[cfg(unix)]
    Private {
        /// Keeps 0, 1 and 2 taken, so that a panic message cannot go to a connection.
        _standard_streams: [File; 3],
    },
    #[cfg(unix)]
    Shared {
        sentinel: File,
        identity: (u64, u64),
    },
    /// Windows has no call that closes every handle.
    #[cfg(not(unix))]
    Unchecked,
}

impl Descriptors {
    /// Must be the first call of a new thread.
    pub(crate) fn isolate() -> io::Result<Descriptors> {
        #[cfg(unix)]
        {
            if os::unshare_descriptors() {
                let _standard_streams = [placeholder()?, placeholder()?, placeholder()?];
                return Ok(Descriptors::Private { _standard_streams });
            }
            let sentinel = placeholder()?;
            let identity = identity(&sentinel)?;
            Ok(Descriptors::Shared { sentinel, identity })
        }
        #[cfg(not(unix))]
        Ok(Descriptors::Unchecked)
    }

    pub(crate) fn are_intact(&self) -> bool {
        match self {
            #[cfg(unix)]
            Descriptors::Shared {
                sentinel,
                identity: expected,
            } => identity(sentinel).is_ok_and(|found| found == *expected),
            _ => true,
        }
    }
}

/// A descriptor with its own inode. It needs no file system.
#[cfg(unix)]
fn placeholder() -> io::Result<File> {
    let (reader, _) = io::pipe()?;
    Ok(std::os::fd::OwnedFd::from(reader).into())
}

#[cfg(unix)]
fn identity(file: &File) -> io::Result<(u64, u64)> {
    use std::os::unix::fs::MetadataExt;
    file.metadata().map(|found| (found.dev(), found.ino()))
}
