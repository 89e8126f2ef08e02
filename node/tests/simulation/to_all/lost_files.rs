//! The roster is stored in the event files, and can be lost with them.

use super::*;
use crate::event_loss::{delete_events, stop};

impl Fleet {
    /// Stops every node, deletes the event files of some, and starts some again.
    async fn restart(&mut self, losing: &[usize], starting: &[usize]) {
        for at in Vec::from_iter(self.running_nodes()) {
            stop(&mut self.cluster, at).await;
        }
        for at in losing {
            delete_events(&self.cluster.disks[*at]);
        }
        for at in starting {
            self.cluster.start_node(*at).await;
        }
        pause(60).await;
    }

    /// Every node's receipt and client list agree on whether clients may be missing.
    async fn assert_incomplete(&self, expected: bool) {
        for at in self.running_nodes() {
            let receipt = self.receipt(at).await;
            assert!(!says_to_all(&receipt), "n{at}: {receipt}");
            let is_incomplete = receipt["absent"]["incomplete"] == true;
            assert_eq!(is_incomplete, expected, "n{at}: {receipt}");
            let list = self.json(at, "clients").await;
            assert_eq!(list["others_incomplete"] == true, expected, "n{at}: {list}");
        }
    }
}

/// A client is cut off before the restart, and misses a disable after it.
async fn after_restart(losing: &[usize], starting: &[usize]) -> Fleet {
    let mut fleet = Fleet::start().await;
    let web = fleet.client("web", "n0", &fleet.client_token).await;
    fleet.cut_off("web");
    pause(UNTIL_STALE).await;
    fleet.restart(losing, starting).await;
    fleet.disable().await;
    assert!(serves_flag(&web));
    fleet
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_roster_that_every_node_lost_stays_incomplete_after_a_restart() {
    let mut fleet = after_restart(&[0, 1, 2], &[0, 1, 2]).await;
    fleet.assert_incomplete(true).await;
    fleet.restart(&[], &[0, 1, 2]).await;
    fleet.assert_incomplete(true).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_roster_that_one_node_lost_is_copied_again() {
    let fleet = after_restart(&[0], &[0, 1, 2]).await;
    fleet.assert_incomplete(false).await;
    fleet.assert_absent("/out_of_contact", json!(1)).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_roster_is_incomplete_while_one_voter_lost_it_and_another_is_down() {
    let mut fleet = after_restart(&[0], &[0, 1]).await;
    fleet.assert_incomplete(true).await;
    fleet.cluster.start_node(2).await;
    pause(10).await;
    fleet.assert_incomplete(false).await;
}
