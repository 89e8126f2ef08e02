//! Receives a leader's snapshot in chunks, and installs it.

use std::io;

use openraft::Snapshot;

use super::Raft;
use crate::consensus::rpc::{SnapshotChunk, SnapshotReply};
use crate::consensus::state_machine::{RaftSnapshot, SnapshotFile, read_meta};
use crate::model::command::ClusterId;
use crate::storage::snapshot_file::{SnapshotReceiver, SnapshotStore};

/// An unfinished transfer. Dropping it removes its file.
pub(super) struct Receiving {
    from: u64,
    version: u64,
    offset: u64,
    file: SnapshotReceiver,
}

enum Stored {
    Incomplete(SnapshotReply),
    Complete(RaftSnapshot),
}

impl Raft {
    pub(super) async fn receive(
        &self,
        from: u64,
        chunk: SnapshotChunk,
    ) -> Result<SnapshotReply, String> {
        // The lock goes with the work. If the leader gives up on a slow disk and sends the chunk again, that call waits
        // here, without taking another thread.
        let mut slot = self.receiving.clone().lock_owned().await;
        let snapshots = self.shared.snapshots.clone();
        let cluster = self.cluster;
        let vote = chunk.vote;
        let work = move || {
            let stored = store(&mut slot, &snapshots, cluster, from, &chunk)?;
            io::Result::Ok((stored, slot))
        };
        let stored = self.shared.blocking.run(work).await.flatten();
        // No other transfer begins until this snapshot is installed.
        let (stored, _slot) = stored.map_err(|why| why.to_string())?;
        let snapshot = match stored {
            Stored::Incomplete(reply) => return Ok(reply),
            Stored::Complete(snapshot) => snapshot,
        };
        self.check_agrees(&vote, snapshot.meta.last_log_id.into_iter())?;
        let installed = self.inner.install_full_snapshot(vote, snapshot).await;
        installed
            .map(|response| SnapshotReply::Done(response.vote))
            .map_err(|why| why.to_string())
    }
}

/// Writes one chunk. Blocks on the disk.
fn store(
    slot: &mut Option<Receiving>,
    snapshots: &SnapshotStore,
    cluster: ClusterId,
    from: u64,
    chunk: &SnapshotChunk,
) -> io::Result<Stored> {
    if chunk.offset == 0 {
        *slot = Some(Receiving {
            from,
            version: chunk.version,
            offset: 0,
            file: snapshots.receive()?,
        });
    }
    // A leader that lost its connection asks where to continue, or repeats a chunk.
    let transfer = slot
        .as_mut()
        .filter(|transfer| (transfer.from, transfer.version) == (from, chunk.version));
    let transfer = match transfer {
        Some(transfer) if transfer.offset == chunk.offset => transfer,
        Some(transfer) => return Ok(Stored::Incomplete(SnapshotReply::At(transfer.offset))),
        None => return Ok(Stored::Incomplete(SnapshotReply::At(0))),
    };
    transfer.file.push(&chunk.bytes)?;
    transfer.offset += chunk.bytes.len() as u64;
    let Some(transfer) = slot.take_if(|_| chunk.last) else {
        return Ok(Stored::Incomplete(SnapshotReply::More));
    };
    let snapshot = SnapshotFile {
        store: snapshots.clone(),
        version: transfer.file.finish().map_err(io::Error::other)?.version,
    };
    let meta = read_meta(cluster, &snapshot.open()?)?;
    Ok(Stored::Complete(Snapshot { meta, snapshot }))
}
