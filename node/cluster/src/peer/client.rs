//! Typed requests to other nodes, and Raft's transport.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::plan::Request;
use pennon_raft_store::raft::{
    self, Blocking, CallError, Member, MemberChange, MemberStatus, PeerTransport, Rpc, Standing,
};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::calls::*;
use super::forward::Outbox;
use super::line::Called;
use super::lines::MultiplexedConnections;
use super::messages::{
    Hello, Invitation, Judgement, MembershipError, PeerStatus, Reign, SpaceReport, Stalls,
    Succession, Vitals, Written,
};
use super::pieces::{Carried, Elapsed, FIRST_LEN, Paces, Transfer};
use super::transport::{Http, PeerError, post, read_answer};
use crate::auth::AdminTokens;
use crate::net::Connect;

/// What a member gets on top of what it was asked to wait, to answer.
pub const ANSWER_MAX: Duration = Duration::from_millis(500);

/// Calls other nodes. Cheap to clone.
#[derive(Clone)]
pub struct PeerClient {
    http: Http,
    cluster: ClusterId,
    /// Where members were found (value) who are not where the membership says (key).
    found: Arc<RwLock<BTreeMap<Member, String>>>,
    pub(super) outbox: Arc<Outbox>,
    lines: MultiplexedConnections,
    paces: Arc<Paces>,
}

impl PeerClient {
    /// Makes a client that connects by `connect` and shows that it has these tokens.
    pub fn new(connect: Arc<dyn Connect>, cluster: ClusterId, tokens: AdminTokens) -> Self {
        Self {
            http: Http::new(connect, tokens),
            cluster,
            found: Arc::default(),
            outbox: Arc::default(),
            lines: MultiplexedConnections::default(),
            paces: Arc::default(),
        }
    }

    /// Notes where a member of this name was found, if that is not where the membership says, or said: what a leader
    /// sends goes by what it was when that began to lead.
    pub fn learn(&self, members: &[MemberStatus], seen: &Member) {
        let mut found = self.found.write().unwrap_or_else(PoisonError::into_inner);
        let of_before = found
            .iter_mut()
            .filter(|(known, _)| known.name == seen.name);
        of_before.for_each(|(_, address)| address.clone_from(&seen.peer));
        let stored = members
            .iter()
            .map(|member| &member.member)
            .find(|member| member.name == seen.name);
        if let Some(stored) = stored.filter(|stored| stored.peer != seen.peer) {
            found.insert(stored.clone(), seen.peer.clone());
        }
    }

    /// Where to reach a member.
    pub fn address(&self, member: &Member) -> String {
        let found = self.found.read().unwrap_or_else(PoisonError::into_inner);
        found.get(member).unwrap_or(&member.peer).clone()
    }

    /// Asks a member at which address it calls a node; `None` if it does not say.
    pub(crate) async fn address_at(
        &self,
        to: &MemberStatus,
        node: u64,
        deadline: Instant,
    ) -> Option<String> {
        let address = self.ask(&to.member, AddressCall { node }, deadline);
        address.await.ok()?
    }

    /// Tells the leader where this node is; true when the membership says so now.
    pub(crate) async fn announce(
        &self,
        leader: &MemberStatus,
        node: u64,
        member: &Member,
        within: Duration,
    ) -> bool {
        let member = member.clone();
        let call = AnnounceCall { node, member };
        let stored = self.ask(&leader.member, call, Instant::now() + within);
        stored.await.unwrap_or(false)
    }

    /// Asks the leader for the index that everything committed so far is at or below.
    ///
    /// # Errors
    /// When it does not answer, does not lead, or has no quorum.
    pub async fn read_index(
        &self,
        leader: &MemberStatus,
        within: Duration,
    ) -> Result<u64, PeerError> {
        let deadline = Instant::now() + within;
        let index = self.ask(&leader.member, ReadIndexCall {}, deadline).await?;
        index.ok_or_else(|| {
            PeerError::Unanswered("the peer is not the leader or has no quorum".into())
        })
    }

    /// Forwards a write to the leader, once.
    pub(crate) async fn write(
        &self,
        leader: &MemberStatus,
        request: Arc<Request>,
        deadline: Instant,
    ) -> Result<Written, PeerError> {
        self.forward(self.address(&leader.member), request, deadline)
            .await
    }

    /// Has the leader change what a member is.
    pub(crate) async fn change_member(
        &self,
        leader: &MemberStatus,
        node: u64,
        change: MemberChange,
        deadline: Instant,
    ) -> Result<Result<(), MembershipError>, PeerError> {
        let call = MemberCall {
            node,
            change,
            within_ms: left_ms(deadline),
            forwarded: true,
        };
        self.ask(&leader.member, call, deadline + ANSWER_MAX).await
    }

    /// Asks a voter whether it finds the leader gone; `None` without an answer.
    pub(crate) async fn judgement(
        &self,
        to: &Member,
        reign: Reign,
        deadline: Instant,
    ) -> Option<Judgement> {
        self.ask(to, JudgementCall { reign }, deadline).await.ok()
    }

    /// Asks a member how much disk space it has; `None` without an answer.
    pub(crate) async fn space(&self, to: &Member, deadline: Instant) -> Option<SpaceReport> {
        self.ask(to, SpaceCall {}, deadline).await.ok()
    }

    /// Asks a member whether a node is one; `None` without an answer.
    pub(crate) async fn standing(
        &self,
        to: &Member,
        node: u64,
        deadline: Instant,
    ) -> Option<Standing> {
        self.ask(to, StandingCall { node }, deadline).await.ok()?
    }

    /// Asks who listens at a member's address; `None` without an answer.
    pub(crate) async fn hello(&self, member: &Member, deadline: Instant) -> Option<Hello> {
        let to = self.address(member);
        call(&self.http, &to, (), HelloCall {}, deadline).await.ok()
    }

    /// A member's vitals; `None` without an answer.
    pub async fn vitals(&self, member: &MemberStatus, deadline: Instant) -> Option<Vitals> {
        let call = VitalsCall { node: member.id };
        self.ask(&member.member, call, deadline).await.ok()?
    }

    /// What makes no progress on a member; `None` without an answer.
    pub(crate) async fn stalls(&self, member: &MemberStatus, deadline: Instant) -> Option<Stalls> {
        self.ask(&member.member, StallsCall {}, deadline).await.ok()
    }

    /// A member's own time of day, in Unix milliseconds.
    pub(crate) async fn clock(
        &self,
        member: &MemberStatus,
        deadline: Instant,
    ) -> Result<u64, PeerError> {
        self.ask(&member.member, ClockCall {}, deadline).await
    }

    /// Whether a member answers.
    pub(crate) async fn is_alive(&self, member: &MemberStatus, deadline: Instant) -> bool {
        self.status(member, deadline).await.is_some()
    }

    /// Asks a member how it is; `None` without an answer, or if another node has its address now.
    pub async fn status(&self, member: &MemberStatus, deadline: Instant) -> Option<PeerStatus> {
        let status = self.ask(&member.member, StatusCall {}, deadline).await;
        status.ok().filter(|status| status.node == member.id)
    }
}

pub fn left_ms(deadline: Instant) -> u64 {
    let left = deadline.saturating_duration_since(Instant::now());
    u64::try_from(left.as_millis()).unwrap_or(u64::MAX)
}

impl PeerClient {
    pub async fn ask<C: Call>(
        &self,
        to: &Member,
        call: C,
        deadline: Instant,
    ) -> Result<C::Response, PeerError> {
        self.ask_at(&self.address(to), call, deadline).await
    }

    pub(super) async fn ask_at<C: Call>(
        &self,
        address: &str,
        request: C,
        deadline: Instant,
    ) -> Result<C::Response, PeerError> {
        if C::TRANSPORT != Transport::Multiplexed {
            return call(&self.http, address, self.cluster, request, deadline).await;
        }
        let body = request.encode(self.cluster).map_err(not_sent)?;
        let response = self.carry(address, C::PATH, body, deadline).await;
        C::decode_response(&response.map_err(late)??).map_err(unanswered)
    }

    /// Encodes a [bulk](Transport::Bulk) call once, for any number of peers.
    pub async fn encode<C: Call>(
        &self,
        call: C,
        blocking: Blocking,
    ) -> Result<BulkRequest<C>, PeerError> {
        let cluster = self.cluster;
        let body = blocking.run(move || call.encode(cluster)).await;
        Ok(BulkRequest {
            body: body.map_err(not_sent)?.map_err(not_sent)?,
            blocking,
            call: PhantomData,
        })
    }

    /// `within` limits the time without progress.
    pub async fn ask_bulk<C: Call>(
        &self,
        to: &Member,
        request: BulkRequest<C>,
        within: Duration,
    ) -> Result<C::Response, PeerError> {
        let address = self.address(to);
        let response = self.post_in_pieces(&address, C::PATH, request.body, within);
        let response = response.await.map_err(late)??;
        let decoded = request.blocking.run(move || C::decode_response(&response));
        decoded.await.map_err(unanswered)?.map_err(unanswered)
    }

    fn transfer<'a>(
        &'a self,
        address: &'a str,
        path: &'a str,
        body: Bytes,
        within: Duration,
    ) -> Transfer<'a> {
        Transfer {
            paces: &self.paces,
            address,
            path,
            body,
            within,
        }
    }

    async fn post_in_pieces(
        &self,
        address: &str,
        path: &str,
        body: Bytes,
        within: Duration,
    ) -> Carried {
        let transfer = self.transfer(address, path, body, within);
        transfer
            .run(|path, body, deadline| self.post(address, path, body, deadline))
            .await
    }

    async fn post(&self, address: &str, path: &str, body: Bytes, deadline: Instant) -> Carried {
        let response = timeout_at(deadline, post(&self.http, address, path, body)).await;
        response.map_err(|_| Elapsed)
    }

    /// Sends a request on the multiplexed connection. A large one outlasts the deadline while it makes progress.
    async fn carry(&self, address: &str, path: &str, body: Bytes, deadline: Instant) -> Carried {
        if body.len() <= FIRST_LEN {
            return self.multiplexed(address, path, body, deadline).await;
        }
        let within = deadline.saturating_duration_since(Instant::now());
        let transfer = self.transfer(address, path, body, within);
        // Boxed, so that the futures of the many small calls stay small.
        Box::pin(
            transfer.run(|path, body, deadline| self.multiplexed(address, path, body, deadline)),
        )
        .await
    }

    async fn multiplexed(
        &self,
        address: &str,
        path: &str,
        body: Bytes,
        deadline: Instant,
    ) -> Carried {
        let lines = self.lines.call(&self.http, address, path, &body, deadline);
        match lines.await {
            Some(Called::Answered(status, body)) => Ok(read_answer(status, body)),
            Some(Called::Failed(why)) => Ok(Err(why)),
            Some(Called::Late) => Err(Elapsed),
            None => self.post(address, path, body, deadline).await,
        }
    }
}

/// An encoded [bulk](Transport::Bulk) call. Cheap to clone.
#[derive(Clone)]
pub struct BulkRequest<C> {
    body: Bytes,
    blocking: Blocking,
    call: PhantomData<C>,
}

impl PeerTransport for PeerClient {
    fn call(
        &self,
        to: &Member,
        rpc: Rpc,
        body: Bytes,
        within: Duration,
    ) -> raft::BoxFuture<Result<Bytes, CallError>> {
        let (client, address) = (self.clone(), self.address(to));
        Box::pin(async move {
            let path = format!("raft/{}", rpc.as_str());
            let deadline = Instant::now() + within;
            let answer = match rpc {
                Rpc::Append => client.carry(&address, &path, body, deadline).await,
                // Seldom, and not to wait behind anything.
                Rpc::PreVote | Rpc::Vote | Rpc::TransferLeader => {
                    client.post(&address, &path, body, deadline).await
                }
                Rpc::Snapshot => client.post_in_pieces(&address, &path, body, within).await,
            };
            match answer {
                Ok(Ok(answer)) => Ok(answer),
                Ok(Err(PeerError::NotSent(why))) => Err(CallError::Unreachable(why)),
                Ok(Err(why @ (PeerError::NoSuchCall | PeerError::Stranger(_)))) => {
                    Err(CallError::Refused(why.to_string()))
                }
                Ok(Err(PeerError::Unanswered(why))) => Err(CallError::Refused(why)),
                Err(Elapsed) => Err(CallError::Timeout(within)),
            }
        })
    }
}

/// Asks whoever listens at an address who it is, before there is a cluster.
pub struct Greeter {
    http: Http,
}

impl Greeter {
    pub fn new(connect: Arc<dyn Connect>, tokens: AdminTokens) -> Self {
        Self {
            http: Http::new(connect, tokens),
        }
    }

    pub async fn hello(&self, address: &str, within: Duration) -> Result<Hello, PeerError> {
        let deadline = Instant::now() + within;
        call(&self.http, address, (), HelloCall {}, deadline).await
    }

    /// Asks a node of a cluster to have this node taken in as a learner.
    pub async fn ask_in(
        &self,
        address: &str,
        cluster: ClusterId,
        (node, member): (u64, &Member),
        within: Duration,
    ) -> Result<(), String> {
        let deadline = Instant::now() + within;
        let body = MemberCall {
            node,
            change: MemberChange::AddLearner(member.clone()),
            within_ms: left_ms(deadline),
            forwarded: false,
        };
        let reply = call(&self.http, address, cluster, body, deadline + ANSWER_MAX).await;
        let reply = reply.map_err(|why| why.to_string())?;
        reply.map_err(|why| why.to_string())
    }

    /// Tells a node, which may be empty, that this one is in a cluster.
    pub async fn announce_cluster(&self, address: &str, own: &str, within: Duration) {
        let body = ClusterExistsCall {
            address: own.into(),
        };
        // The caller repeats it, so a failure does not matter.
        let _ = call(&self.http, address, (), body, Instant::now() + within).await;
    }

    /// Tells a node which clusters the caller's has replaced, and returns the same of its own.
    pub async fn succession(
        &self,
        address: &str,
        request: SuccessionCall,
        within: Duration,
    ) -> Result<Option<Succession>, PeerError> {
        call(&self.http, address, (), request, Instant::now() + within).await
    }

    /// Returns whether the cluster that has replaced the caller's has stored the report.
    pub async fn report_lost(
        &self,
        address: &str,
        successor: ClusterId,
        report: super::calls::LostKillSwitchesCall,
        within: Duration,
    ) -> bool {
        let stored = call(
            &self.http,
            address,
            successor,
            report,
            Instant::now() + within,
        );
        stored.await.unwrap_or(false)
    }

    /// Invites a node; Ok means that it stored the cluster id and runs its Raft.
    pub async fn invite(
        &self,
        address: &str,
        invitation: &Invitation,
        within: Duration,
    ) -> Result<(), String> {
        let body = JoinCall {
            invitation: invitation.clone(),
        };
        let reply = call(&self.http, address, (), body, Instant::now() + within).await;
        reply.map_err(|why| why.to_string())?
    }
}

async fn call<C: Call>(
    http: &Http,
    address: &str,
    cluster: impl Serialize,
    call: C,
    deadline: Instant,
) -> Result<C::Response, PeerError> {
    let body = call.encode(cluster).map_err(not_sent)?;
    let response = timeout_at(deadline, post(http, address, C::PATH, body)).await;
    C::decode_response(&response.map_err(late)??).map_err(unanswered)
}

fn not_sent(why: impl ToString) -> PeerError {
    PeerError::NotSent(why.to_string())
}

fn unanswered(why: impl ToString) -> PeerError {
    PeerError::Unanswered(why.to_string())
}

fn late<E>(_: E) -> PeerError {
    unanswered("deadline exceeded")
}
