//! Decodes text as editors and shells save it.

use std::borrow::Cow;

/// Bytes that are neither UTF-8 nor UTF-16.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid text encoding at line {line}; save it as UTF-8")]
pub struct EncodingError {
    line: usize,
}

/// Decodes UTF-8 or UTF-16 and drops a byte order mark. UTF-16 without one must start with ASCII.
///
/// # Errors
/// Any other encoding: legacy code pages cannot be told apart.
///
/// ```
/// use pennon_evaluator::decode_text;
/// for saved in [&b"{}"[..], b"\xef\xbb\xbf{}", b"\xff\xfe{\0}\0", b"\xfe\xff\0{\0}", b"{\0}\0"] {
///     assert_eq!(decode_text(saved).unwrap(), "{}");
/// }
/// assert!(decode_text(b"a\nK\xf6ln").unwrap_err().to_string().contains("line 2"));
/// ```
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    match bytes {
        [0xff, 0xfe, rest @ ..] | rest @ [1..0x80, 0, ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] | rest @ [0, 1..0x80, ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => str::from_utf8(rest)
            .map(Cow::Borrowed)
            .map_err(|error| after(&rest[..error.valid_up_to()])),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'static, str>, EncodingError> {
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for decoded in char::decode_utf16(pairs.iter().copied().map(unit)) {
        match decoded {
            // NUL characters mean UTF-32 or binary data.
            Ok('\0') | Err(_) => return Err(after(text.as_bytes())),
            Ok(character) => text.push(character),
        }
    }
    match rest {
        [] => Ok(text.into()),
        _ => Err(after(text.as_bytes())),
    }
}

fn after(valid: &[u8]) -> EncodingError {
    EncodingError {
        line: valid.split(|byte| *byte == b'\n').count(),
    }
}
