//! One type per call between nodes, with its path and its response.
//!
//! A request is the cluster's id and then the call, in bincode, so the order of fields is part of the wire format.
//! Any request or response may end with a [`Tail`], which is sent only from feature level 11.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_raft_store::codec::{self, Unreadable};
use pennon_raft_store::exposures::{Dated, Event, Evicted, LastUsed, Offer, Place};
use pennon_raft_store::plan::ChangeRequest;
use pennon_raft_store::raft::{Member, MemberChange, Standing};
use pennon_raft_store::tail::Tail;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::messages::{
    FORMAT, Held, Hello, Invitation, Judgement, MembershipError, Missed, OldCounts, PeerStatus,
    PieceReply, Reign, Roll, Said, SpaceReport, Stalls, Succession, Tally, TallyQuery, Vitals,
    WriteReply,
};
use super::sessions::{Changes, HostReads, Reader};
use crate::usage_ledger::{Known, LedgerNews, Update};

/// How a call travels.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    /// On the multiplexed connection, if the peer has one and the call is short enough.
    Multiplexed,
    Http,
    /// In pieces by HTTP, so that it delays no heartbeat (I10). It is encoded and decoded off the async threads.
    Bulk,
}

pub(crate) trait Call: Serialize + DeserializeOwned + Send + Sync + 'static {
    const PATH: &str;
    const TRANSPORT: Transport;
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// The tail of the request, for a call that has tagged fields.
    fn tail(&mut self) -> Option<&mut Tail> {
        None
    }

    /// The tail of a response that has tagged fields.
    fn response_tail(_: &mut Self::Response) -> Option<&mut Tail> {
        None
    }

    /// `cluster` is `()` for the calls that a node makes before it has a cluster.
    fn encode(mut self, cluster: impl Serialize) -> Result<Bytes, Unreadable> {
        let tail = self.tail().map(std::mem::take).unwrap_or_default();
        codec::encode_with_tail(FORMAT, &(cluster, self), &tail)
    }

    fn decode<Id: DeserializeOwned>(bytes: &[u8]) -> Result<(Id, Self), Unreadable> {
        let ((cluster, mut call), tail) = codec::decode_with_tail::<(Id, Self)>(FORMAT, bytes)?;
        if let Some(own) = call.tail() {
            *own = tail;
        }
        Ok((cluster, call))
    }

    fn encode_response(mut response: Self::Response) -> Result<Bytes, Unreadable> {
        let tail = Self::response_tail(&mut response).map(std::mem::take);
        codec::encode_with_tail(FORMAT, &response, &tail.unwrap_or_default())
    }

    fn decode_response(bytes: &[u8]) -> Result<Self::Response, Unreadable> {
        let (mut response, tail) = codec::decode_with_tail(FORMAT, bytes)?;
        if let Some(own) = Self::response_tail(&mut response) {
            *own = tail;
        }
        Ok(response)
    }
}

macro_rules! calls {
    ($(
        $(#[$doc:meta])*
        $path:literal, $transport:ident: $name:ident $({ $($(#[$option:meta])* $field:ident: $type:ty),* })? -> $response:ty
        $(where { $($method:item)* })?;
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Serialize, Deserialize)]
        pub(crate) struct $name { $($($(#[$option])* pub(crate) $field: $type),*)? }

        impl Call for $name {
            const PATH: &str = $path;
            const TRANSPORT: Transport = Transport::$transport;
            type Response = $response;
            $($($method)*)?
        }
    )*};
}

// Bootstrap. These requests have no cluster id.
calls! {
    "hello", Http: HelloCall -> Hello;
    "join", Http: JoinCall { invitation: Invitation } -> Result<(), String>;
    /// A member of a cluster has this peer address.
    "cluster-exists", Http: ClusterExistsCall { address: String } -> ();
    /// Each side says which clusters its own has replaced.
    "succession", Http: SuccessionCall { caller: Option<Succession> } -> Option<Succession>;
    /// `bytes` from `offset` of a request of `length` bytes to `path`. It asks for `wanted` bytes of the response after those
    /// `received`. The first piece has no `transfer`; the reply is `None` if the peer does not know it.
    "piece", Multiplexed: PieceCall {
        transfer: Option<u64>, path: String, length: u64, offset: u64, bytes: Bytes, received: u64, wanted: u64
    } -> Option<PieceReply>;
}

// Reads and writes.
calls! {
    "read-index", Multiplexed: ReadIndexCall -> Option<u64>;
    "write", Multiplexed: WriteCall { within_ms: u64, request: Arc<ChangeRequest> } -> WriteReply;
    /// Several writes, each with its timeout. The replies are in their order.
    "writes", Multiplexed: WritesCall { writes: Vec<(u64, Arc<ChangeRequest>)> } -> Vec<WriteReply>;
}

// Membership and health.
calls! {
    "status", Http: StatusCall -> PeerStatus;
    "vitals", Http: VitalsCall { node: u64 } -> Option<Vitals>;
    "stalls", Http: StallsCall -> Stalls;
    "clock", Http: ClockCall -> u64;
    "space", Http: SpaceCall -> SpaceReport;
    "standing", Http: StandingCall { node: u64 } -> Option<Standing>;
    "judgement", Http: JudgementCall { reign: Reign } -> Judgement;
    "address", Http: AddressCall { node: u64 } -> Option<String>;
    "announce", Http: AnnounceCall { node: u64, member: Member } -> bool;
    /// Only the leader may decide a call that was `forwarded`.
    "member", Http: MemberCall { node: u64, change: MemberChange, within_ms: u64, forwarded: bool }
        -> Result<(), MembershipError>;
}

// Receipts.
calls! {
    "applied", Http: AppliedCall { version: Version, within_ms: u64 } -> bool;
    "receipts", Http: ReceiptsCall { environment: EnvironmentKey, version: Version, within_ms: u64 } -> Said;
    "tally", Http: TallyCall { receipts: ReceiptsCall, node: u64, query: TallyQuery } -> Tally where {
        fn tail(&mut self) -> Option<&mut Tail> { Some(&mut self.query.tail) }
        fn response_tail(tally: &mut Tally) -> Option<&mut Tail> { Some(&mut tally.tail) }
    };
    "roll", Http: RollCall { known: Option<u64> } -> Option<Roll>;
    /// What changed in the roster after a revision of one of the peer's runs. The response names its present run.
    "roster", Bulk: RosterCall { run: u64, revision: u64 } -> Option<(u64, Changes)>;
    /// Who has told the peer that it reads the flag of a rollout with a canary.
    "host-reads", Bulk: HostReadsCall { rollout: String } -> Option<BTreeMap<Reader, HostReads>>;
}

// Events and side records. A response of `None` means that the peer's store is unavailable.
calls! {
    /// Events to store, with their periods.
    "events-hold", Bulk: HoldEventsCall { events: Vec<(Option<u64>, Event)> } -> Held;
    "events-offer", Bulk: OfferCall { from: Place, with_events: bool } -> Option<Offer> where {
        fn response_tail(offer: &mut Option<Offer>) -> Option<&mut Tail> {
            Some(&mut offer.as_mut()?.tail)
        }
    };
    "events-evicted", Bulk: EvictedCall { environment: String } -> Option<Evicted>;
    "usage", Bulk: UsageCall { environment: EnvironmentKey } -> Option<LastUsed>;
    "usage-counts", Bulk: UsageCountsCall { environment: EnvironmentKey, known: Known, offered: Vec<Update> }
        -> Option<LedgerNews>;
    "webhook-queue", Bulk: WebhookQueueCall { json: String } -> String;
    /// Below feature level 4, in place of [`HoldEventsCall`].
    "exposures-hold", Bulk: HoldCall { events: Vec<Dated> } -> Held;
    /// Below feature level 4, in place of [`OfferCall`].
    "exposures-missed", Bulk: MissedCall { from: Place } -> Option<Missed>;
    /// Below feature level 4, in place of [`EvictedCall`].
    "exposures-old", Bulk: OldCountsCall -> Option<OldCounts>;
}
