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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sinks::testing::{TIME_MS, outcomes};

    fn ids(file: &std::path::Path) -> Vec<String> {
        let id = |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["id"].to_string();
        fs::read_to_string(file).unwrap().lines().map(id).collect()
    }

    #[test]
    fn each_day_and_node_has_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().join("new");
        let sink = Directory { directory };
        sink.append(&outcomes(0..1), 7, TIME_MS).unwrap();
        sink.append(&outcomes(1..2), 7, TIME_MS + 1).unwrap();
        sink.append(&outcomes(2..3), 8, TIME_MS + 86_400_000)
            .unwrap();
        let file = |name| sink.directory.join(format!("events-{name}.ndjson"));
        assert_eq!(ids(&file("2023-11-14-7")), [r#""0""#, r#""1""#]);
        assert_eq!(ids(&file("2023-11-15-8")), [r#""2""#]);
    }

    #[test]
    fn a_torn_line_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("events-2023-11-14-7.ndjson");
        fs::write(&file, "{\"id\": \"whole\"}\n{\"id\": \"to").unwrap();
        let directory = folder.path().into();
        Directory { directory }
            .append(&outcomes(0..1), 7, TIME_MS)
            .unwrap();
        assert_eq!(ids(&file), [r#""whole""#, r#""0""#]);
    }
}
