//! Projects in the planner: rights against the state that a write is applied to.

use pennon_raft_store::command::{Expected, ObjectId, Outcome, Refusal};
use pennon_raft_store::plan::{Operation, RequestedWrite};
use serde_json::{Value, json};

use crate::support::{
    Cluster, FLAG, POLICY, delete, e, flag, named, policy, put, request, segment, switch,
};

const EDITOR: &str = "checkout";

fn definition(fields: Value) -> String {
    let mut value: Value = serde_json::from_str(FLAG).unwrap();
    for (name, field) in fields.as_object().unwrap() {
        value[name] = field.clone();
    }
    value.to_string()
}

fn move_to(project: &str) -> RequestedWrite {
    put(flag("f"), &definition(json!({"project": project})))
}

fn token(id: &str, mut value: Value) -> RequestedWrite {
    value["sha256"] = "0".repeat(64).into();
    put(ObjectId::token(id), &value.to_string())
}

fn limited(roles: Value) -> RequestedWrite {
    let value = json!({"kind": "writer", "environments": ["e"], "limited_roles": roles});
    token(EDITOR, value)
}

fn with_admin() -> Cluster {
    let mut cluster = Cluster::with_flag();
    cluster.written(vec![token("theadmin", json!({"kind": "admin"}))]);
    cluster
}

/// The flag is in the project of the token [`EDITOR`].
fn cluster() -> Cluster {
    let mut cluster = with_admin();
    cluster.written(vec![limited(json!({"e": ["editor:checkout"]}))]);
    cluster.written(vec![move_to("checkout")]);
    cluster
}

fn as_editor(write: RequestedWrite) -> Vec<RequestedWrite> {
    let relied = RequestedWrite {
        object: ObjectId::token(EDITOR),
        operation: Operation::Rely,
        expected: Expected::Present,
    };
    vec![write, relied]
}

fn is_forbidden(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Refused { refusal, .. } if matches!(refusal, Refusal::Forbidden(..)))
}

#[test]
fn invalid_values_are_located() {
    for (name, value) in [
        ("project", json!("")),
        ("project", json!("a b")),
        ("project", json!(7)),
        ("owner", json!("a\nb")),
        ("remove_by", json!("2027-02-30")),
        ("remove_by", json!("2027-03-31T00:00:00Z")),
    ] {
        let write = put(flag("f"), &definition(json!({name: value})));
        let Refusal::Invalid { faults, .. } = cluster().refused(vec![write]) else {
            panic!("{name} {value}");
        };
        assert_eq!(faults[0].pointer, format!("/{name}"));
    }
}

#[test]
fn clients_get_the_same_states_with_and_without_the_fields() {
    let all = json!({"project": "a", "owner": "Ada", "remove_by": "2027-03-31"});
    let [with, without] = [(all, r#"{"project":"a"}"#), (json!({}), "{}")].map(|(fields, text)| {
        let mut cluster = with_admin();
        cluster.written(vec![
            put(flag("f"), &definition(fields)),
            put(segment("s"), text),
        ]);
        cluster.machine.config_snapshot(&e()).unwrap()
    });
    assert_eq!(with.states().len(), 2);
    assert_eq!(with.digest(), without.digest());
}

#[test]
fn a_move_earlier_in_the_same_batch_counts() {
    let outcomes = cluster().batch(&[
        request(vec![move_to("search")]),
        request(as_editor(switch("f", false))),
    ]);
    assert!(is_forbidden(&outcomes[1]), "{outcomes:?}");
}

#[test]
fn a_refusal_is_not_remembered_under_its_request_id() {
    let mut cluster = cluster();
    cluster.written(vec![move_to("search")]);
    let retried = [named("k", 1, as_editor(put(policy("f"), POLICY)))];
    assert!(is_forbidden(&cluster.batch(&retried)[0]));
    cluster.written(vec![move_to("checkout")]);
    assert!(matches!(
        cluster.batch(&retried)[0],
        Outcome::Written { .. }
    ));
}

#[test]
fn an_empty_list_of_limited_roles_gives_no_right() {
    let mut cluster = with_admin();
    cluster.written(vec![limited(json!({}))]);
    assert!(is_forbidden(&cluster.one(as_editor(switch("f", false)))));
}

#[test]
fn the_limited_roles_of_a_token_cannot_change() {
    let wider = limited(json!({"e": ["editor:checkout", "editor:search"]}));
    let refusal = cluster().refused(vec![wider]);
    assert!(matches!(refusal, Refusal::Invalid { .. }), "{refusal:?}");
}

#[test]
fn a_creation_is_recorded_once() {
    let mut cluster = cluster();
    let write_as = |cluster: &mut Cluster, actor: &str, write| {
        let mut request = request(vec![write]);
        request.origin.actor = actor.into();
        cluster.batch(&[request]);
        let creation = cluster.machine.creation("g");
        creation.map(|one| (one.by.to_string(), one.at_ms))
    };
    let by = |name: &str| Some((name.to_owned(), 1_000));
    assert_eq!(
        write_as(&mut cluster, "ada", put(flag("g"), FLAG)),
        by("ada")
    );
    assert_eq!(
        write_as(&mut cluster, "bob", put(flag("g"), FLAG)),
        by("ada")
    );
    assert_eq!(write_as(&mut cluster, "bob", delete(flag("g"))), None);
    assert_eq!(
        write_as(&mut cluster, "eve", put(flag("g"), FLAG)),
        by("eve")
    );
}
