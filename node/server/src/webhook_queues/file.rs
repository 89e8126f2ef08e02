//! One file per queue: JSON behind the format tag, length and checksum of `codec`.

use std::io;

use pennon_raft_store::codec;
use pennon_raft_store::disk::{Disk, Open, read_whole};
use pennon_raft_store::values::Webhook;
use xxhash_rust::xxh3::xxh3_64;

use super::{QueueId, Record};

const FORMAT: u8 = 1;
const DIRECTORY: &str = Webhook::QUEUE_DIRECTORY;
const SUFFIX: &str = ".queue";

/// A key can be too long for a file name.
fn path(id: &QueueId) -> String {
    let hash = xxh3_64(id.key.as_bytes());
    format!("{DIRECTORY}/{}-{hash:016x}{SUFFIX}", id.since_version)
}

/// A damaged file is skipped: peers have copies, and the checkpoint is before all of its events.
pub(super) fn load(disk: &dyn Disk) -> io::Result<Vec<Record>> {
    if !disk.exists(DIRECTORY)? {
        return Ok(Vec::new());
    }
    let read = |path: &str| -> io::Result<Record> {
        let file = disk.open(path, Open::Existing)?;
        let bytes = read_whole(&*file, codec::BODY_LEN_MAX as u64)?;
        let json: String = codec::decode(FORMAT, &bytes).map_err(io::Error::other)?;
        Ok(serde_json::from_str(&json)?)
    };
    let mut records = Vec::new();
    for name in disk.list(DIRECTORY)? {
        let path = format!("{DIRECTORY}/{name}");
        match name.ends_with(SUFFIX).then(|| read(&path)) {
            Some(Ok(record)) => records.push(record),
            Some(Err(why)) => tracing::warn!(path, %why, "ignoring an unreadable webhook queue"),
            None => {}
        }
    }
    Ok(records)
}

pub(super) fn save(disk: &dyn Disk, record: &Record) -> io::Result<()> {
    let bytes = codec::encode(FORMAT, &serde_json::to_string(record)?).map_err(io::Error::other)?;
    if !disk.exists(DIRECTORY)? {
        disk.create_dir_all(DIRECTORY)?;
        disk.sync_dir("")?;
    }
    let temporary = format!("{DIRECTORY}/next");
    let file = disk.open(&temporary, Open::CreateOrOpen)?;
    file.set_len(0)?;
    file.write_at(&bytes, 0)?;
    file.sync_all()?;
    disk.rename(&temporary, &path(&record.id))?;
    disk.sync_dir(DIRECTORY)
}

pub(super) fn remove(disk: &dyn Disk, id: &QueueId) -> io::Result<()> {
    match disk.remove(&path(id)) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use pennon_raft_store::disk::MemoryDisk;

    use super::*;

    const FROZEN: &str = r#"{"id":{"key":"chat","since_version":3},"cluster":"c","revision":[2,9],"queue":{"cursor":8,"deliveries":[{"message":{"id":"a","event":"change.applied","version":6,"body":"{}","audience":1},"state":"failed","attempts":10,"failure":{"first_ms":1,"last_ms":2,"error":"e"},"is_overtaken":true},{"message":{"id":"b","event":"change.applied","version":7,"body":"{}","audience":1},"state":{"rejected":{"step":1,"due_ms":5}},"attempts":1,"failure":null,"is_overtaken":false},{"message":{"id":"c","event":"change.applied","version":8,"body":"{}","audience":1},"state":"queued","attempts":0,"failure":null,"is_overtaken":false}],"is_disabled":true,"missed":{"dropped":1,"history_gaps":2,"first_version":4},"configured":3,"unreadable":null,"streak":1,"paused_until_ms":6,"throttled_until_ms":7}}"#;

    #[test]
    fn format_1_is_frozen() {
        let disk = MemoryDisk::new();
        let record: Record = serde_json::from_str(FROZEN).unwrap();
        save(&disk, &record).unwrap();
        let file = disk.open(&path(&record.id), Open::Existing).unwrap();
        let bytes = read_whole(&*file, 1 << 20).unwrap();
        assert_eq!(bytes, codec::encode(1, &FROZEN).unwrap());
        assert_eq!(load(&disk).unwrap(), [record]);
    }

    #[test]
    fn a_damaged_file_does_not_affect_the_others() {
        let disk = MemoryDisk::new();
        let first: Record = serde_json::from_str(FROZEN).unwrap();
        let mut second = first.clone();
        second.id.since_version += 1;
        save(&disk, &first).unwrap();
        save(&disk, &second).unwrap();
        let file = disk.open(&path(&first.id), Open::Existing).unwrap();
        file.write_at(b"?", 40).unwrap();
        assert_eq!(load(&disk).unwrap(), [second]);
    }
}
