//! One more record in a valid backup, which has the format of a snapshot.
//!
//! This reaches the records of deletions and creations, whose decoders are private. The backup must either be refused
//! with a reason, or open with the same digest and serve every environment.

use std::sync::Arc;

use pennon_raft_store::backup::Backup;
use pennon_raft_store::codec;
use pennon_raft_store::disk::MemoryDisk;
use pennon_raft_store::snapshot_file::SnapshotStore;

use super::commands::{machine, sealed};
use crate::targets::{Seen, USING_PATTERNS, snapshots};

const FORMAT: u8 = 1;
const DELETIONS_TAG: [u8; 4] = [0xff; 4];
const CREATION_TAG: [u8; 4] = [0xfe; 4];

pub(crate) fn backup(input: &[u8], seen: &mut Seen) {
    let mut record = input.to_vec();
    if let Some((&mut (DELETIONS_TAG | CREATION_TAG), body)) = record.split_first_chunk_mut() {
        sealed(body);
    }
    let (disk, path) = backup_with(&record);
    USING_PATTERNS.bounds(record.len(), || match Backup::open(&disk, &path) {
        Ok(backup) => {
            seen.note("opened");
            let opened = backup.machine();
            assert_eq!(opened.digest(), machine().digest());
            for environment in opened.environments() {
                opened.event_epoch(environment.as_str());
                if let Some(config) = opened.config_snapshot(environment) {
                    snapshots::loaded(&config, seen);
                }
            }
        }
        Err(why) => {
            assert!(!why.to_string().is_empty());
            seen.note("refused");
        }
    });
}

fn backup_with(last_record: &[u8]) -> (MemoryDisk, String) {
    // A membership in openraft's layout: no log id, no voters and no nodes.
    let membership = (None::<()>, Vec::<()>::new(), Vec::<()>::new());
    let header = codec::encode(FORMAT, &(machine().head(), membership)).unwrap();
    let version = machine().version().get();
    let disk = MemoryDisk::new();
    let store = SnapshotStore::open(Arc::new(disk.clone())).unwrap();
    let mut writer = store.create(version, &header).unwrap();
    for record in machine().records() {
        writer.push(&snapshots::to_positional(&record)).unwrap();
    }
    writer.push(last_record).unwrap();
    writer.finish().unwrap();
    (disk, format!("snapshots/{version:020}.snap"))
}

pub(crate) fn records() -> Vec<Vec<u8>> {
    let deletions = codec::encode(FORMAT, &("e", 3_u32)).unwrap();
    let creation = codec::encode(FORMAT, &("f", (1_000_u64, "actor"))).unwrap();
    let deletions = [&DELETIONS_TAG[..], &deletions].concat();
    let creation = [&CREATION_TAG[..], &creation].concat();

    // If the tags or layouts above were wrong, the fuzzer would test only refusals.
    let open = |record: &[u8]| {
        let (disk, path) = backup_with(record);
        Backup::open(&disk, &path).unwrap()
    };
    assert_eq!(open(&deletions).machine().event_epoch("e"), 6);
    assert_eq!(
        open(&creation).machine().creation("f").unwrap().at_ms,
        1_000
    );
    vec![deletions, creation]
}
