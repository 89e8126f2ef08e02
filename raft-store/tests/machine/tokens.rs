//! Tokens (I12): made and revoked and nothing else; a change set that relies on one that is gone changes nothing,
//! whatever batch it is in; a restore brings none back.

use std::collections::BTreeMap;
use std::sync::Arc;

use pennon_evaluator::SecretHash;
use pennon_raft_store::backup::differences;
use pennon_raft_store::command::{Expected, ObjectId, Outcome, Refusal};
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};

use crate::support::*;

const ADMIN: &str = "admin001";
const OTHER: &str = "other001";

fn token(id: &str) -> ObjectId {
    ObjectId::token(id)
}

fn value(kind: &str, environments: &str, secret: &str) -> String {
    let hash = SecretHash::of(secret);
    format!(r#"{{"kind":"{kind}","environments":[{environments}],"sha256":"{hash}"}}"#)
}

fn admin() -> String {
    value("admin", "", "a")
}

fn server() -> String {
    value("server", r#""e""#, "s")
}

/// With an admin's token and a server's.
fn closed() -> Cluster {
    let mut cluster = Cluster::with_flag();
    cluster.written(vec![put(token(ADMIN), &admin())]);
    cluster.written(vec![put(token(OTHER), &server())]);
    cluster
}

fn relying(id: &str, expected: Expected, writes: Vec<RequestedWrite>) -> Request {
    let relied = RequestedWrite {
        object: token(id),
        operation: Operation::Rely,
        expected,
    };
    request(writes.into_iter().chain([relied]).collect())
}

#[test]
fn the_first_is_an_admins_and_so_is_the_last_but_one() {
    let mut cluster = Cluster::with_flag();
    let Refusal::Invalid { faults, .. } = cluster.refused(vec![put(token(OTHER), &server())])
    else {
        panic!("the cluster is closed and nobody can open it")
    };
    assert_eq!(faults[0].pointer, "/kind");
    assert!(!cluster.machine.has_tokens());
    // Together they may come.
    cluster.written(vec![
        put(token(OTHER), &server()),
        put(token(ADMIN), &admin()),
    ]);
    let refusal = cluster.refused(vec![delete(token(ADMIN))]);
    let Refusal::InUse { object, users } = refusal else {
        panic!("{refusal:?}")
    };
    assert_eq!((object, users.len()), (token(ADMIN), 1));
    cluster.written(vec![delete(token(OTHER))]);
    cluster.written(vec![delete(token(ADMIN))]);
    assert!(!cluster.machine.has_tokens(), "it is open again");
}

#[test]
fn of_a_token_only_the_description_changes() {
    let mut cluster = closed();
    let described = server().replacen('{', r#"{"description":"the shop","#, 1);
    cluster.written(vec![put(token(OTHER), &described)]);
    for changed in [
        value("browser", r#""e""#, "s"),
        value("server", r#""e""#, "another"),
        value("writer", r#""*""#, "s"),
    ] {
        let refusal = cluster.refused(vec![put(token(OTHER), &changed)]);
        assert!(matches!(refusal, Refusal::Invalid { .. }), "{refusal:?}");
    }
    let nowhere = value("server", r#""nowhere""#, "n");
    let refusal = cluster.refused(vec![put(token("nowhere01"), &nowhere)]);
    assert_eq!(
        refusal,
        Refusal::NotFound {
            object: env("nowhere")
        }
    );
    let bad_id = cluster.refused(vec![put(token("Short"), &server())]);
    assert!(matches!(bad_id, Refusal::Invalid { .. }), "{bad_id:?}");
}

#[test]
fn a_loaded_machine_knows_its_tokens() {
    let cluster = closed();
    let loaded = reload(&cluster.machine);
    assert!(loaded.has_same_tokens(&cluster.machine) && loaded.has_tokens());
    assert!(loaded.token(OTHER).is_some_and(|token| token.covers("e")));
    let before = cluster.machine.clone();
    let mut after = closed();
    after.written(vec![put(flag("g"), FLAG)]);
    assert!(before.has_same_tokens(&after.machine));
    after.written(vec![delete(token(OTHER))]);
    assert!(!before.has_same_tokens(&after.machine));
    assert!(after.machine.token(OTHER).is_none());
}

/// Whoever lost his token between being let in and the leader has lost the write, too.
#[test]
fn a_write_that_relies_on_a_token_comes_before_its_end_or_never() {
    let mut cluster = closed();
    let write = |key: &str| relying(OTHER, Expected::Present, vec![put(flag(key), FLAG)]);
    let outcomes = cluster.batch(&[write("before"), write("also-before")]);
    assert!(
        outcomes
            .iter()
            .all(|one| matches!(one, Outcome::Written { .. }))
    );

    // In one batch: what was planned first happened first.
    let revoke = request(vec![delete(token(OTHER))]);
    let outcomes = cluster.batch(&[write("in-time"), revoke, write("too-late")]);
    let refusal = Refusal::Conflict {
        object: token(OTHER),
        expected: Expected::Present,
        found: None,
    };
    assert!(matches!(&outcomes[2], Outcome::Refused { refusal: found, .. } if *found == refusal));
    assert!(cluster.machine.object(&flag("in-time")).is_some());
    assert!(cluster.machine.object(&flag("too-late")).is_none());

    // It is not remembered: with another token the same request happens.
    let mut again = named("k", 1, vec![put(flag("too-late"), FLAG)]);
    let relied = write("x").writes.pop().unwrap();
    again.writes.push(relied);
    assert!(matches!(
        cluster.batch(&[again.clone()])[0],
        Outcome::Refused { .. }
    ));
    again.writes.pop();
    assert!(matches!(
        cluster.batch(&[again])[0],
        Outcome::Written { .. }
    ));
}

#[test]
fn nobody_writes_without_a_token_once_there_is_one() {
    let mut cluster = Cluster::with_flag();
    let write = |key: &str| relying("", Expected::Absent, vec![put(flag(key), FLAG)]);
    let first = request(vec![put(token(ADMIN), &admin())]);
    let outcomes = cluster.batch(&[write("open"), first, write("closed")]);
    assert!(matches!(outcomes[0], Outcome::Written { .. }));
    assert!(matches!(outcomes[1], Outcome::Written { .. }));
    assert!(
        matches!(outcomes[2], Outcome::Refused { .. }),
        "{outcomes:?}"
    );
    cluster.written(vec![delete(token(ADMIN))]);
    assert!(matches!(
        cluster.batch(&[write("closed")])[0],
        Outcome::Written { .. }
    ));
}

/// Which tokens there may be depends on which there are, so a batch decides about them once.
#[test]
fn two_change_sets_about_tokens_do_not_share_a_batch() {
    let cluster = closed();
    let mut draft = DraftBatch::on(&cluster.machine);
    let of = |id: &str| request(vec![delete(token(id))]);
    assert!(matches!(draft.plan(&of(OTHER)), Planned::Batched(..)));
    assert_eq!(draft.plan(&of(ADMIN)), Planned::Later);
    assert!(matches!(
        draft.plan(&request(vec![put(flag("g"), FLAG)])),
        Planned::Batched(..)
    ));
}

#[test]
fn a_restore_leaves_tokens_as_they_are() {
    let mut cluster = closed();
    let objects = cluster.machine.all_objects();
    let then: BTreeMap<ObjectId, Arc<str>> = objects
        .map(|(id, object)| (id.clone(), object.value.clone()))
        .collect();
    cluster.written(vec![delete(token(OTHER))]);
    let new = value("server", r#""e""#, "new");
    cluster.written(vec![put(token("newer001"), &new), put(flag("g"), FLAG)]);
    let differing = differences(&cluster.machine, &then);
    let objects: Vec<_> = differing.iter().map(|one| one.object.clone()).collect();
    assert_eq!(objects, [flag("g")], "I12");
}
