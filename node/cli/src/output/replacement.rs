//! Replaces a file whole or not at all.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use tempfile::{NamedTempFile, TempPath};

/// The next contents of a file, in a temporary file beside it. Dropping it removes that file.
///
/// The caller names the temporary file, so that the next run replaces what an interrupted one left.
#[derive(Debug)]
pub struct Replacement {
    temporary: NamedTempFile,
    target: PathBuf,
}

impl Replacement {
    /// Starts a file with the permissions of any new file, whatever those of `target` are.
    pub fn new(target: &Path, temporary: &Path) -> io::Result<Self> {
        Self::with_mode(target, temporary, 0o666)
    }

    /// Starts a file that only its owner can read.
    pub fn private(target: &Path, temporary: &Path) -> io::Result<Self> {
        Self::with_mode(target, temporary, 0o600)
    }

    /// Starts a file with this mode, less the umask.
    pub fn with_mode(target: &Path, temporary: &Path, mode: u32) -> io::Result<Self> {
        let mut options = File::options();
        options.write(true).create_new(true).mode(mode);
        let file = match options.open(temporary) {
            // A leftover would keep its own mode.
            Err(why) if why.kind() == io::ErrorKind::AlreadyExists => {
                fs::remove_file(temporary)?;
                options.open(temporary)?
            }
            opened => opened?,
        };
        Ok(Self {
            temporary: NamedTempFile::from_parts(file, TempPath::try_from_path(temporary)?),
            target: target.to_owned(),
        })
    }

    /// The file to write. Sync it before the commit if it must survive a power failure.
    pub fn file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Renames the file to its target.
    pub fn commit(self) -> io::Result<()> {
        self.temporary.persist(self.target)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;

    use tempfile::TempDir;

    use super::*;

    /// A target with this mode, and the leftover of an interrupted run.
    fn files(directory: &TempDir, mode: u32) -> [PathBuf; 2] {
        ["file", "file.new"].map(|name| {
            let path = directory.path().join(name);
            fs::write(&path, "old contents").unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            path
        })
    }

    fn mode_of(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn a_replaced_file_has_the_permissions_of_a_new_one() {
        let directory = TempDir::new().unwrap();
        let plain = directory.path().join("plain");
        fs::write(&plain, "").unwrap();
        let [target, temporary] = files(&directory, 0o700);
        let new = Replacement::new(&target, &temporary).unwrap();
        new.file().write_all(b"new").unwrap();
        new.commit().unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
        assert_eq!(mode_of(&target), mode_of(&plain));
    }

    #[test]
    fn a_secret_is_private_whatever_it_replaces() {
        let directory = TempDir::new().unwrap();
        let [target, temporary] = files(&directory, 0o644);
        let new = Replacement::with_mode(&target, &temporary, 0o600).unwrap();
        new.commit().unwrap();
        assert_eq!(mode_of(&target), 0o600);
    }

    #[test]
    fn without_a_commit_only_the_old_file_remains() {
        let directory = TempDir::new().unwrap();
        let [target, temporary] = files(&directory, 0o644);
        drop(Replacement::new(&target, &temporary).unwrap());
        assert_eq!(fs::read(&target).unwrap(), b"old contents");
        assert!(!temporary.exists());
    }
}
