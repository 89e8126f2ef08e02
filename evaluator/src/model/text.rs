//! Decodes text as editors and shells save it: UTF-8, or UTF-16 with a byte order mark. Nothing is guessed.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;

/// A byte that never occurs in UTF-8.
const INVALID: u8 = 0xff;
const REPLACEMENT_CHARACTER: &[u8] = "\u{fffd}".as_bytes();

/// Bytes that are invalid in their encoding, or contain a NUL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid text encoding at line {line}; save it as UTF-8")]
pub struct EncodingError {
    line: usize,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and drops the mark.
///
/// # Errors
/// Invalid bytes, as in a legacy code page, or a NUL, as in UTF-16 without a mark.
///
/// ```
/// use pennon_evaluator::decode_text;
/// for saved in [&b"{}"[..], b"\xef\xbb\xbf{}", b"\xff\xfe{\0}\0", b"\xfe\xff\0{\0}"] {
///     assert_eq!(decode_text(saved).unwrap(), "{}");
/// }
/// assert!(decode_text(b"a\nK\xf6ln").unwrap_err().to_string().contains("line 2"));
/// ```
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    // Nearly every request body takes this path, which copies nothing.
    if let Ok(text) = str::from_utf8(bytes)
        && !text.starts_with('\u{feff}')
        && !text.contains('\0')
    {
        return Ok(Cow::Borrowed(text));
    }
    let mut utf8 = Vec::new();
    let read = utf8_reader(bytes).and_then(|mut reader| reader.read_to_end(&mut utf8));
    debug_assert!(read.is_ok(), "reading a slice cannot fail");
    match String::from_utf8(utf8) {
        Ok(text) => Ok(Cow::Owned(text)),
        Err(error) => {
            let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            let line = valid.split(|byte| *byte == b'\n').count();
            Err(EncodingError { line })
        }
    }
}

/// Decodes a stream as [`decode_text`] does. Whatever that refuses comes out as invalid UTF-8, so the caller must
/// validate what it reads, and can then name the line or skip it.
///
/// # Errors
/// The start of the input cannot be read.
pub fn utf8_reader(mut input: impl Read) -> io::Result<impl BufRead> {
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
