//! The lines of an input: plain or gzip, UTF-8 or UTF-16.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::read::MultiGzDecoder;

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

/// Whether a line opens or closes a Markdown code block.
pub(super) fn is_fence(line: &str) -> bool {
    matches!(line.trim_start().get(..3), Some("```" | "~~~"))
}

fn damaged(why: io::Error) -> io::Error {
    io::Error::other(format!("the file is damaged or incomplete: {why}"))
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
        let unit: Option<fn([u8; 2]) -> u16> = match start[..] {
            [0xff, 0xfe, ..] | [1..0x80, 0, ..] => Some(u16::from_le_bytes),
            [0xfe, 0xff, ..] | [0, 1..0x80, ..] => Some(u16::from_be_bytes),
            [b'P', b'K', 3, 4, ..]
            | [b'P', b'A', b'R', b'1', 0x15, ..]
            | [0x28, 0xb5, 0x2f, 0xfd, ..] => {
                return Err(io::Error::other(
                    "Excel, zip, Parquet and zstd files are not supported; save it as CSV or NDJSON",
                ));
            }
            _ => None,
        };
        let bytes = BufReader::new(Cursor::new(start).chain(bytes));
        let (start, rest) = match unit {
            Some(unit) => split_start(BufReader::new(Utf16 { bytes, unit }))?,
            None => split_start(bytes)?,
        };
        let start = start
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(&start)
            .to_vec();
        Ok(Lines {
            start: String::from_utf8_lossy(&start).into_owned(),
            utf8: Box::new(BufReader::new(Cursor::new(start).chain(rest))),
            number: 0,
        })
    }

    /// Skips an opening Markdown fence and the lines that introduce it, so that the contents decide the format.
    pub(super) fn skip_fence(&mut self) -> io::Result<()> {
        let is_intro =
            |line: &str| line.is_empty() || line.ends_with(':') || line.starts_with("# ");
        let first = self.start.lines().find(|line| !is_intro(line.trim()));
        let mut is_before = first.is_some_and(is_fence);
        while is_before && let Some(line) = self.next_line()? {
            is_before = !is_fence(&line);
            self.start = self.start.get(line.len()..).unwrap_or_default().into();
        }
        Ok(())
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

    /// Replaces `line` with the bytes of the next line. Returns false at the end of the input.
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
