//! Text from users is never read as a marker of the encoding, forwarded or not.

use pennon_raft_store::codec;
use pennon_raft_store::command::{Expected, ObjectId, Outcome, Refusal};
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};

use crate::support::{Cluster, env, policy, put, request, segment};

/// The refusals of a change set made on the leader, and of the same one forwarded to it.
fn refusals(cluster: &Cluster, writes: Vec<RequestedWrite>) -> [Refusal; 2] {
    let local = Request::new(writes, request(Vec::new()).origin);
    let encoded = codec::encode(1, &local).unwrap();
    let forwarded: Request = codec::decode(1, &encoded).unwrap();
    assert!(!forwarded.is_kill_switch(), "{forwarded:?}");
    [local, forwarded].map(
        |request| match DraftBatch::on(&cluster.machine).plan(&request) {
            Planned::Answered(Outcome::Refused { refusal, .. }) => refusal,
            other => panic!("{request:?}: {other:?}"),
        },
    )
}

#[test]
fn a_value_that_starts_with_a_marker_is_invalid() {
    let cluster = Cluster::with_flag();
    for (object, text) in [
        (segment("s"), "\0{\"action\":\"add\",\"ids\":[\"u\"]}"),
        (ObjectId::pending("7"), "\u{1}\"Pause\""),
        (ObjectId::pending("7"), "\u{2}\"Cancel\""),
    ] {
        let write = RequestedWrite::new(object, Operation::Put(text.into()), Expected::Any);
        for refusal in refusals(&cluster, vec![write]) {
            let is_invalid = matches!(refusal, Refusal::Invalid { .. });
            assert!(is_invalid, "{text:?}: {refusal:?}");
        }
    }
}

#[test]
fn a_precondition_on_a_key_named_override_overrides_nothing() {
    let mut cluster = Cluster::with_flag();
    cluster.written(vec![put(env("e"), r#"{"require_approval":true}"#)]);
    for expected in [Expected::Any, Expected::Absent] {
        let writes = vec![
            RequestedWrite::new(policy("f"), Operation::Delete, Expected::Any),
            RequestedWrite::new(ObjectId::pending("override"), Operation::Rely, expected),
        ];
        for refusal in refusals(&cluster, writes) {
            let is_gated = matches!(refusal, Refusal::ApprovalRequired(..));
            assert!(is_gated, "{expected:?}: {refusal:?}");
        }
    }
}
