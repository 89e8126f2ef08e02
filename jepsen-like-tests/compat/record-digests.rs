//! Prints the level, version and digest of a data directory or a backup. `record-digests` builds it against 0.7.0.

use std::path::PathBuf;
use std::sync::Arc;

use pennon_raft_store::backup::{Backup, Remains, Source};
use pennon_raft_store::disk::{Disk, RealDisk};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let path = PathBuf::from(std::env::args().nth(1).ok_or("usage: record-digests PATH")?);
    let disk: Arc<dyn Disk>;
    let backup;
    let source = if path.is_dir() {
        disk = Arc::new(RealDisk::new(&path)?);
        Source::Node(&disk)
    } else {
        let folder = RealDisk::read_only(path.parent().ok_or("no folder")?);
        backup = Backup::open(&folder, "backup")?;
        Source::Backup(&backup)
    };
    let remains = Remains::read(&source)?;
    let machine = remains.machine();
    let digest = machine.digest();
    println!("{} {} {digest}", machine.level(), machine.version());
    Ok(())
}
