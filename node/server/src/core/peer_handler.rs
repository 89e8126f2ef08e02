//! Routes each peer request to the service that handles it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use pennon_cluster::net::BoxFuture;
use pennon_cluster::peer::calls::*;
use pennon_cluster::peer::messages::WriteReply;
use pennon_cluster::peer::{Handler, PeerStatus, Reply, Transfers, bad_request};
use pennon_cluster::store::writer::{Writer, Written};
use pennon_events::exposures::calls::*;
use pennon_fleet::protocol::calls::*;
use pennon_raft_store::command::{ClusterId, Origin};
use pennon_raft_store::plan::Request;
use pennon_raft_store::raft::{MemberChange, Role, Rpc};
use tokio::time::{Instant, timeout};

use super::Core;
use super::event_pages::EventPageCall;
use super::guard_readings::GuardReadingsCall;
use crate::webhook_queues::WebhookQueueCall;

/// The longest that a member waits for another.
const WAIT_MAX: Duration = Duration::from_secs(60);

impl Handler for Core {
    fn handle<'a>(&'a self, path: &'a str, body: &'a [u8]) -> BoxFuture<'a, Reply> {
        macro_rules! route {
            ($($call:ident => $handler:ident,)*) => {
                match path {
                    $($call::PATH => Box::pin(serve(self, body, |call: $call| $handler(self, call))),)*
                    _ => Box::pin(raft(self, path, body)),
                }
            };
        }
        self.raft.note_peer_call();
        route! {
            ReadIndexCall => read_index,
            WriteCall => write_one,
            WritesCall => write_all,
            StatusCall => status,
            VitalsCall => vitals,
            StallsCall => stalls,
            LostKillSwitchesCall => lost_kill_switches,
            ClockCall => clock,
            SpaceCall => space,
            StandingCall => standing,
            JudgementCall => judgement,
            AddressCall => address,
            AnnounceCall => announce,
            MemberCall => member,
            AppliedCall => applied,
            TallyCall => tally,
            ClientListsCall => client_lists,
            HoldEventsCall => hold_events,
            OfferCall => offer,
            EvictedCall => evicted,
            UsageCall => usage,
            UsageCountsCall => usage_counts,
            ReviewCall => review,
            RosterCall => roster,
            ProcessReadsCall => process_reads,
            WebhookQueueCall => webhook_queue,
            GuardReadingsCall => guard_readings,
            EventPageCall => event_page,
        }
    }

    fn transfers(&self) -> &Transfers {
        &self.transfers
    }

    fn on_piece(&self, path: &str) {
        let name = path.strip_prefix("raft/");
        if let Some(rpc) = Rpc::ALL.into_iter().find(|rpc| name == Some(rpc.as_str())) {
            self.raft.note_piece(rpc);
        }
    }
}

type Served<C> = Result<<C as Call>::Response, (StatusCode, String)>;

/// Decodes a call, checks that it is for this cluster, and encodes its handler's response.
async fn serve<C: Call, F: Future<Output = Served<C>>>(
    core: &Core,
    body: &[u8],
    handler: impl FnOnce(C) -> F,
) -> Reply {
    let is_bulk = C::TRANSPORT == Transport::Bulk;
    let decoded = if is_bulk {
        let body = body.to_vec();
        let decoded = core.blocking.run(move || C::decode(&body));
        decoded.await.map_err(bad_request)?
    } else {
        C::decode(body)
    };
    let (cluster, call): (ClusterId, C) = decoded.map_err(bad_request)?;
    let own = core.cluster();
    if cluster != own {
        let why = format!("this node belongs to cluster {own}, the caller to {cluster}");
        return Err((StatusCode::CONFLICT, why));
    }
    let response = handler(call).await?;
    let encode = move || C::encode_response(response).map_err(bad_request);
    match is_bulk {
        true => core.blocking.run(encode).await.map_err(bad_request)?,
        false => encode(),
    }
}

async fn raft(core: &Core, path: &str, body: &[u8]) -> Reply {
    let name = path.strip_prefix("raft/");
    let Some(rpc) = Rpc::ALL.into_iter().find(|rpc| Some(rpc.as_str()) == name) else {
        return Err((StatusCode::NOT_FOUND, "unknown peer request".into()));
    };
    let response = core.raft.serve(rpc, body).await;
    response.map_err(|why| (StatusCode::CONFLICT, why))
}

fn bounded(within_ms: u64) -> Duration {
    Duration::from_millis(within_ms).min(WAIT_MAX)
}

async fn read_index(core: &Core, _: ReadIndexCall) -> Served<ReadIndexCall> {
    Ok(core.raft.read_index().await.ok().map(|id| id.index))
}

async fn write_one(core: &Core, call: WriteCall) -> Served<WriteCall> {
    Ok(write(&core.writer, call.within_ms, call.request).await)
}

async fn write_all(core: &Core, call: WritesCall) -> Served<WritesCall> {
    let writes = call.writes.into_iter();
    Ok(join_all(writes.map(|(within_ms, request)| write(&core.writer, within_ms, request))).await)
}

async fn status(core: &Core, _: StatusCall) -> Served<StatusCall> {
    Ok(own_status(core))
}

async fn vitals(core: &Core, call: VitalsCall) -> Served<VitalsCall> {
    Ok(Some(core.membership.own_vitals().await).filter(|_| call.node == core.node()))
}

async fn lost_kill_switches(
    core: &Core,
    call: LostKillSwitchesCall,
) -> Served<LostKillSwitchesCall> {
    Ok(super::lost_kill_switches::store(core, call).await.is_some())
}

async fn stalls(core: &Core, _: StallsCall) -> Served<StallsCall> {
    Ok(core.membership.stalls())
}

async fn clock(core: &Core, _: ClockCall) -> Served<ClockCall> {
    Ok(core.sharing.clock.own_ms())
}

async fn space(core: &Core, _: SpaceCall) -> Served<SpaceCall> {
    Ok(core.space.report())
}

async fn standing(core: &Core, call: StandingCall) -> Served<StandingCall> {
    Ok(core.raft.standing(call.node))
}

async fn judgement(core: &Core, call: JudgementCall) -> Served<JudgementCall> {
    Ok(core.failover.judge(call.reign).await)
}

async fn address(core: &Core, call: AddressCall) -> Served<AddressCall> {
    let members = core.status().members;
    let stored = members.iter().find(|one| one.id == call.node);
    Ok(stored.map(|one| core.peers.address(&one.member)))
}

async fn announce(core: &Core, call: AnnounceCall) -> Served<AnnounceCall> {
    let AnnounceCall { node, member } = call;
    if core.membership.runs_elsewhere(node, &member).await {
        return Ok(false);
    }
    core.peers.learn(&core.status().members, &member);
    let stored = timeout(WAIT_MAX, core.membership.move_member(node, member)).await;
    Ok(stored.unwrap_or(false))
}

async fn member(core: &Core, call: MemberCall) -> Served<MemberCall> {
    let within = bounded(call.within_ms);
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
    if let (true, Ok(()), MemberChange::AddLearner(member)) = (is_joining, &changed, &change) {
        core.audit_member(
            (call.node, &member.name),
            &change,
            Origin::new("cluster", None),
        )
        .await;
    }
    Ok(changed)
}

async fn applied(core: &Core, call: AppliedCall) -> Served<AppliedCall> {
    let applied = core.at_least(call.version, bounded(call.within_ms));
    Ok(applied.await.is_ok())
}

async fn tally(core: &Core, call: TallyCall) -> Served<TallyCall> {
    if call.node != core.node() {
        let why = "another node has this address now";
        return Err((StatusCode::CONFLICT, why.into()));
    }
    let deadline = Instant::now() + bounded(call.within_ms);
    let tally = core
        .tracker
        .tally(&call.environment, call.version, &call.query, deadline);
    Ok(tally.await)
}

async fn client_lists(core: &Core, call: ClientListsCall) -> Served<ClientListsCall> {
    Ok(core.hub.receipts().client_lists(call.known, core.now()))
}

async fn hold_events(core: &Core, call: HoldEventsCall) -> Served<HoldEventsCall> {
    Ok(core.sharing.hold_events(call.events).await)
}

async fn offer(core: &Core, call: OfferCall) -> Served<OfferCall> {
    let offer = core
        .sharing
        .with_store(move |store| store.offer(call.from, call.with_events).ok());
    Ok(offer.await)
}

async fn evicted(core: &Core, call: EvictedCall) -> Served<EvictedCall> {
    let evicted = core
        .sharing
        .with_store(move |store| Some(store.evicted(&call.environment)));
    Ok(evicted.await)
}

async fn usage(core: &Core, call: UsageCall) -> Served<UsageCall> {
    Ok(core.usage.local(&call.environment).await)
}

async fn usage_counts(core: &Core, call: UsageCountsCall) -> Served<UsageCountsCall> {
    Ok(core.usage.counts.serve(call).await)
}

async fn roster(core: &Core, call: RosterCall) -> Served<RosterCall> {
    Ok(Some(core.roster.serve(&call).await))
}

async fn review(core: &Core, call: ReviewCall) -> Served<ReviewCall> {
    let leases = &core.reviews.leases;
    Ok(leases
        .accept(call.offer)
        .map(|lease| leases.progress(&lease)))
}

async fn process_reads(core: &Core, call: ProcessReadsCall) -> Served<ProcessReadsCall> {
    Ok(Some(core.usage.hosts.of(&call.rollout)))
}

async fn webhook_queue(core: &Core, call: WebhookQueueCall) -> Served<WebhookQueueCall> {
    let response = core.webhook_queues.serve(&call.json).await;
    response.map_err(bad_request)
}

async fn event_page(core: &Core, call: EventPageCall) -> Served<EventPageCall> {
    Ok(core.serve_event_page(call).await)
}

async fn guard_readings(core: &Core, call: GuardReadingsCall) -> Served<GuardReadingsCall> {
    Ok(core.published_readings(&call))
}

/// What a leader does with a forwarded write.
async fn write(writer: &Writer, within_ms: u64, request: Arc<Request>) -> WriteReply {
    let deadline = Instant::now() + Duration::from_millis(within_ms);
    match writer.enqueue(request, deadline).await {
        Written::Outcome(outcome) => WriteReply::Outcome(outcome),
        Written::NotLeader => WriteReply::NotLeader,
        Written::Busy => WriteReply::Busy,
        Written::Full(shortage) => WriteReply::Full(shortage),
        Written::Unknown => WriteReply::Unknown,
    }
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
        feature_level: view.features().allowed_level().max(view.level()),
    }
}
