//! The calls between members for receipts, the roster and usage.

use std::collections::BTreeMap;

use bytes::Bytes;
use pennon_cluster::calls;
use pennon_cluster::peer::messages::FORMAT;
use pennon_cluster::peer::{ANSWER_MAX, PeerClient, left_ms};
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_raft_store::codec::{self, Unreadable};
use pennon_raft_store::exposures::LastUsed;
use pennon_raft_store::raft::{Member, MemberStatus};
use pennon_raft_store::tail::Tail;
use tokio::time::Instant;

use super::messages::{ClientLists, Tally, TallyQuery};
use super::readers::{ProcessReads, Reader};
use super::reviews::{ReviewOffer, ReviewProgress};
use super::sessions::Changes;
use crate::usage_ledger::{Known, LedgerNews, Update};

// Receipts.
calls! {
    "applied", Http: AppliedCall { version: Version, within_ms: u64 } -> bool;
    "tally", Http: TallyCall { environment: EnvironmentKey, version: Version, within_ms: u64, node: u64, query: TallyQuery }
        -> Tally where {
        fn tail(&mut self) -> Option<&mut Tail> { Some(&mut self.query.tail) }
        fn response_tail(tally: &mut Tally) -> Option<&mut Tail> { Some(&mut tally.tail) }
    };
    "roll", Http: ClientListsCall { known: Option<u64> } -> Option<ClientLists>;
    /// What changed in the roster after a revision of one of the peer's runs. The response names its present run.
    "roster", Bulk: RosterCall { run: u64, revision: u64 } -> Option<(u64, Changes)> where {
        fn encode_response(response: Self::Response) -> Result<Bytes, Unreadable> {
            let tail = response.as_ref().map_or_else(Tail::default, |(_, changes)| changes.tail());
            codec::encode_with_tail(FORMAT, &response, &tail)
        }
        fn decode_response(bytes: &[u8]) -> Result<Self::Response, Unreadable> {
            let (response, tail): (Self::Response, _) = codec::decode_with_tail(FORMAT, bytes)?;
            Ok(response.map(|(run, changes)| (run, changes.with_tail(&tail))))
        }
    };
    /// Who has told the peer that it reads the flag of a rollout with a canary.
    "process-reads", Bulk: ProcessReadsCall { rollout: String } -> Option<BTreeMap<Reader, ProcessReads>>;
}

calls! {
    /// Starts or renews a live review. `None` if the peer has too many.
    "review", Bulk: ReviewCall { offer: ReviewOffer } -> Option<ReviewProgress>;
}

// Usage. A response of `None` means that the peer's store is unavailable.
calls! {
    "usage", Bulk: UsageCall { environment: EnvironmentKey } -> Option<LastUsed>;
    "usage-counts", Bulk: UsageCountsCall { environment: EnvironmentKey, known: Known, offered: Vec<Update> }
        -> Option<LedgerNews>;
}

/// Asks a member whether it applies a version before the deadline; `None` without an answer.
pub async fn applied(
    peers: &PeerClient,
    to: &Member,
    version: Version,
    deadline: Instant,
) -> Option<bool> {
    let within_ms = left_ms(deadline);
    let call = AppliedCall { version, within_ms };
    peers.ask(to, call, deadline + ANSWER_MAX).await.ok()
}

/// Asks a member who has a version in an environment, after it has waited until `waits_until`. It may name only laggards
/// and the clients in `query`.
pub async fn tally(
    peers: &PeerClient,
    to: &MemberStatus,
    environment: &EnvironmentKey,
    version: Version,
    query: &TallyQuery,
    waits_until: Instant,
) -> Option<Tally> {
    let call = TallyCall {
        environment: environment.clone(),
        version,
        within_ms: left_ms(waits_until),
        node: to.id,
        query: query.clone(),
    };
    peers
        .ask(&to.member, call, waits_until + ANSWER_MAX)
        .await
        .ok()
}

/// Asks a member who is connected to it, if that changed; `None` without an answer.
pub async fn client_lists(
    peers: &PeerClient,
    to: &Member,
    known: Option<u64>,
    deadline: Instant,
) -> Option<Option<ClientLists>> {
    peers
        .ask(to, ClientListsCall { known }, deadline)
        .await
        .ok()
}
