//! Stops a node that meets a running member whose release does not support the [floor].

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use pennon_cluster::cluster::floor::{self, GREETING_MAX, OldMember};
use pennon_raft_store::backup::stored_level;
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::level::FLOOR;

use super::Shared;

impl Shared {
    /// Greets the `--join` addresses before the log is opened, so that the data directory stays as the old release left it.
    pub(super) async fn check_releases(&self) -> Result<(), String> {
        let ours = self.identity().cluster.map(ClusterId::new);
        let addresses = self.options.join.iter();
        let mut greetings: FuturesUnordered<_> = addresses
            .filter(|address| **address != self.member.peer)
            .map(|address| self.greeter.hello(address, GREETING_MAX))
            .collect();
        let mut hellos = Vec::new();
        while let Some(greeting) = greetings.next().await {
            let Ok(hello) = greeting else {
                continue;
            };
            // `check_neighbours` deals with the nodes of another cluster.
            if ours.is_some() && hello.cluster != ours {
                continue;
            }
            // An ordinary restart does not wait for the silent members.
            if floor::is_reached(&hello) {
                return Ok(());
            }
            hellos.push(hello);
        }
        let Err(old) = floor::check_members(&hellos) else {
            return Ok(());
        };
        // A member that missed the upgrade must not keep the upgraded ones from starting after an outage.
        if self.has_stored_floor().await {
            return Ok(());
        }
        Err(old.to_string())
    }

    async fn has_stored_floor(&self) -> bool {
        let disk = self.store.disk.clone();
        let identity = self.identity();
        let read = move || stored_level(disk.as_ref(), &identity);
        // A directory without a readable state has not reached the floor.
        matches!(self.store.blocking.run(read).await, Ok(Ok(level)) if level >= FLOOR)
    }

    /// Waits for consensus to start, and then for the floor.
    pub(super) async fn reach_floor(&self) -> Result<(), OldMember> {
        // This node holds the sender, so the wait cannot fail.
        let _ = self.core_ready.subscribe().wait_for(|ready| *ready).await;
        match self.app.core() {
            Some(core) => floor::reach(&core.membership).await,
            None => Ok(()),
        }
    }

    /// Stops consensus at once, because an orderly shutdown takes long enough for an election. Returns why the node stops.
    pub(super) async fn stop_beside(&self, old: OldMember) -> String {
        if let Some(raft) = self.raft.get() {
            raft.shutdown().await;
        }
        old.to_string()
    }
}
