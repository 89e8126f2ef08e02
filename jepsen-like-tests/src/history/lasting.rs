//! What was seen during a fault that lasts. Times are in nanoseconds since the recorder began.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// One fault, or several at once, beside which a majority of the voters was sound and fully connected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastingFault {
    /// What was wrong, and with which nodes.
    pub what: Arc<str>,
    /// When all of it was in effect.
    pub from: u64,
    /// When it was taken back.
    pub until: u64,
    /// The delay that was added to each sync of the sound voters, in milliseconds.
    pub sync_ms: u64,
    /// The kill switches that were sent, one after another.
    pub kill_switches: Vec<KillSwitchSent>,
    /// When a leader of a later term was first seen, for each such term.
    pub elections: Vec<u64>,
}

/// One kill switch, with all its attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KillSwitchSent {
    /// When it was first sent.
    pub sent: u64,
    /// When it was acknowledged, if it was.
    pub acknowledged: Option<u64>,
    /// When, after that, every streaming client had it.
    pub delivered: Option<u64>,
}
