//! Puts changes of the members into the audit log, which knows only writes of objects.

use pennon_raft_store::command::{Expected, Origin};
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use pennon_raft_store::raft::{MemberChange, Raft};
use pennon_raft_store::values::MemberRecord;

/// The write that records a change that was just made. `None` for a transfer of the leadership.
pub fn request(
    raft: &Raft,
    (id, name): (u64, &str),
    change: &MemberChange,
    origin: Origin,
) -> Option<Request> {
    let verb = match change {
        MemberChange::AddLearner(_) => "added",
        MemberChange::Promote => "promoted",
        MemberChange::Demote => "demoted",
        MemberChange::Remove => "removed",
        MemberChange::Lead => return None,
    };
    let members = raft.status().members;
    let names = |votes: bool| {
        let chosen = members.iter().filter(|one| one.vote.counts() == votes);
        let mut names = Vec::from_iter(chosen.map(|one| one.member.name.clone()));
        names.sort();
        names
    };
    let record = build!(MemberRecord {
        change: format!("{verb} {name}"),
        id,
        voters: names(true),
        learners: names(false)
    });
    let reason = origin
        .reason
        .as_deref()
        .map_or(record.change.clone(), |why| {
            format!("{}: {why}", record.change)
        });
    let origin = Origin::new(&origin.actor, Some(&reason));
    let object = MemberRecord::object();
    let operation = Operation::Put(serde_json::json!(record).to_string().into());
    Some(Request::new(
        vec![RequestedWrite::new(object, operation, Expected::Any)],
        origin,
    ))
}
