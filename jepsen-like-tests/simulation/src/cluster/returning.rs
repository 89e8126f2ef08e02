//! Nodes that come back different: from an older volume, as a copy, at another address, or without their events.

use jepsen_like_tests::Result;
use pennon_raft_store::disk::{Disk, MemoryDisk};
use pennon_raft_store::exposures::LossCause;

use super::{Cluster, Member, PEER};
use crate::host::Host;
use crate::universe::Power;

/// A peer port that is in nobody's `--join`.
const OTHER_PEER: u16 = PEER + 1;

/// What these faults remember.
#[derive(Default)]
pub(super) struct Returns {
    /// A node, and the copy of its volume that will be put back.
    volume: Option<(usize, MemoryDisk)>,
    pub(super) volumes_restored: u64,
    /// A node, and the process that runs on a copy of its directory.
    copy: Option<(usize, Member)>,
    copies: u64,
    events_deleted_ms: u64,
}

impl Cluster {
    /// Whether every node runs, and no member is being replaced.
    fn is_calm(&self) -> bool {
        let runs = |member: &Member| member.host.is_up() && member.id.is_some();
        self.is_whole() && self.rolling.is_empty() && self.members.iter().all(runs)
    }

    /// The disk of a running node as it is now.
    fn image(&self, at: usize) -> Option<MemoryDisk> {
        let disk = self.members[at].disk.as_ref().filter(|_| self.is_calm())?;
        Some(disk.memory().copy())
    }

    pub(crate) fn copy_volume(&mut self, at: usize) {
        if self.leader() != Some(at) {
            self.returns.volume = self.image(at).map(|image| (at, image));
        }
    }

    /// Spares a leader, without whose entries the others could elect a node that lacks acknowledged writes.
    pub(crate) fn restore_volume(&mut self, at: usize, now_ms: u64) {
        let Some((_, image)) = self.returns.volume.take_if(|(of, _)| *of == at) else {
            return;
        };
        if self.is_calm() && self.leader().is_some_and(|leader| leader != at) {
            self.end(at, Power::NoProcess, now_ms);
            self.members[at].memory = image;
            self.returns.volumes_restored += 1;
            self.universe.count("fault volume", 1);
        }
    }

    pub(crate) fn start_copy(&mut self, at: usize) {
        if let (None, Some(image)) = (&self.returns.copy, self.image(at)) {
            self.returns.copies += 1;
            let name = format!("copy{}", self.returns.copies);
            let host = Host::new(&self.universe, &name, self.parameters.seed);
            self.returns.copy = Some((at, Member::new(host, image, 0)));
        }
    }

    pub(super) fn tick_copy(&mut self) -> Result<()> {
        let Some((at, copy)) = &mut self.returns.copy else {
            return Ok(());
        };
        if copy.start_at_ms.is_some() {
            copy.start(*at, &self.parameters, &self.universe)?;
        }
        copy.host.tick();
        if copy.handle.told().failed.is_some() {
            self.end_copy();
        }
        Ok(())
    }

    /// By now the copy must have stopped by itself.
    pub(crate) fn end_copy(&mut self) {
        let Some((at, mut copy)) = self.returns.copy.take() else {
            return;
        };
        let failed = copy.handle.told().failed.clone();
        copy.host.end(Power::NoProcess);
        match failed {
            Some(why) if why.contains("is a copy") => self.universe.count("fault copy", 1),
            other => {
                let wrong = format!("a copy of n{at} did not stop as one: {other:?}");
                self.seen.wrong.push(wrong);
            }
        }
    }

    /// Moves this node, or the one that has moved before back: `--join` must still lead to a majority.
    pub(crate) fn move_node(&mut self, at: usize, now_ms: u64) -> bool {
        let moved = self.members.iter().position(|one| one.peer_port != PEER);
        let (at, port) = moved.map_or((at, OTHER_PEER), |moved| (moved, PEER));
        self.members[at].peer_port = port;
        self.end(at, Power::NoProcess, now_ms);
        true
    }

    /// Kills a node and deletes its event files. False if it had none.
    pub(crate) fn delete_events(&mut self, at: usize, now_ms: u64) -> bool {
        self.end(at, Power::NoProcess, now_ms);
        self.returns.events_deleted_ms = now_ms;
        // A copy has none of the disk's other faults.
        let disk = self.members[at].memory.copy();
        let names = disk.list("exposures").unwrap_or_default();
        let removed = |name| disk.remove(&format!("exposures/{name}")).is_ok();
        let is_deleted = !names.is_empty() && names.iter().all(removed);
        let is_durable = disk.sync_dir("exposures").is_ok();
        self.members[at].memory = disk;
        is_deleted && is_durable
    }

    /// When event files were last deleted, if every node marks results as incomplete; else 0.
    pub(crate) fn stated_gap_ms(&self) -> u64 {
        let states_gap = |at| {
            let store = self.app(at)?.core()?.exposures().store().ok()?;
            let mut losses = store.losses("", None).into_iter();
            losses.find(|loss| loss.cause == LossCause::Damage)
        };
        match (0..self.members.len()).all(|at| states_gap(at).is_some()) {
            true => self.returns.events_deleted_ms,
            false => 0,
        }
    }
}
