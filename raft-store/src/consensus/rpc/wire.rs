//! The consensus messages of RPC format 1, and their conversion to and from openraft's types.
//!
//! The encoding is positional: field and variant order are the format. openraft's messages change
//! between its releases, so they are never serialized. Votes, log ids and entries use openraft's
//! encoding, as the log does; `vectors.rs` pins the bytes of all of them.

use openraft::raft;
use serde::{Deserialize, Serialize};

use crate::consensus::types::{RaftEntry, RaftLogId, RaftVote, TypeConfig, log_id};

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

mirror!(VoteRequest = VoteRequest {
    vote: RaftVote,
    last_log_id: Option<RaftLogId>,
    leadership_transfer: bool,
});

impl AppendRequest {
    /// Drops a commit index from a later term than the request's own.
    ///
    /// openraft 0.10.0-alpha.37 checks leadership before it reads the commit index (its issue 2245).
    /// A replication task that is descheduled in between can pair its old vote with a commit made
    /// after a re-election, and the follower would apply entries that were overwritten. A leader
    /// only publishes commits of its own term, so the term identifies every such request. Sender
    /// and receiver both check, because either may run a release without this check.
    pub(crate) fn without_later_commit(mut self) -> Self {
        let term = self.vote.leader_id.term;
        self.leader_commit
            .take_if(|commit| log_id(commit).term > term);
        self
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    PartialSuccess(Option<RaftLogId>),
    Conflict,
    HigherVote(RaftVote),
}

impl From<raft::AppendEntriesResponse<TypeConfig>> for AppendResponse {
    fn from(response: raft::AppendEntriesResponse<TypeConfig>) -> Self {
        match response {
            raft::AppendEntriesResponse::Success => Self::Success,
            raft::AppendEntriesResponse::PartialSuccess(matched) => Self::PartialSuccess(matched),
            raft::AppendEntriesResponse::Conflict => Self::Conflict,
            raft::AppendEntriesResponse::HigherVote(vote) => Self::HigherVote(vote),
        }
    }
}

impl From<AppendResponse> for raft::AppendEntriesResponse<TypeConfig> {
    fn from(response: AppendResponse) -> Self {
        match response {
            AppendResponse::Success => Self::Success,
            AppendResponse::PartialSuccess(matched) => Self::PartialSuccess(matched),
            AppendResponse::Conflict => Self::Conflict,
            AppendResponse::HigherVote(vote) => Self::HigherVote(vote),
        }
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
