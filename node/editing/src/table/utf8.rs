//! Decodes a stream by its byte order mark.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;

/// A byte that never occurs in UTF-8.
const INVALID: u8 = 0xff;
const REPLACEMENT_CHARACTER: &[u8] = "\u{fffd}".as_bytes();

/// Decodes a stream as [`pennon_evaluator::decode_text`] does. Whatever that refuses comes out as invalid UTF-8, so the caller must
/// validate what it reads, and can then name the line or skip it.
///
/// # Errors
/// The start of the input cannot be read.
pub(super) fn utf8_reader(mut input: impl Read) -> io::Result<impl BufRead> {
    let mut mark = Vec::new();
    input.by_ref().take(2).read_to_end(&mut mark)?;
    let is_utf16 = matches!(mark[..], [0xff, 0xfe] | [0xfe, 0xff]);
    let decoded = DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(Cursor::new(mark).chain(input));
    // Given a buffer of this size, the decoder never splits a character between two reads.
    Ok(BufReader::new(Strict { decoded, is_utf16 }))
}

/// Turns what the decoder lets through, but must be refused, into invalid UTF-8.
struct Strict<R> {
    decoded: R,
    is_utf16: bool,
}

impl<R: Read> Read for Strict<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.decoded.read(out)?;
        let text = &mut out[..len];
        if !self.is_utf16 && !text.contains(&0) {
            return Ok(len);
        }
        for at in 0..len {
            // The decoder replaces invalid UTF-16 and reports no error, so its replacement is the only evidence.
            let was_invalid = self.is_utf16 && text[at..].starts_with(REPLACEMENT_CHARACTER);
            if was_invalid || text[at] == 0 {
                text[at] = INVALID;
            }
        }
        Ok(len)
    }
}
