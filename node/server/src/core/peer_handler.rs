//! Routes each peer request to the service that handles it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::StatusCode;
use pennon_raft_store::codec;
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::command::Origin;
use pennon_raft_store::exposures::Batch;
use pennon_raft_store::plan::ChangeRequest;
use pennon_raft_store::raft::{MemberChange, Role, Rpc};
use tokio::time::{Instant, timeout};

use super::Core;
use crate::net::BoxFuture;
use crate::peer::messages::{
    Announcement, AppliedCall, FORMAT, HoldCall, HoldEventsCall, MemberCall, MissedCall, OfferCall,
    ReceiptsCall, Reign, RollCall, TallyQuery, WriteCall, WriteReply, WritesCall, decoded, encoded,
};
use crate::peer::{Handler, PeerStatus, Reply};
use crate::store::writer::{Writer, Written};
use crate::webhook_queues;

/// The longest that a member waits for another.
const WAIT_MAX: Duration = Duration::from_secs(60);

impl Handler for Core {
    fn handle<'a>(&'a self, path: &'a str, body: &'a [u8]) -> BoxFuture<'a, Reply> {
        Box::pin(route(self, path, body))
    }
}

async fn route(core: &Core, path: &str, body: &[u8]) -> Reply {
    let unreadable = |why: String| (StatusCode::BAD_REQUEST, why);
    let bad = |why: codec::Unreadable| unreadable(why.to_string());
    if let Some(rpc) = path.strip_prefix("raft/") {
        let rpc = Rpc::ALL.into_iter().find(|known| known.as_str() == rpc);
        let Some(rpc) = rpc else {
            return Err((StatusCode::NOT_FOUND, "unknown Raft message".into()));
        };
        return core
            .raft
            .serve(rpc, body)
            .await
            .map_err(|why| (StatusCode::CONFLICT, why));
    }
    let ours = |cluster: ClusterId| {
        let why = || {
            format!(
                "this node belongs to cluster {}, the caller to {cluster}",
                core.cluster()
            )
        };
        if cluster == core.cluster() {
            Ok(())
        } else {
            Err((StatusCode::CONFLICT, why()))
        }
    };
    match path {
        "read-index" => {
            ours(codec::decode(FORMAT, body).map_err(bad)?)?;
            let index = core.raft.read_index().await.ok().map(|id| id.index);
            codec::encode(FORMAT, &index).map_err(bad)
        }
        "status" => {
            ours(codec::decode(FORMAT, body).map_err(bad)?)?;
            codec::encode(FORMAT, &own_status(core)).map_err(bad)
        }
        "member" => {
            let call: MemberCall = codec::decode(FORMAT, body).map_err(bad)?;
            ours(call.cluster)?;
            let within = Duration::from_millis(call.within_ms).min(WAIT_MAX);
            let status = core.status();
            let is_joining =
                status.role == Role::Leader && status.members.iter().all(|one| one.id != call.node);
            let change = call.change.clone();
            let changed = match call.forwarded {
                true => {
                    core.membership
                        .change_member_here(call.node, call.change, within)
                        .await
                }
                false => core.change_member(call.node, call.change, within).await,
            };
            if let (true, Ok(()), MemberChange::AddLearner(member)) =
                (is_joining, &changed, &change)
            {
                core.audit_member(
                    (call.node, &member.name),
                    &change,
                    Origin::new("cluster", None),
                )
                .await;
            }
            codec::encode(FORMAT, &changed).map_err(bad)
        }
        "standing" => {
            let (cluster, node): (ClusterId, u64) = codec::decode(FORMAT, body).map_err(bad)?;
            ours(cluster)?;
            codec::encode(FORMAT, &core.raft.standing(node)).map_err(bad)
        }
        "applied" => {
            let call: AppliedCall = codec::decode(FORMAT, body).map_err(bad)?;
            ours(call.cluster)?;
            let within = Duration::from_millis(call.within_ms).min(WAIT_MAX);
            let applied = core.at_least(call.version, within).await.is_ok();
            codec::encode(FORMAT, &applied).map_err(bad)
        }
        "receipts" => {
            let call: ReceiptsCall = codec::decode(FORMAT, body).map_err(bad)?;
            ours(call.cluster)?;
            let within = Duration::from_millis(call.within_ms).min(WAIT_MAX);
            let said = core
                .tracker
                .say(&call.environment, call.version, Instant::now() + within);
            codec::encode(FORMAT, &said.await).map_err(bad)
        }
        "tally" => {
            let (call, node, query): (ReceiptsCall, u64, TallyQuery) =
                codec::decode(FORMAT, body).map_err(bad)?;
            ours(call.cluster)?;
            if node != core.node() {
                return Err((
                    StatusCode::CONFLICT,
                    "another node has this address now".into(),
                ));
            }
            let deadline = Instant::now() + Duration::from_millis(call.within_ms).min(WAIT_MAX);
            codec::encode(
                FORMAT,
                &core
                    .tracker
                    .tally(&call.environment, call.version, &query, deadline)
                    .await,
            )
            .map_err(bad)
        }
        "roll" => {
            let call: RollCall = codec::decode(FORMAT, body).map_err(bad)?;
            ours(call.cluster)?;
            let roll = core.hub.receipts().roll(call.known, core.now());
            codec::encode(FORMAT, &roll).map_err(bad)
        }
        "space" => {
            ours(codec::decode(FORMAT, body).map_err(bad)?)?;
            codec::encode(FORMAT, &core.space.report()).map_err(bad)
        }
        "exposures-hold" => {
            let call = decoded(core.blocking, Bytes::copy_from_slice(body)).await;
            let call: HoldCall = call.map_err(unreadable)?;
            ours(call.cluster)?;
            codec::encode(
                FORMAT,
                &core.sharing.hold(Batch::Held(call.events).into()).await,
            )
            .map_err(bad)
        }
        "exposures-missed" => {
            let call: MissedCall = codec::decode(FORMAT, body).map_err(bad)?;
            ours(call.cluster)?;
            let missed = core.sharing.exposures_after(call.from).await;
            encoded(core.blocking, missed).await.map_err(unreadable)
        }
        "exposures-old" => {
            ours(codec::decode(FORMAT, body).map_err(bad)?)?;
            let old = core.sharing.old_exposures().await;
            encoded(core.blocking, old).await.map_err(unreadable)
        }
        "events-hold" => {
            let call = decoded(core.blocking, Bytes::copy_from_slice(body)).await;
            let (cluster, events): HoldEventsCall = call.map_err(unreadable)?;
            ours(cluster)?;
            codec::encode(FORMAT, &core.sharing.hold_events(events).await).map_err(bad)
        }
        "events-offer" => {
            let (cluster, from, with_events): OfferCall =
                codec::decode(FORMAT, body).map_err(bad)?;
            ours(cluster)?;
            let offer = core
                .sharing
                .with_store(move |store| store.offer(from, with_events).ok());
            encoded(core.blocking, offer.await)
                .await
                .map_err(unreadable)
        }
        "vitals" => {
            let (cluster, node): (ClusterId, u64) = codec::decode(FORMAT, body).map_err(bad)?;
            ours(cluster)?;
            let vitals = Some(core.sharing.vitals().await).filter(|_| node == core.node());
            codec::encode(FORMAT, &vitals).map_err(bad)
        }
        "clock" => {
            ours(codec::decode(FORMAT, body).map_err(bad)?)?;
            codec::encode(FORMAT, &core.sharing.clock.own_ms()).map_err(bad)
        }
        "events-evicted" => {
            let (cluster, environment): (ClusterId, String) =
                codec::decode(FORMAT, body).map_err(bad)?;
            ours(cluster)?;
            let evicted = core
                .sharing
                .with_store(move |store| Some(store.evicted(&environment)));
            encoded(core.blocking, evicted.await)
                .await
                .map_err(unreadable)
        }
        "usage" => {
            let (cluster, environment) = codec::decode(FORMAT, body).map_err(bad)?;
            ours(cluster)?;
            encoded(core.blocking, core.usage.local(&environment).await)
                .await
                .map_err(unreadable)
        }
        webhook_queues::PEER_PATH => {
            let (cluster, call): (ClusterId, String) = codec::decode(FORMAT, body).map_err(bad)?;
            ours(cluster)?;
            let response = core.webhook_queues.serve(&call).await;
            let response = response.map_err(|why| unreadable(why.to_string()))?;
            codec::encode(FORMAT, &response).map_err(bad)
        }
        "judgement" => {
            let (cluster, reign): (ClusterId, Reign) = codec::decode(FORMAT, body).map_err(bad)?;
            ours(cluster)?;
            codec::encode(FORMAT, &core.failover.judge(reign).await).map_err(bad)
        }
        "address" => {
            let (cluster, node): (_, u64) = codec::decode(FORMAT, body).map_err(bad)?;
            ours(cluster)?;
            let stored = core.status().members.into_iter().find(|one| one.id == node);
            codec::encode(FORMAT, &stored.map(|one| core.peers.address(&one.member))).map_err(bad)
        }
        "announce" => {
            let call: Announcement = codec::decode(FORMAT, body).map_err(bad)?;
            ours(call.cluster)?;
            if core
                .membership
                .runs_elsewhere(call.node, &call.member)
                .await
            {
                return codec::encode(FORMAT, &false).map_err(bad);
            }
            core.peers.learn(&core.status().members, &call.member);
            let stored = timeout(
                WAIT_MAX,
                core.membership.move_member(call.node, call.member),
            )
            .await;
            codec::encode(FORMAT, &stored.unwrap_or(false)).map_err(bad)
        }
        "write" => {
            let call: WriteCall = codec::decode(FORMAT, body).map_err(bad)?;
            ours(call.cluster)?;
            let reply = write(&core.writer, call.within_ms, call.request).await;
            codec::encode(FORMAT, &reply).map_err(bad)
        }
        "writes" => {
            let call: WritesCall = codec::decode(FORMAT, body).map_err(bad)?;
            ours(call.cluster)?;
            let replies = write_all(&core.writer, call.writes).await;
            codec::encode(FORMAT, &replies).map_err(bad)
        }
        _ => Err((StatusCode::NOT_FOUND, "unknown peer request".into())),
    }
}

/// What a leader does with a forwarded write.
async fn write(writer: &Writer, within_ms: u64, request: Arc<ChangeRequest>) -> WriteReply {
    let deadline = Instant::now() + Duration::from_millis(within_ms);
    match writer.write(request, deadline).await {
        Written::Outcome(outcome) => WriteReply::Outcome(outcome),
        Written::NotLeader => WriteReply::NotLeader,
        Written::Busy => WriteReply::Busy,
        Written::Full(shortage) => WriteReply::Full(shortage),
        Written::Unknown => WriteReply::Unknown,
    }
}

/// And with several. The answers are in their order.
async fn write_all(writer: &Writer, writes: Vec<(u64, Arc<ChangeRequest>)>) -> Vec<WriteReply> {
    let replies = writes
        .into_iter()
        .map(|(within_ms, request)| write(writer, within_ms, request));
    join_all(replies).await
}

/// What this node says of itself.
pub(super) fn own_status(core: &Core) -> PeerStatus {
    let view = core.view();
    PeerStatus {
        node: core.node(),
        version: view.version(),
        digest: view.digest().get(),
        staleness_ms: core.staleness().map(|age| age.as_millis() as u64),
        streams: core.hub.streams(),
        release: env!("CARGO_PKG_VERSION").into(),
        role: core.status().role.as_str().into(),
        complaint: core.complaint(),
        feature_level: view.features().level(),
    }
}
