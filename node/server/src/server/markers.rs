//! Files that keep a node from starting again, each with its reason.

use std::io;
use std::sync::atomic::Ordering;

use pennon_raft_store::disk::{Disk, Open};

use super::Shared;

const TEXT_LEN_MAX: usize = 32 << 10;

impl Shared {
    /// Notes that the node would stop again after a restart.
    pub(super) fn bar(&self) {
        self.is_barred.store(true, Ordering::Relaxed);
    }

    pub(super) async fn write_marker(&self, name: &'static str, text: &str) {
        self.bar();
        let (disk, text) = (self.store.disk.clone(), text.to_owned());
        let stored = self.store.blocking.run(move || store(&*disk, name, &text));
        if let Err(why) = stored.await.flatten() {
            tracing::error!(%why, "cannot write the file {name}; do not start this node again");
        }
    }

    pub(super) async fn read_marker(&self, name: &'static str) -> Result<Option<String>, String> {
        let disk = self.store.disk.clone();
        let loaded = self.store.blocking.run(move || load(&*disk, name));
        match loaded.await.flatten() {
            Ok(text) => {
                self.bar();
                Ok(Some(text))
            }
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(why) => Err(format!("cannot read the file {name}: {why}")),
        }
    }
}

fn store(disk: &dyn Disk, name: &str, text: &str) -> io::Result<()> {
    let file = disk.open(name, Open::CreateOrOpen)?;
    // The name is what counts, and may fit on a disk that has no room for the text.
    disk.sync_dir("")?;
    file.write_at(text.as_bytes(), 0)?;
    file.sync_all()
}

fn load(disk: &dyn Disk, name: &str) -> io::Result<String> {
    let mut bytes = vec![0; TEXT_LEN_MAX];
    let len = disk.open(name, Open::Existing)?.read_at(&mut bytes, 0)?;
    Ok(String::from_utf8_lossy(&bytes[..len]).into_owned())
}
