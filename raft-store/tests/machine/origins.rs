//! The stored form of an origin.

use pennon_raft_store::codec;
use pennon_raft_store::command::{Origin, RequestId};
use pennon_raft_store::plan::Approval;

/// The actor, the request id, and the reason with its tail.
type Stored = (String, Option<RequestId>, Option<String>);

const APPROVAL: &str = r#"{"by":"bo","is_override":true}"#;

fn approval() -> Option<Approval> {
    Some(Approval {
        by: "bo".into(),
        is_override: true,
    })
}

fn stored_text(origin: &Origin) -> Option<String> {
    let bytes = codec::encode(1, origin).unwrap();
    codec::decode::<Stored>(1, &bytes).unwrap().2
}

fn read(text: &str) -> Origin {
    let stored: Stored = ("ana".into(), None, Some(text.into()));
    codec::decode(1, &codec::encode(1, &stored).unwrap()).unwrap()
}

#[test]
fn every_field_has_its_stored_tag() {
    let origin = Origin {
        approval: approval(),
        from_files: Some(true),
        directory: Some("shop".into()),
        agreed: Some(vec![1, 2]),
        base: Some(7),
        alerts: Some(Vec::new()),
        backup_version: Some(5),
        ..Origin::new("ana", Some("why"))
    };
    let text = format!(
        "why|files=true|alerts=[]|base=7|agreed=[1,2]|backup=5|\
         directory=\"shop\"|approval={APPROVAL}"
    )
    .replace('|', "\u{1f}");
    assert_eq!(stored_text(&origin), Some(text.clone()));
    assert_eq!(read(&text), origin);
}

#[test]
fn fields_are_read_in_any_order() {
    let origin = read(&format!("why\u{1f}approval={APPROVAL}\u{1f}files=true"));
    assert_eq!(origin.approval, approval());
    assert_eq!(origin.from_files, Some(true));
}

#[test]
fn an_approval_from_before_there_were_tails_is_read() {
    let origin = read(&format!("why\u{3}{APPROVAL}"));
    assert_eq!(origin.reason.as_deref(), Some("why"));
    assert_eq!(origin.approval, approval());
}

#[test]
fn a_field_of_a_later_release_is_skipped_and_preserved() {
    let text = "why\u{1f}later=[1]\u{1f}files=true";
    let origin = read(text);
    assert_eq!(origin.reason.as_deref(), Some("why"));
    assert_eq!(stored_text(&origin).as_deref(), Some(text));
}

#[test]
fn a_field_does_not_give_a_change_a_reason() {
    let mut origin = Origin::new("ana", None);
    assert_eq!(stored_text(&origin), None);
    origin.set_from_files(true);
    assert_eq!(read(&stored_text(&origin).unwrap()), origin);
}

#[test]
fn a_reason_cannot_forge_an_approval() {
    for marker in ["\u{3}", "\u{1f}approval="] {
        let origin = Origin {
            reason: Some(format!("why{marker}{APPROVAL}").into()),
            ..Origin::new("ana", None)
        };
        assert_eq!(read(&stored_text(&origin).unwrap()).approval, None);
    }
}
