//! The lines of an input: plain or gzip, UTF-8, or UTF-16 with a byte order mark.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::read::MultiGzDecoder;

use super::utf8::utf8_reader;

/// Bounds memory. A node accepts far less.
pub(super) const ROW_BYTES_MAX: usize = 16 << 20;
/// Enough to tell the format.
const START_LEN: u64 = 256;

/// The first bytes, and the rest.
fn split_start<'a>(
    mut bytes: impl Read + Send + 'a,
) -> io::Result<(Vec<u8>, Box<dyn Read + Send + 'a>)> {
    let mut start = Vec::new();
    bytes
        .by_ref()
        .take(START_LEN)
        .read_to_end(&mut start)
        .map_err(damaged)?;
    Ok((start, Box::new(bytes)))
}

fn damaged(why: io::Error) -> io::Error {
    io::Error::other(format!("the file is damaged or incomplete: {why}"))
}

pub struct Lines<'a> {
    pub(super) utf8: Box<dyn BufRead + Send + 'a>,
    /// How the text begins.
    pub(super) start: String,
    /// Of the latest line, from 1.
    pub number: u64,
}

impl<'a> Lines<'a> {
    /// Reads an input once, without a copy.
    pub fn new(input: impl Read + Send + 'a) -> io::Result<Self> {
        let (mut start, mut bytes) = split_start(input)?;
        if start.starts_with(&[0x1f, 0x8b]) {
            (start, bytes) = split_start(MultiGzDecoder::new(Cursor::new(start).chain(bytes)))?;
        }
        if matches!(
            start[..],
            [b'P', b'K', 3, 4, ..]
                | [b'P', b'A', b'R', b'1', 0x15, ..]
                | [0x28, 0xb5, 0x2f, 0xfd, ..]
        ) {
            return Err(io::Error::other(
                "Excel, zip, Parquet and zstd files are not supported; save it as CSV or NDJSON",
            ));
        }
        let (start, rest) = split_start(utf8_reader(Cursor::new(start).chain(bytes))?)?;
        Ok(Lines {
            start: String::from_utf8_lossy(&start).into_owned(),
            utf8: Box::new(BufReader::new(Cursor::new(start).chain(rest))),
            number: 0,
        })
    }

    /// The next line with its LF, CRLF or CR.
    pub fn next_line(&mut self) -> io::Result<Option<String>> {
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

    /// Replaces `line` with the bytes of the next line, which may be invalid UTF-8. Returns false at the end of the input.
    pub fn read_line(&mut self, line: &mut Vec<u8>) -> io::Result<bool> {
        let number = self.number + 1;
        let failed = |why: &str| io::Error::other(format!("line {number}: {why}"));
        line.clear();
        while line.last() != Some(&b'\n') {
            let buffer = self
                .utf8
                .fill_buf()
                .map_err(|why| failed(&damaged(why).to_string()))?;
            if buffer.is_empty() || line.last() == Some(&b'\r') && buffer[0] != b'\n' {
                break;
            }
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let len = end.map_or(buffer.len(), |at| at + 1);
            line.extend_from_slice(&buffer[..len]);
            self.utf8.consume(len);
            if line.len() > ROW_BYTES_MAX {
                return Err(failed("longer than 16 MiB; write one row per line"));
            }
        }
        if line.is_empty() {
            return Ok(false);
        }
        self.number = number;
        Ok(true)
    }
}
