//! What is at the top of a directory besides its configuration. The directory may be a whole repository.

use std::path::Path;

use pennon_raft_store::command::Kind;

use super::{ENVIRONMENTS, EXPORTED, exported_kinds, stem};
use crate::failure::Failure;

/// The names of the other folders and configuration files. Fails if a folder is evidently meant to be read.
pub(super) fn find(root: &Path) -> Result<Vec<String>, Failure> {
    let mut ignored = Vec::new();
    // A link here is only named, and never read.
    for name in super::names(root, Path::new(""), true)? {
        let path = root.join(&name);
        if name == EXPORTED || exported_kinds(false).any(|spec| spec.plural == name) {
            continue;
        }
        if !path.is_dir() {
            ignored.extend(stem(&name).is_some().then_some(name));
            continue;
        }
        if let Some(place) = intended_place(&path, &name) {
            let text = format!("{} is not read, so its files would be lost", path.display());
            return Err(Failure::usage(text)
                .hint(format!("Move them to {place}, or out of this directory.")));
        }
        ignored.push(format!("{name}/"));
    }
    Ok(ignored)
}

fn intended_place(path: &Path, name: &str) -> Option<String> {
    let is_like = |kind: Kind, plural: &str| {
        name.eq_ignore_ascii_case(plural) || name.eq_ignore_ascii_case(kind.as_str())
    };
    if let Some(spec) = exported_kinds(false).find(|spec| is_like(spec.kind, spec.plural)) {
        return Some(format!("{}/", spec.plural));
    }
    if let Some(spec) = exported_kinds(true).find(|spec| is_like(spec.kind, spec.plural)) {
        return Some(format!("{ENVIRONMENTS}/ENV/{}/", spec.plural));
    }
    let is_environment = exported_kinds(true).any(|spec| path.join(spec.plural).is_dir());
    is_environment.then(|| format!("{ENVIRONMENTS}/{name}/"))
}
