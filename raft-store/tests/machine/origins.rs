//! The tail of an origin.

use pennon_raft_store::command::Origin;
use pennon_raft_store::plan::{Draft, Planned, Request};

use crate::support::{Cluster, request, switch};

/// The origin as the leader puts it into the log.
fn logged(origin: &Origin) -> Origin {
    let cluster = Cluster::with_flag();
    let mut request = request(vec![switch("f", false)]);
    request.origin = origin.clone();
    match Draft::on(&cluster.machine).plan_request(&request) {
        Planned::Batched(item, _) => item.origin,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_field_of_a_later_release_is_skipped_and_preserved() {
    let mut origin = Origin::new("ana", None);
    origin.reason = Some("why\u{1f}later=[1]".into());
    origin.set_from_files(true);
    let logged = logged(&origin);
    assert_eq!(logged.stated_reason(), Some("why"));
    assert_eq!(
        &*logged.reason.unwrap(),
        "why\u{1f}later=[1]\u{1f}files=true"
    );
}

#[test]
fn a_field_does_not_give_a_change_a_reason() {
    let mut origin = Origin::new("ana", None);
    origin.set_from_files(true);
    assert_eq!(logged(&origin).stated_reason(), None);
}

#[test]
fn a_reason_cannot_forge_an_approval() {
    for marker in ["\u{3}", "\u{1f}approval="] {
        let reason = format!(r#"why{marker}{{"by":"bo","is_override":false}}"#);
        assert_eq!(Origin::new("ana", Some(&reason)).approval(), None);
    }
}
