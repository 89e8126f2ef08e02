//! An input that can be read repeatedly: a file or a pipe.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;

use pennon_editing::table::Lines;

pub(crate) struct Source {
    file: File,
    /// Every pass ends here, even if a sink appends to the file.
    len: u64,
}

impl Source {
    /// Opens a file, or copies a pipe to a temporary one. `-` is standard input.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        if path == Path::new("-") {
            return Self::copy_of(io::stdin().lock());
        }
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        match metadata.is_file() {
            true => Ok(Self {
                file,
                len: metadata.len(),
            }),
            false => Self::copy_of(file),
        }
    }

    pub(crate) fn copy_of(mut pipe: impl Read) -> io::Result<Self> {
        let copy = tempfile::tempfile().and_then(|mut file| {
            let len = io::copy(&mut pipe, &mut file)?;
            Ok(Self { file, len })
        });
        copy.map_err(|why| io::Error::other(format!("cannot copy it to TMPDIR: {why}")))
    }

    /// The percentage that the latest [`Lines`] has read.
    pub(crate) fn percent(&self) -> u64 {
        (&self.file).stream_position().unwrap_or(0) * 100 / self.len.max(1)
    }

    /// Starts again at the first line.
    pub(crate) fn lines(&self) -> io::Result<Lines<'static>> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        Lines::new(file.take(self.len))
    }
}
