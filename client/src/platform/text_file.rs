//! Reads text files as editors and shells save them.

use std::io;
use std::path::Path;

/// Reads a token or other text file in UTF-8, or in UTF-16 if a byte order mark says so.
///
/// # Errors
/// The file cannot be read or has another encoding.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    match pennon_evaluator::decode_text(&std::fs::read(path)?) {
        Ok(text) => Ok(text.into_owned()),
        Err(why) => Err(io::Error::new(io::ErrorKind::InvalidData, why)),
    }
}
