//! Before its feature level is raised, every archived state has the digest that 0.7.0 computes for it.
//!
//! A running node raises the level at once, so this reads the states as `pennon recover` does.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use pennon_raft_store::backup::{Backup, Remains, Source};
use pennon_raft_store::disk::{Disk, RealDisk};

use super::Released;

/// Each line has an archive, a data directory or backup in it, and then the level, version and digest of that state.
const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/compat/digests.txt");

fn describe(source: &Source<'_>) -> String {
    let remains = Remains::read(source).unwrap();
    let machine = remains.machine();
    let digest = machine.digest();
    format!("{} {} {digest}", machine.level(), machine.version())
}

fn read_state(path: &Path) -> String {
    if path.is_dir() {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(path).unwrap());
        return describe(&Source::Node(&disk));
    }
    let disk = RealDisk::read_only(path.parent().unwrap());
    let name = path.file_name().unwrap().to_str().unwrap();
    describe(&Source::Backup(&Backup::open(&disk, name).unwrap()))
}

#[test]
fn every_data_directory_and_backup_has_its_recorded_digest() {
    let mut unpacked = BTreeMap::new();
    let lines = std::fs::read_to_string(RECORDED).unwrap().leak().lines();
    for line in lines {
        let (archive, rest) = line.split_once(' ').unwrap();
        let (name, recorded) = rest.split_once(' ').unwrap();
        let released = unpacked
            .entry(archive)
            .or_insert_with(|| Released::unpack(archive));
        let state = read_state(&released.path(name));
        assert_eq!(state, recorded, "{name} in {archive}");
    }
    assert_eq!(unpacked.len(), 10, "an archive has no digests");
}
