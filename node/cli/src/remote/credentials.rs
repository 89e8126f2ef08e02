//! The sign-ins of `pennon login`, by node URL. A token is sent only to the URLs that it was obtained for.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::failure::Failure;
use crate::output::replacement::Replacement;

fn file() -> Option<PathBuf> {
    let configured = std::env::var_os("XDG_CONFIG_HOME")
        .filter(|path| !path.is_empty())
        .map(PathBuf::from);
    Some(
        configured
            .or_else(|| Some(std::env::home_dir()?.join(".config")))?
            .join("pennon/credentials.json"),
    )
}

/// A missing or damaged file only means signing in again.
fn read() -> BTreeMap<String, String> {
    file()
        .and_then(|file| serde_json::from_str(&pennon_client::read_text(&file).ok()?).ok())
        .unwrap_or_default()
}

pub(crate) fn find(urls: &[String]) -> Option<String> {
    let all = read();
    let mut tokens = urls.iter().map(|url| all.get(url.trim_end_matches('/')));
    let first = tokens.next()??;
    tokens
        .all(|token| token == Some(first))
        .then(|| first.clone())
}

/// `None` forgets the sign-in.
pub(crate) fn store(urls: &[String], token: Option<&str>) -> Result<(), Failure> {
    let mut all = read();
    for url in urls.iter().map(|url| url.trim_end_matches('/')) {
        match token {
            Some(token) => all.insert(url.into(), token.into()),
            None => all.remove(url),
        };
    }
    let file =
        file().ok_or_else(|| Failure::usage("set HOME or XDG_CONFIG_HOME to store the sign-in"))?;
    replace(&file, &serde_json::json!(all).to_string())
        .map_err(|why| Failure::unwritable(&file, &why))
}

fn replace(file: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(file.parent().unwrap_or(file))?;
    let temporary = file.with_extension(std::process::id().to_string());
    let new = Replacement::private(file, &temporary)?;
    new.file().write_all(text.as_bytes())?;
    new.commit()
}
