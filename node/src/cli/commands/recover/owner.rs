//! Gives what root has recovered to the user of the service.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

/// If root runs this, the new directory gets the owner of the survivor, or else keeps its own or gets its parent's.
pub(super) fn hand_over(data: &Path, survivor: Option<&Path>) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let parent = data.join("..");
    for model in survivor.into_iter().chain([data, &parent]) {
        let owner = model.metadata()?;
        if owner.uid() != 0 {
            // Reading a survivor can add a file to its log.
            let mut directories = survivor
                .filter(|path| *path == model)
                .into_iter()
                .chain([data]);
            return directories.try_for_each(|path| change_owner(&path.canonicalize()?, &owner));
        }
    }
    Ok(())
}

/// Follows no link.
fn change_owner(path: &Path, owner: &Metadata) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        for entry in path.read_dir()? {
            change_owner(&entry?.path(), owner)?;
        }
    }
    lchown(path, Some(owner.uid()), Some(owner.gid()))
}
