//! Event counters of a session.

/// How often things happened since the client started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Counters {
    /// Connections begun.
    pub connects: u64,
    /// Connections given up after something went wrong.
    pub failures: u64,
    /// Messages received.
    pub messages: u64,
    /// Snapshots received, refused ones included.
    pub snapshots: u64,
    /// Deltas received, refused ones included.
    pub deltas: u64,
    /// Heartbeats received.
    pub heartbeats: u64,
    /// Snapshots refused because they were older than what is held.
    pub refused_older: u64,
    /// Deltas refused because they did not start from what is held.
    pub gaps: u64,
    /// Snapshots and deltas refused because they were damaged or their digest did not match.
    pub digest_failures: u64,
    /// Times that a node of another cluster was turned away.
    pub foreign: u64,
    /// Times that another cluster's state was taken over, because its versions are higher.
    pub clusters: u64,
    /// Streams that fell silent.
    pub silences: u64,
    /// Streams opened anew because of their age.
    pub renewals: u64,
    /// Nodes that said goodbye.
    pub goodbyes: u64,
    /// Streams that started over.
    pub resets: u64,
    /// Polls that were answered.
    pub polls: u64,
    /// Receipts that a node took.
    pub receipts: u64,
    /// Receipts that did not arrive or were refused. Nothing depends on them but who waits for them.
    pub receipt_failures: u64,
}
