//! Appends events to one NDJSON file per day and node.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use jiff::Timestamp;
use pennon_raft_store::exposures::Event;
use serde::Deserialize;

/// More than the longest line.
const TAIL_LEN: u64 = 16 << 10;

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Directory {
    directory: PathBuf,
}

impl Directory {
    /// Returns once the events are durable.
    pub(super) fn append(&self, events: &[Event], node: u64, now_ms: u64) -> io::Result<()> {
        let day = Timestamp::from_millisecond(now_ms as i64)
            .unwrap_or_default()
            .strftime("%F");
        fs::create_dir_all(&self.directory)?;
        let mut file = File::options()
            .create(true)
            .read(true)
            .append(true)
            .open(self.directory.join(format!("events-{day}-{node}.ndjson")))?;
        // An earlier attempt may have timed out and still be writing.
        file.try_lock()?;
        // A crash can leave part of a line. It was not checkpointed, so it is sent again.
        let len = file.metadata()?.len();
        let mut tail = vec![0; len.min(TAIL_LEN) as usize];
        file.read_exact_at(&mut tail, len.saturating_sub(TAIL_LEN))?;
        file.set_len(len - tail.iter().rev().take_while(|byte| **byte != b'\n').count() as u64)?;
        file.write_all(
            events
                .iter()
                .map(|event| super::line(event) + "\n")
                .collect::<String>()
                .as_bytes(),
        )?;
        file.sync_data()?;
        File::open(&self.directory)?.sync_all()
    }
}
