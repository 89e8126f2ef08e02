//! The consensus messages of RPC format 1, and their conversion to and from openraft's types.
//!
//! The encoding is positional: field and variant order are the format. openraft's messages change
//! between its releases, so they are never serialized. Votes, log ids and entries use openraft's
//! encoding, as the log does; `vectors.rs` pins the bytes of all of them.

use openraft::raft;
use serde::{Deserialize, Serialize};

use crate::consensus::types::{RaftEntry, RaftLogId, RaftVote, TypeConfig};

/// Declares a message that has the same fields as one of openraft's.
macro_rules! mirror {
    ($name:ident = $theirs:ident { $($field:ident: $kind:ty),* $(,)? }) => {
        #[derive(Clone, Debug, Serialize, Deserialize)]
        pub(crate) struct $name {
            $(pub(crate) $field: $kind),*
        }

        impl From<raft::$theirs<TypeConfig>> for $name {
            fn from(raft::$theirs { $($field),* }: raft::$theirs<TypeConfig>) -> Self {
                Self { $($field),* }
            }
        }

        impl From<$name> for raft::$theirs<TypeConfig> {
            fn from($name { $($field),* }: $name) -> Self {
                Self { $($field),* }
            }
        }
    };
}

mirror!(AppendRequest = AppendEntriesRequest {
    vote: RaftVote,
    prev_log_id: Option<RaftLogId>,
    entries: Vec<RaftEntry>,
    leader_commit: Option<RaftLogId>,
});

mirror!(VoteResponse = VoteResponse {
    vote: RaftVote,
    vote_granted: bool,
    last_log_id: Option<RaftLogId>,
});

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    pub(crate) vote: RaftVote,
    pub(crate) last_log_id: Option<RaftLogId>,
    /// Whether the leader of the term before has handed over, so that its lease does not count.
    pub(crate) leadership_transfer: bool,
}

impl From<raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: raft::VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl VoteRequest {
    /// The message does not name the leader that handed over. A term has one leader, so it is the one that the
    /// receiver follows, if that leads the term before the candidate's.
    pub(crate) fn received_by(self, own: RaftVote) -> raft::VoteRequest<TypeConfig> {
        let is_next_term = own.leader_id.term + 1 == self.vote.leader_id.term;
        let is_authorized = self.leadership_transfer && own.committed && is_next_term;
        raft::VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: is_authorized.then_some(own),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    PartialSuccess(Option<RaftLogId>),
    Conflict,
    HigherVote(RaftVote),
}

impl From<raft::AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: raft::AppendResult<TypeConfig>) -> Self {
        match result {
            // A follower accepts all entries of a request, or none.
            Ok(_) => Self::Success,
            Err(raft::AppendError::Conflict { .. }) => Self::Conflict,
            Err(raft::AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// Its meaning for a request of the entries after `prev`, up to `last`. `None` for a conflict at the start of the
    /// log, which no follower can have.
    pub(crate) fn result(
        self,
        prev: Option<RaftLogId>,
        last: Option<RaftLogId>,
    ) -> Option<raft::AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(matched) => Ok(matched),
            Self::Conflict => Err(raft::AppendError::Conflict {
                log_id: prev?,
                hint: None,
            }),
            Self::HigherVote(vote) => Err(raft::AppendError::HigherVote(vote)),
        })
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TransferRequest {
    pub(crate) from: RaftVote,
    pub(crate) to: u64,
    pub(crate) last_log_id: Option<RaftLogId>,
}

impl From<raft::TransferLeaderRequest<TypeConfig>> for TransferRequest {
    fn from(request: raft::TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            from: *request.from_leader(),
            to: *request.to_node_id(),
            last_log_id: request.last_log_id().copied(),
        }
    }
}

impl From<TransferRequest> for raft::TransferLeaderRequest<TypeConfig> {
    fn from(request: TransferRequest) -> Self {
        Self::new(request.from, request.to, request.last_log_id)
    }
}

/// Each variant holds the expected value, then the actual one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum TransferError {
    VoteChanged(RaftVote, RaftVote),
    LogNotFlushed(Option<RaftLogId>, Option<RaftLogId>),
}

impl From<raft::TransferLeaderError<TypeConfig>> for TransferError {
    fn from(error: raft::TransferLeaderError<TypeConfig>) -> Self {
        use raft::TransferLeaderError::{LogNotFlushed, VoteChanged};
        match error {
            VoteChanged { expected, actual } => Self::VoteChanged(expected, actual),
            LogNotFlushed { expected, actual } => Self::LogNotFlushed(expected, actual),
        }
    }
}

impl From<TransferError> for raft::TransferLeaderError<TypeConfig> {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::VoteChanged(expected, actual) => Self::VoteChanged { expected, actual },
            TransferError::LogNotFlushed(expected, actual) => {
                Self::LogNotFlushed { expected, actual }
            }
        }
    }
}
