//! How a node comes to belong to a cluster: it forms one with others, is taken in, or was there before.
//!
//! What must hold: a directory belongs to one cluster for ever; the cluster's id is durable before this
//! node says anything in its name. Whatever may mend itself is waited for, and said; what only a person
//! can mend ends the node.
//!
//! Left out: who forms which cluster (`cluster/bootstrap.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use pennon_cluster::auth::AdminTokens;
use pennon_cluster::cluster::bootstrap::{Decision, Hello, Invitation, decide};
use pennon_cluster::net::BoxFuture;
use pennon_cluster::peer::calls::{CALLER_ADDRESS, SuccessionCall};
use pennon_cluster::peer::messages::Succession;
use pennon_cluster::peer::{Answering, Handler, PeerError};
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::identity::Identity;
use pennon_raft_store::log::OpenError;
use pennon_raft_store::raft::{Member, Raft};
use rand::RngExt;
use rand::rngs::StdRng;

use super::{BOOTSTRAP_MAX, Shared};

/// An invited node creates and syncs its log before it answers, and starts over if the request is abandoned. With a
/// deadline shorter than that work, a cluster on a slow disk would never form.
const INVITATION_MAX: Duration = Duration::from_secs(15);

impl Shared {
    /// Says, once, that another node was given another admin token file: only a person can mend that.
    pub(super) fn note_stranger(&self, why: &PeerError) {
        if matches!(why, PeerError::Stranger(_)) && self.app.waiting_for(why.to_string()) {
            tracing::warn!("{why}");
        }
    }

    /// A directory of one cluster among nodes of another is a mistake that only a person can mend.
    pub(super) async fn check_neighbours(&self) -> Result<(), String> {
        let Some(ours) = self.identity().cluster.map(ClusterId::new) else {
            return Ok(());
        };
        for address in self
            .options
            .join
            .iter()
            .filter(|address| **address != self.member.peer)
        {
            let Ok(hello) = self.greeter.hello(address, BOOTSTRAP_MAX).await else {
                continue;
            };
            if hello.cluster == Some(ours) {
                self.check_level(&hello)?;
            }
            if let Some(theirs) = hello
                .cluster
                .filter(|theirs| *theirs != ours && hello.formed)
                && !self.is_succession(address, theirs).await
            {
                self.bar();
                return Err(format!(
                    "this data directory belongs to cluster {ours}, but {} at {address} belongs to \
                     cluster {theirs}: start this node with its data directory from that cluster, \
                     or with an empty one and add it as a new member",
                    hello.member.name
                ));
            }
        }
        Ok(())
    }

    /// A cluster that has gone beyond this release has no place for this node until it is upgraded.
    fn check_level(&self, hello: &Hello) -> Result<(), String> {
        let Some(level) = hello.cluster_level else {
            return Ok(());
        };
        let known = self.options.features.check(level);
        known.map_err(|why| format!("{why}; reported by {}", hello.member.name))
    }

    /// One step towards belonging to a cluster; true when this node does.
    pub(super) async fn bootstrap_step(&self, random: &mut StdRng) -> Result<bool, String> {
        if let Some(raft) = self.raft.get()
            && raft.is_initialized().await?
            && (!self.identity().asking || self.is_taken_in(raft).await?)
        {
            self.app.waiting_for("a leader".into());
            return Ok(true);
        }
        let survivors = self.survivors.addresses();
        if self.options.learner || self.identity().asking || !survivors.is_empty() {
            return self.ask_in(survivors).await;
        }
        let me = self.hello_now().await;
        let (mut others, mut silent) = (Vec::new(), Vec::new());
        for address in self
            .options
            .join
            .iter()
            .filter(|address| **address != self.member.peer)
        {
            match self.greeter.hello(address, BOOTSTRAP_MAX).await {
                Ok(hello) if self.autopilot && hello.formed && hello.node != me.node => {
                    self.survivors.note(address.clone());
                    return Ok(false);
                }
                Ok(hello) => others.push(hello),
                Err(why @ PeerError::Stranger(_)) => {
                    self.note_stranger(&why);
                    return Ok(false);
                }
                Err(_) => silent.push(address.clone()),
            }
        }
        let obstacle = (self.autopilot && !self.options.join.is_empty())
            .then(|| self.survivors.obstacle(&silent, self.clock.monotonic()));
        match obstacle
            .flatten()
            .map_or_else(|| decide(&me, &others, &silent), Decision::Wait)
        {
            Decision::Wait(why) => {
                if self.app.waiting_for(why.clone()) {
                    tracing::info!("{why}");
                }
                Ok(false)
            }
            Decision::Form { cluster, members } => {
                let cluster = cluster.unwrap_or_else(|| ClusterId::new(random.random()));
                self.form(cluster, members).await
            }
        }
    }

    /// Whether it is committed that this node is a member. What a leader sent that was gone before that was
    /// the case says nothing: the next one may not know of this node.
    async fn is_taken_in(&self, raft: &Raft) -> Result<bool, String> {
        let taken = raft.status().is_member;
        if taken && !self.ask_no_more().await? {
            tracing::warn!(
                "cannot record this node's membership because the disk is full; retrying"
            );
        }
        Ok(taken)
    }

    /// Writes down that this node is a member, so that it never asks again; false while the disk is full or no file can be opened. A start
    /// before it worked only asks to become what this node is.
    pub(super) async fn ask_no_more(&self) -> Result<bool, String> {
        let member = Identity {
            asking: false,
            ..self.identity()
        };
        match self.save_identity(member).await? {
            Ok(()) => Ok(true),
            Err(why) if why.is_disk_full() || why.is_out_of_files() => Ok(false),
            Err(why) => Err(why.to_string()),
        }
    }

    /// Asks a member of the cluster to be taken in as a learner; never true: what the leader then
    /// sends makes this node a member. `further` addresses are tried after those of `--join`.
    pub(super) async fn ask_in(&self, further: BTreeSet<String>) -> Result<bool, String> {
        let mut why = "no cluster member is reachable at any --join address".to_owned();
        let join = &self.options.join;
        for address in join
            .iter()
            .chain(further.iter().filter(|address| !join.contains(address)))
        {
            let hello = match self.greeter.hello(address, BOOTSTRAP_MAX).await {
                Ok(hello) if hello.node == self.identity().node => continue,
                Ok(hello) => hello,
                Err(stranger @ PeerError::Stranger(_)) => {
                    why = stranger.to_string();
                    continue;
                }
                Err(_) => continue,
            };
            let Some(cluster) = hello.cluster.filter(|_| hello.formed) else {
                why = format!("{} does not belong to a cluster yet", hello.member.name);
                continue;
            };
            // A returning member runs for a moment before it is fenced.
            if self.identity().cluster.map(ClusterId::new) != Some(cluster)
                && self.is_replaced(cluster).await
            {
                why = format!("the cluster of {} was replaced", hello.member.name);
                continue;
            }
            self.check_level(&hello)?;
            // The members may have been unreachable when this node started, and it must not become their learner.
            if self.raft.get().is_none() {
                self.check_releases().await?;
            }
            self.remember(cluster, true).await?;
            // It must listen to the leader before the leader speaks to it.
            self.start_raft(cluster).await?;
            let me = (self.identity().node, &self.member);
            match self
                .greeter
                .ask_in(address, cluster, me, BOOTSTRAP_MAX)
                .await
            {
                Ok(()) => {
                    why = format!(
                        "{} added this node; waiting for the leader",
                        hello.member.name
                    );
                    break;
                }
                // That member may be cut off from the leader.
                Err(refused) => why = format!("not yet added to the cluster: {refused}"),
            }
        }
        if self.app.waiting_for(why.clone()) {
            tracing::info!("{why}");
        }
        Ok(false)
    }

    async fn form(
        &self,
        cluster: ClusterId,
        members: BTreeMap<u64, Member>,
    ) -> Result<bool, String> {
        self.remember(cluster, false).await?;
        let invitation = Invitation { cluster, members };
        for (id, member) in &invitation.members {
            if *id != self.identity().node
                && let Err(why) = self
                    .greeter
                    .invite(&member.peer, &invitation, INVITATION_MAX)
                    .await
            {
                let why = format!("{} did not join: {why}", member.name);
                if self.app.waiting_for(why.clone()) {
                    tracing::warn!("{why}");
                }
                return Ok(false);
            }
        }
        self.start_raft(cluster).await?;
        let Some(raft) = self.raft.get() else {
            return Ok(false);
        };
        raft.initialize(invitation.members).await?;
        tracing::info!(%cluster, "formed the cluster");
        Ok(true)
    }

    /// Stores the cluster id, durably and once for all.
    async fn remember(&self, cluster: ClusterId, asking: bool) -> Result<(), String> {
        let mut identity = self.identity();
        match identity.cluster {
            Some(have) if have == cluster.get() => return Ok(()),
            Some(have) => {
                return Err(format!(
                    "this directory belongs to cluster {}",
                    ClusterId::new(have)
                ));
            }
            None => {
                identity.cluster = Some(cluster.get());
                identity.asking = asking;
            }
        }
        self.store_identity(identity).await
    }

    async fn store_identity(&self, identity: Identity) -> Result<(), String> {
        let saved = self.save_identity(identity).await?;
        saved.map_err(|why| why.to_string())
    }

    /// The same, for those who go on when the disk refuses.
    async fn save_identity(&self, identity: Identity) -> Result<Result<(), OpenError>, String> {
        let disk = self.store.disk.clone();
        let saved = identity.clone();
        let work = move || saved.save(disk.as_ref());
        let saved = self.store.blocking.run(work).await;
        let saved = saved.map_err(|why| why.to_string())?;
        if saved.is_ok() {
            *self.identity.lock().unwrap_or_else(PoisonError::into_inner) = identity;
        }
        Ok(saved)
    }

    async fn hello_now(&self) -> Hello {
        let mut hello = self.hello();
        if let Some(raft) = self.raft.get() {
            hello.formed = raft.is_initialized().await.unwrap_or(false);
        }
        hello
    }
}

impl Answering for Shared {
    fn tokens(&self) -> &AdminTokens {
        &self.options.admin_tokens
    }

    fn handler(&self) -> Option<Arc<dyn Handler>> {
        Some(self.app.core()?)
    }

    fn hello(&self) -> Hello {
        let identity = self.identity();
        Hello {
            node: identity.node,
            member: self.member.clone(),
            cluster: identity.cluster.map(ClusterId::new),
            formed: self
                .raft
                .get()
                .is_some_and(|raft| !raft.status().members.is_empty()),
            expect: self.options.expect,
            learner: self.options.learner,
            feature_level: self.options.features.level(),
            cluster_level: self.raft.get().map(|raft| raft.view().level()),
        }
    }

    fn cluster_exists(&self, address: String) {
        if self.autopilot {
            self.survivors.note(address);
        }
    }

    fn succession(&self, call: SuccessionCall) -> Option<Succession> {
        self.note_succession(call.caller, call.tail.get(&CALLER_ADDRESS));
        self.own_succession()
    }

    fn join(&self, invitation: Invitation) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let node = self.identity().node;
            if invitation.members.get(&node) != Some(&self.member) {
                return Err(format!(
                    "{} does not match any member in the bootstrap request",
                    self.member.name
                ));
            }
            if self.identity().cluster.is_none() && !self.survivors.addresses().is_empty() {
                return Err("a member of an existing cluster has made contact".into());
            }
            self.remember(invitation.cluster, self.options.learner)
                .await?;
            self.start_raft(invitation.cluster).await
        })
    }
}
