//! The lines of an input that can be read repeatedly: a file or a pipe, plain or gzip, UTF-8 or UTF-16.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek};
use std::path::Path;

use flate2::read::MultiGzDecoder;

/// Bounds memory. A node accepts far less.
pub(crate) const ROW_BYTES_MAX: usize = 16 << 20;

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
    pub(crate) fn lines(&self) -> io::Result<Lines> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        Lines::new(file.take(self.len))
    }
}

/// The first four bytes, and the rest.
fn split_start(
    mut bytes: impl Read + Send + 'static,
) -> io::Result<(Vec<u8>, Box<dyn Read + Send>)> {
    let mut start = Vec::new();
    bytes.by_ref().take(4).read_to_end(&mut start)?;
    Ok((start, Box::new(bytes)))
}

/// Converts UTF-16 to UTF-8. Invalid input becomes invalid UTF-8, so that [`Lines`] reports its line.
struct Utf16<R> {
    bytes: R,
    unit: fn([u8; 2]) -> u16,
}

impl<R: BufRead> Utf16<R> {
    fn next_unit(&mut self) -> io::Result<Option<u16>> {
        let mut bytes = self.bytes.by_ref().bytes();
        Ok(
            match (bytes.next().transpose()?, bytes.next().transpose()?) {
                (Some(first), Some(second)) => Some((self.unit)([first, second])),
                (Some(_), None) => Some(0),
                (None, _) => None,
            },
        )
    }
}

impl<R: BufRead> Read for Utf16<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut len = 0;
        while len + 4 <= out.len()
            && let Some(first) = self.next_unit()?
        {
            let second = match first {
                0xd800..0xdc00 => self.next_unit()?,
                _ => None,
            };
            match char::decode_utf16([first].into_iter().chain(second)).next() {
                // NUL characters mean UTF-32 or binary data.
                Some(Ok(character)) if character != '\0' => {
                    len += character.encode_utf8(&mut out[len..]).len();
                }
                _ => {
                    out[len] = 0xff;
                    len += 1;
                }
            }
        }
        Ok(len)
    }
}

pub(crate) struct Lines {
    utf8: Box<dyn BufRead + Send>,
    /// Of the latest line, from 1.
    pub(crate) number: u64,
}

impl Lines {
    /// Reads an input once, without a copy.
    pub(crate) fn new(input: impl Read + Send + 'static) -> io::Result<Self> {
        let (mut start, mut bytes) = split_start(input)?;
        if start.starts_with(&[0x1f, 0x8b]) {
            (start, bytes) = split_start(MultiGzDecoder::new(Cursor::new(start).chain(bytes)))?;
        }
        let unit: Option<fn([u8; 2]) -> u16> = match start[..] {
            [0xff, 0xfe, ..] | [1..0x80, 0, ..] => Some(u16::from_le_bytes),
            [0xfe, 0xff, ..] | [0, 1..0x80, ..] => Some(u16::from_be_bytes),
            [b'P', b'K', 3, 4] | [b'P', b'A', b'R', b'1'] | [0x28, 0xb5, 0x2f, 0xfd] => {
                return Err(io::Error::other(
                    "Excel, zip, Parquet and zstd files are not supported; save it as CSV or NDJSON",
                ));
            }
            _ => None,
        };
        let bytes = BufReader::new(Cursor::new(start).chain(bytes));
        let utf8: Box<dyn BufRead + Send> = match unit {
            Some(unit) => Box::new(BufReader::new(Utf16 { bytes, unit })),
            None => Box::new(bytes),
        };
        Ok(Lines { utf8, number: 0 })
    }

    /// The next line with its LF, CRLF or CR.
    pub(crate) fn next_line(&mut self) -> io::Result<Option<String>> {
        let mut line = Vec::new();
        if !self.read_line(&mut line)? {
            return Ok(None);
        }
        String::from_utf8(line).map(Some).map_err(|_| {
            let number = self.number;
            io::Error::other(format!(
                "line {number}: invalid text encoding; save it as UTF-8"
            ))
        })
    }

    /// Replaces `line` with the bytes of the next line. Returns false at the end of the input.
    pub(crate) fn read_line(&mut self, line: &mut Vec<u8>) -> io::Result<bool> {
        let number = self.number + 1;
        let failed = |why: &str| io::Error::other(format!("line {number}: {why}"));
        line.clear();
        while line.last() != Some(&b'\n') {
            let buffer = (self.utf8.fill_buf())
                .map_err(|why| failed(&format!("the file is damaged or incomplete: {why}")))?;
            if buffer.is_empty() || line.last() == Some(&b'\r') && buffer[0] != b'\n' {
                break;
            }
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let len = end.map_or(buffer.len(), |at| at + 1);
            line.extend_from_slice(&buffer[..len]);
            self.utf8.consume(len);
            if line.len() > ROW_BYTES_MAX {
                return Err(failed("longer than 16 MiB; write one event per line"));
            }
        }
        if line.is_empty() {
            return Ok(false);
        }
        if number == 1 && line.starts_with("\u{feff}".as_bytes()) {
            line.drain(..3);
        }
        self.number = number;
        Ok(true)
    }
}
