//! One type per call between nodes, with its path and its response.
//!
//! A request is the cluster's id and then the call, in bincode, so the order of fields is part of the wire format.
//! Any request or response may end with a [`Tail`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pennon_raft_store::codec::{self, Unreadable};
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::plan::Request;
use pennon_raft_store::raft::{Member, MemberChange, Standing};
use pennon_raft_store::tail::{Field, Tail};
use pennon_raft_store::values::LostKillSwitch;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::messages::{
    FORMAT, Hello, Invitation, Judgement, MembershipError, PeerStatus, PieceReply, Reign,
    SpaceReport, Stalls, Succession, Vitals, WriteReply,
};

const DISK_HUNG: Field<u64> = Field::new("disk_hung_seconds");
const KILL_SWITCH_WAIT: Field<u64> = Field::new("kill_switch_ms");
/// The peer address of the caller of a [`SuccessionCall`].
pub const CALLER_ADDRESS: Field<String> = Field::new("address");

/// How a call travels.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// On the multiplexed connection, if the peer has one and the call is short enough.
    Multiplexed,
    Http,
    /// In pieces by HTTP, so that it delays no heartbeat (I10). It is encoded and decoded off the async threads.
    Bulk,
}

pub trait Call: Serialize + DeserializeOwned + Send + Sync + 'static {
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

/// Declares calls. Each crate declares its own, and the server routes them.
#[macro_export]
macro_rules! calls {
    ($(
        $(#[$doc:meta])*
        $path:literal, $transport:ident: $name:ident $({ $($(#[$option:meta])* $field:ident: $type:ty),* })? -> $response:ty
        $(where { $($method:item)* })?;
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
        pub struct $name { $($($(#[$option])* pub $field: $type),*)? }

        impl $crate::peer::calls::Call for $name {
            const PATH: &str = $path;
            const TRANSPORT: $crate::peer::calls::Transport = $crate::peer::calls::Transport::$transport;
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
    "succession", Http: SuccessionCall { caller: Option<Succession>, #[serde(skip)] tail: Tail } -> Option<Succession> where {
        fn tail(&mut self) -> Option<&mut Tail> { Some(&mut self.tail) }
    };
    /// `bytes` from `offset` of a request of `length` bytes to `path`. It asks for `wanted` bytes of the response after those
    /// `received`. The first piece has no `transfer`; the reply is `None` if the peer does not know it.
    "piece", Multiplexed: PieceCall {
        transfer: Option<u64>, path: String, length: u64, offset: u64, bytes: Bytes, received: u64, wanted: u64
    } -> Option<PieceReply>;
}

// Reads and writes.
calls! {
    "read-index", Multiplexed: ReadIndexCall -> Option<u64>;
    "write", Multiplexed: WriteCall { within_ms: u64, request: Arc<Request> } -> WriteReply;
    /// Several writes, each with its timeout. The replies are in their order.
    "writes", Multiplexed: WritesCall { writes: Vec<(u64, Arc<Request>)> } -> Vec<WriteReply>;
}

// Membership and health.
calls! {
    "status", Http: StatusCall -> PeerStatus;
    "vitals", Http: VitalsCall { node: u64 } -> Option<Vitals> where {
        fn encode_response(vitals: Self::Response) -> Result<Bytes, Unreadable> {
            let mut tail = Tail::default();
            if let Some(time) = vitals.and_then(|vitals| vitals.disk_hung) {
                tail.set(&DISK_HUNG, &time.as_secs());
            }
            codec::encode_with_tail(FORMAT, &vitals, &tail)
        }
        fn decode_response(bytes: &[u8]) -> Result<Self::Response, Unreadable> {
            let (vitals, tail): (Self::Response, _) = codec::decode_with_tail(FORMAT, bytes)?;
            let disk_hung = tail.get(&DISK_HUNG).map(Duration::from_secs);
            Ok(vitals.map(|vitals| Vitals { disk_hung, ..vitals }))
        }
    };
    /// From a member of a replaced cluster to its successor, which says whether it has stored them.
    "lost-kill-switches", Http: LostKillSwitchesCall { cluster: ClusterId, lost: Vec<LostKillSwitch> } -> bool;
    "stalls", Http: StallsCall -> Stalls where {
        fn encode_response(stalls: Stalls) -> Result<Bytes, Unreadable> {
            let mut tail = Tail::default();
            if stalls.kill_switch_ms > 0 {
                tail.set(&KILL_SWITCH_WAIT, &stalls.kill_switch_ms);
            }
            codec::encode_with_tail(FORMAT, &stalls, &tail)
        }
        fn decode_response(bytes: &[u8]) -> Result<Stalls, Unreadable> {
            let (stalls, tail) = codec::decode_with_tail(FORMAT, bytes)?;
            let kill_switch_ms = tail.get(&KILL_SWITCH_WAIT).unwrap_or(0);
            Ok(Stalls { kill_switch_ms, ..stalls })
        }
    };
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
