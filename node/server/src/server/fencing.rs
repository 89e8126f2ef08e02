//! Stops the members of a cluster that `pennon recover --replace` has replaced, and keeps them stopped.
//!
//! Both sides call, because either may be at an address that the other does not know: a successor calls the old members, and
//! every node calls those of its voters and `--join` addresses that do not respond as members.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use pennon_cluster::peer::calls::{CALLER_ADDRESS, LostKillSwitchesCall, SuccessionCall};
use pennon_cluster::peer::messages::Succession;
use pennon_raft_store::command::{ClusterId, Kind};
use pennon_raft_store::tail::Tail;
use pennon_raft_store::values::LostKillSwitch;

use super::{BOOTSTRAP_MAX, INTRODUCTION_PAUSE, Shared};
use crate::core::Core;

const FILE: &str = "REPLACED";
/// The most writes that a report names.
const REPORTED_MAX: usize = 50;
/// A successor that has just started needs a few seconds before it can store a report.
const REPORT_ATTEMPTS: usize = 10;

/// The cluster that has replaced this node's.
#[derive(Clone)]
pub(super) struct Successor {
    cluster: ClusterId,
    /// The version up to which it has this cluster's writes.
    version: u64,
    /// The peer address of one of its members, if its call had one.
    address: Option<String>,
}

impl Shared {
    /// What this node's cluster has replaced, if anything.
    pub(super) fn own_succession(&self) -> Option<Succession> {
        let view = self.raft.get()?.view();
        let replaced = Vec::from_iter(view.replaced().map(|(cluster, old)| (cluster, old.version)));
        (!replaced.is_empty()).then(|| Succession {
            cluster: view.cluster(),
            replaced,
        })
    }

    pub(super) fn note_succession(&self, other: Option<Succession>, address: Option<String>) {
        let (Some(other), Some(own)) = (other, self.identity().cluster.map(ClusterId::new)) else {
            return;
        };
        let found = other.replaced.iter().find(|(cluster, _)| *cluster == own);
        if let Some(&(_, version)) = found.filter(|_| other.cluster != own) {
            self.successor.send_replace(Some(Successor {
                cluster: other.cluster,
                version,
                address,
            }));
        }
    }

    async fn exchange_successions(&self, address: &str) {
        let mut call = SuccessionCall {
            caller: self.own_succession(),
            tail: Tail::default(),
        };
        call.tail.set(&CALLER_ADDRESS, &self.member.peer);
        match self
            .greeter
            .succession(address, call, BOOTSTRAP_MAX / 2)
            .await
        {
            Ok(other) => self.note_succession(other, Some(address.into())),
            Err(why) => self.note_stranger(&why),
        }
    }

    /// Whether one of this node's cluster and the one at an address has replaced the other.
    pub(super) async fn is_succession(&self, address: &str, other: ClusterId) -> bool {
        self.exchange_successions(address).await;
        let mut replaced = self
            .own_succession()
            .into_iter()
            .flat_map(|own| own.replaced);
        self.successor.borrow().is_some() || replaced.any(|(cluster, _)| cluster == other)
    }

    /// Whether a node at a `--join` address belongs to a successor of this cluster.
    pub(super) async fn is_replaced(&self, cluster: ClusterId) -> bool {
        let calls = self.options.join.iter().map(|address| {
            let call = SuccessionCall {
                caller: None,
                tail: Tail::default(),
            };
            self.greeter.succession(address, call, BOOTSTRAP_MAX / 2)
        });
        let successions = join_all(calls).await.into_iter().flatten().flatten();
        successions
            .flat_map(|one| one.replaced)
            .any(|(replaced, _)| replaced == cluster)
    }

    /// The addresses at which a node of a predecessor or a successor may run.
    fn strangers(&self, core: &Core) -> BTreeSet<String> {
        let mut addresses = BTreeSet::from_iter(self.options.join.iter().cloned());
        addresses.extend(core.view().replaced().flat_map(|(_, old)| old.peers));
        let voters = core
            .status()
            .members
            .into_iter()
            .filter(|one| one.vote.counts());
        addresses.extend(voters.map(|one| one.member.peer));
        for probe in core
            .probes
            .borrow()
            .iter()
            .filter(|probe| probe.lag.is_some())
        {
            addresses.remove(&probe.member.member.peer);
        }
        addresses.remove(&self.member.peer);
        addresses
    }

    /// Waits until this node meets a successor of its cluster.
    pub(super) async fn meet_successor(&self) -> Successor {
        let mut successor = self.successor.subscribe();
        loop {
            let round = async {
                let addresses = self
                    .app
                    .core()
                    .map(|core| self.strangers(&core))
                    .unwrap_or_default();
                let calls = addresses
                    .iter()
                    .map(|address| self.exchange_successions(address));
                tokio::join!(join_all(calls), tokio::time::sleep(INTRODUCTION_PAUSE));
            };
            tokio::select! {
                biased;
                _ = successor.wait_for(Option::is_some) => {}
                () = round => {}
            }
            if let Some(found) = self.successor.borrow().clone() {
                return found;
            }
        }
    }

    /// Stops consensus and records why. Returns why the node stops.
    pub(super) async fn stop_replaced(&self, successor: Successor) -> String {
        self.app.drain();
        let mut text = format!(
            "this node's cluster was replaced by cluster {}, so the node stops for good and keeps its data. \
             To join that cluster, start it with an empty data directory.",
            successor.cluster
        );
        if let Some(core) = self.app.core() {
            core.raft.halt().await;
            text = format!("{text} {}", missing_writes(&core, successor.version).await);
        }
        self.write_marker(FILE, &text).await;
        if let Some(core) = self.app.core() {
            self.report_kill_switches(&core, &successor).await;
        }
        text
    }

    /// Tells the successor of the kill switches that it may lack.
    async fn report_kill_switches(&self, core: &Core, successor: &Successor) {
        let view = core.view();
        let policies = view
            .all_objects()
            .filter(|(id, _)| id.kind() == Kind::Policy);
        let lost = Vec::from_iter(policies.filter_map(|(policy, _)| {
            let record = view
                .kill_switch(policy)
                .filter(|record| record.version > successor.version)?;
            Some(build!(LostKillSwitch {
                environment: policy.environment()?.to_string(),
                flag: policy.key().into(),
                record: record.to_string()
            }))
        }));
        let Some(address) = successor.address.as_ref().filter(|_| !lost.is_empty()) else {
            return;
        };
        let report = LostKillSwitchesCall {
            cluster: view.cluster(),
            lost,
        };
        for _ in 0..REPORT_ATTEMPTS {
            if self
                .greeter
                .report_lost(address, successor.cluster, report.clone(), BOOTSTRAP_MAX)
                .await
            {
                return;
            }
            tokio::time::sleep(INTRODUCTION_PAUSE).await;
        }
        tracing::error!(lost = ?report.lost, "cannot report these kill switches to the new cluster; repeat them there");
    }

    /// Refuses the data directory of a cluster that was replaced.
    pub(super) async fn check_not_replaced(&self) -> Result<(), String> {
        match self.read_marker(FILE).await? {
            Some(text) if text.is_empty() => Err("this node's cluster was replaced".into()),
            text => text.map_or(Ok(()), Err),
        }
    }
}

async fn missing_writes(core: &Core, version: u64) -> String {
    let lines = core.consult(|changes| changes.lines(None, None, REPORTED_MAX + 1));
    let mut lines = match lines.await {
        Ok(lines) => lines,
        Err(why) => return format!("Its writes after version {version} cannot be read: {why}"),
    };
    lines.retain(|line| line.change.version.get() > version);
    if lines.is_empty() {
        return "That cluster has all writes that this node has applied.".into();
    }
    let named = lines.iter().take(REPORTED_MAX).map(|line| {
        let change = &line.change;
        format!(
            "{} at version {} by {}",
            change.object,
            change.version,
            change.origin.actor.escape_debug()
        )
    });
    let more = match lines.len() > REPORTED_MAX {
        true => "; and more",
        false => "",
    };
    format!(
        "That cluster may lack these writes after version {version}, newest first: {}{more}. \
         To read them, recover this directory without --replace and run pennon audit.",
        Vec::from_iter(named).join("; ")
    )
}
