//! Decodes text as editors and shells save it: UTF-8, or UTF-16 with a byte order mark. Nothing is guessed.
//!
//! Applications link this, so it uses only the standard library.

use std::borrow::Cow;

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
    let (text, is_valid) = match bytes {
        [0xff, 0xfe, rest @ ..] => valid_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => valid_utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => valid_utf8(rest),
    };
    let nul = text.find('\0');
    if is_valid && nul.is_none() {
        return Ok(text);
    }
    let before_error = &text[..nul.unwrap_or(text.len())];
    let line = before_error.split('\n').count();
    Err(EncodingError { line })
}

/// The text before the first invalid byte, and whether that is all of it.
fn valid_utf8(bytes: &[u8]) -> (Cow<'_, str>, bool) {
    match str::from_utf8(bytes) {
        Ok(text) => (text.into(), true),
        Err(error) => (
            String::from_utf8_lossy(&bytes[..error.valid_up_to()]),
            false,
        ),
    }
}

/// As [`valid_utf8`].
fn valid_utf16(bytes: &[u8], unit_of: fn([u8; 2]) -> u16) -> (Cow<'_, str>, bool) {
    let (pairs, odd_byte) = bytes.as_chunks();
    let mut text = String::new();
    for decoded in char::decode_utf16(pairs.iter().copied().map(unit_of)) {
        let Ok(character) = decoded else {
            return (text.into(), false);
        };
        text.push(character);
    }
    (text.into(), odd_byte.is_empty())
}
