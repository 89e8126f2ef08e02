//! The client's token. One that comes from a file is read again when a node rejects it.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;

use crate::error::Error;
use crate::net::http1::bearer;
use crate::platform::logging::emit;
use crate::platform::text_file::read_text;

/// How often the file is read while the token stays rejected.
const READ_INTERVAL: Duration = Duration::from_secs(1);
const FILE_LEN_MAX: u64 = 64 << 10;

#[derive(Clone, Default)]
pub(crate) struct Token {
    header: Option<HeaderValue>,
    source: Option<Source>,
    read_at: Duration,
    /// Whether the last read failed, so that it is logged once.
    is_unreadable: bool,
}

/// Gives the latest text of a token that is replaced before it expires. With `None`, the first text is used.
#[doc(hidden)]
#[derive(Clone)]
pub struct RenewedToken(Arc<dyn Fn() -> Option<String> + Send + Sync>);

#[allow(missing_docs, reason = "only for the CLI")]
impl RenewedToken {
    pub fn new(current: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(current))
    }

    pub fn current(&self) -> Option<String> {
        (self.0)()
    }
}

impl fmt::Debug for RenewedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RenewedToken(…)")
    }
}

/// Where a later text of the token comes from.
#[derive(Clone)]
enum Source {
    File(PathBuf),
    Renewed(RenewedToken),
}

impl Token {
    pub(crate) fn renewed_by(self, renewed: RenewedToken) -> Token {
        Token {
            source: Some(Source::Renewed(renewed)),
            ..self
        }
    }

    pub(crate) fn from_text(text: &str) -> Result<Token, Error> {
        Ok(Token {
            header: Some(bearer(trimmed(text))?),
            ..Token::default()
        })
    }

    /// An empty file gives no token yet.
    pub(crate) fn from_file(path: &Path) -> Result<Token, Error> {
        // Absolute, because daemons change their directory. A pipe can be read only once.
        let file = std::path::absolute(path).ok().filter(|path| path.is_file());
        Ok(Token {
            header: read(path)?,
            source: file.map(Source::File),
            ..Token::default()
        })
    }

    /// The `Authorization` header.
    pub(crate) fn header(&self) -> Option<&HeaderValue> {
        self.header.as_ref()
    }

    /// When to read the file next if the token stays rejected.
    pub(crate) fn reload_at(&self) -> Option<Duration> {
        let at = self.read_at.saturating_add(READ_INTERVAL);
        self.source.as_ref().map(|_| at)
    }

    /// Reads the file again, and returns whether the token changed.
    pub(crate) fn reload(&mut self, now: Duration) -> bool {
        let header = match &self.source {
            None => return false,
            Some(Source::File(path)) => {
                let empty = || Error::settings(format!("token file {path:?} is empty"));
                read(path).and_then(|header| header.ok_or_else(empty))
            }
            Some(Source::Renewed(renewed)) => match renewed.current() {
                Some(text) => bearer(trimmed(&text)),
                None => Err(Error::settings("the token cannot be renewed")),
            },
        };
        self.read_at = now;
        let was_unreadable = std::mem::replace(&mut self.is_unreadable, header.is_err());
        match header {
            Ok(header) => self.header.replace(header) != self.header,
            Err(error) => {
                if !was_unreadable {
                    emit!(warn, "keeping the previous token: {error}");
                }
                false
            }
        }
    }
}

fn trimmed(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}

/// Reads a token file as an `Authorization` header.
fn read(path: &Path) -> Result<Option<HeaderValue>, Error> {
    let text = std::fs::metadata(path).and_then(|file| match file.len() {
        0..=FILE_LEN_MAX => read_text(path),
        _ => Err(io::Error::other("it is too large for a token")),
    });
    let what = format!("token file {path:?}");
    let text = text.map_err(|e| Error::settings(format!("{what} cannot be read: {e}")))?;
    match trimmed(&text) {
        "" => Ok(None),
        token => bearer(token).map(Some).map_err(|error| error.during(&what)),
    }
}
