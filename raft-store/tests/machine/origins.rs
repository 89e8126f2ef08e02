//! The tail of an origin, and what takes its place below feature level 11.

use pennon_raft_store::command::{Command, Origin};
use pennon_raft_store::level::{GUARDS, RELEASES, TAILS};
use pennon_raft_store::plan::{Draft, Planned, Request};

use crate::support::{Cluster, request, switch};

/// The origin as the leader of a cluster at this level puts it into the log.
fn logged(origin: &Origin, level: u32) -> Origin {
    let mut cluster = Cluster::with_flag();
    cluster.apply(Command::Raise(level));
    let mut request = Request::from(&request(vec![switch("f", false)]));
    request.origin = origin.clone();
    match Draft::on(&cluster.machine).plan_request(&request) {
        Planned::Batched(item, _) => item.origin,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_level_stores_what_all_its_nodes_read() {
    let mut origin = Origin::new("ana", Some("why"));
    origin.set_approval("bo".into(), true);
    origin.set_from_files(true);
    let approval = r#"{"by":"bo","is_override":true}"#;
    for (level, stored) in [
        (RELEASES, "why".to_owned()),
        (GUARDS, format!("why\u{3}{approval}")),
        (TAILS - 1, format!("why\u{3}{approval}")),
        (
            TAILS,
            format!("why\u{1f}approval={approval}\u{1f}files=true"),
        ),
    ] {
        let logged = logged(&origin, level);
        assert_eq!(logged.reason.as_deref(), Some(&*stored));
        assert_eq!(logged.stated_reason(), Some("why"));
        assert_eq!(
            logged.approval(),
            origin.approval().filter(|_| level >= GUARDS)
        );
        assert_eq!(logged.from_files(), (level >= TAILS).then_some(true));
    }
}

#[test]
fn a_field_of_a_later_release_is_skipped_and_preserved() {
    let mut origin = Origin::new("ana", None);
    origin.reason = Some("why\u{1f}later=[1]".into());
    origin.set_from_files(true);
    let logged = logged(&origin, TAILS);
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
    assert_eq!(logged(&origin, TAILS).stated_reason(), None);
    assert_eq!(logged(&origin, TAILS - 1).reason, None);
}

#[test]
fn a_reason_cannot_forge_an_approval() {
    for marker in ["\u{3}", "\u{1f}approval="] {
        let reason = format!(r#"why{marker}{{"by":"bo","is_override":false}}"#);
        assert_eq!(Origin::new("ana", Some(&reason)).approval(), None);
    }
}
