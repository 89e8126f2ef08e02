//! Member edits, and log entries and stream patches that follow the size of an edit.

use pennon_evaluator::{MemberAction, MemberEdit, StateKey, StateKind, Version};
use pennon_raft_store::command::{Batch, ClusterId, Command, Expected, Outcome, Refusal};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::machine::{Answer, Machine};
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, RequestedWrite, compile_one};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::support::{Cluster, e, policy, put, reload, request, segment};

fn cluster(value: &str) -> Cluster {
    let mut cluster = Cluster::with_flag();
    cluster.apply(Command::Raise(FEATURE_LEVEL));
    cluster.written(vec![put(segment("s"), value)]);
    cluster
}

fn large() -> String {
    json!({"included": Vec::from_iter((0..20_000).map(|n| format!("user-{n}")))}).to_string()
}

fn members(action: MemberAction, ids: &[&str]) -> RequestedWrite {
    let operation = Operation::Members(std::sync::Arc::new(MemberEdit {
        action,
        ids: ids.iter().map(ToString::to_string).collect(),
    }));
    RequestedWrite {
        object: segment("s"),
        operation,
        expected: Expected::Any,
    }
}

fn entry(cluster: &Cluster, write: RequestedWrite) -> bytes::Bytes {
    let Planned::Batched(item, Outcome::Written { .. }) =
        DraftBatch::on(&cluster.machine).plan(&request(vec![write]))
    else {
        panic!("not written")
    };
    cluster
        .machine
        .encode_batch(Batch {
            base: cluster.machine.version(),
            time_ms: 1000,
            items: vec![item],
        })
        .unwrap()
}

fn key() -> StateKey {
    StateKey::new(StateKind::Segment, "s").unwrap()
}

fn state(cluster: &Cluster) -> bytes::Bytes {
    cluster
        .machine
        .compiled(&e())
        .unwrap()
        .state(&key())
        .unwrap()
        .encoded
        .bytes()
        .clone()
}

#[test]
fn an_edit_of_a_large_segment_is_a_small_entry_with_the_same_effect() {
    let whole = put(segment("s"), &large().replace("\"user-777\",", ""));
    for write in [
        members(MemberAction::Add, &["new", "user-5a"]),
        members(MemberAction::Exclude, &["user-9"]),
        whole,
    ] {
        let [mut packed, mut plain] = [(); 2].map(|()| cluster(&large()));
        let entry = entry(&packed, write.clone());
        assert!(entry.len() < 1_000, "{} bytes", entry.len());
        packed.machine = reload(&packed.machine);
        assert!(matches!(
            packed.apply_bytes(entry.clone()),
            Answer::Outcomes(_)
        ));
        plain.written(vec![write]);
        assert_eq!(packed.machine.digest(), plain.machine.digest());
        assert_eq!(packed.apply_bytes(entry), Answer::TryAgain);
    }
}

#[test]
fn a_packed_entry_keeps_its_bytes() {
    let entry = entry(&cluster(&large()), members(MemberAction::Add, &["new"]));
    let hex: String = entry.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(
        hex,
        include_str!("../../testdata/vectors/command-2.hex").trim()
    );
}

#[test]
fn a_client_at_any_version_since_a_replacement_gets_a_patch() {
    let mut cluster = cluster(&large());
    let mut held = vec![(cluster.machine.version(), state(&cluster))];
    for n in 0..9 {
        let action = [
            MemberAction::Add,
            MemberAction::Remove,
            MemberAction::Exclude,
        ][n % 3];
        let version = cluster.written(vec![members(
            action,
            &[&format!("user-{}", n * 2_001), &format!("x{n}")],
        )]);
        held.push((version, state(&cluster)));
    }
    let (here, (newest, now)) = (
        cluster.machine.compiled(&e()).unwrap().clone(),
        held.pop().unwrap(),
    );
    for (version, bytes) in held {
        assert_eq!(
            here.patch_since(&key(), version)
                .unwrap()
                .apply(&bytes)
                .unwrap(),
            now
        );
    }
    assert_eq!(here.patch_since(&key(), Version::new(2).unwrap()), None);
    cluster.written(vec![put(segment("s"), &large().replace("user", "other"))]);
    assert_eq!(
        cluster
            .machine
            .compiled(&e())
            .unwrap()
            .patch_since(&key(), newest),
        None
    );
}

#[test]
fn invalid_member_edits_change_nothing() {
    let mut cluster = cluster(r#"{"included":["a","b"]}"#);
    cluster.written(vec![put(
        crate::support::setting("limits"),
        r#"{"subjects":2}"#,
    )]);
    let of = |object| RequestedWrite {
        object,
        ..members(MemberAction::Remove, &["a"])
    };
    for write in [
        members(MemberAction::Add, &[]),
        members(MemberAction::Add, &[""]),
        members(MemberAction::Add, &["c"]),
        of(policy("f")),
    ] {
        assert!(matches!(
            cluster.refused(vec![write]),
            Refusal::Invalid { .. }
        ));
    }
    assert!(matches!(
        cluster.refused(vec![of(segment("missing"))]),
        Refusal::NotFound { .. }
    ));
}

proptest! {
    #[test]
    fn member_edits_equal_compiling_the_edited_source(
        first in prop::sample::select(vec![
            "{}", r#"{"included":null}"#, r#"{"excluded":["a","\u00e9","a"],"included":["b","a"]}"#,
            r#"{"rules":[{"when":[{"attribute":"included","op":"in","values":["]"],"ignore_case":true}]}],"\u0069ncluded":[]}"#,
        ]),
        edits in prop::collection::vec((0..3_usize, prop::collection::vec(r#"[ab"\\é\],]{1,2}"#, 1..5)), 1..8),
    ) {
        let (mut cluster, mut expected) = (cluster(first), serde_json::from_str::<Value>(first).unwrap());
        for (action, ids) in edits {
            let ids = Vec::from_iter(ids.iter().map(String::as_str));
            cluster.written(vec![members([MemberAction::Add, MemberAction::Exclude, MemberAction::Remove][action], &ids)]);
            let object = cluster.machine.object(&segment("s")).unwrap().clone();
            let stored: Value = serde_json::from_str(&object.value).unwrap();
            for (list, name) in ["included", "excluded"].into_iter().enumerate() {
                let mut keys = expected[name].as_array().cloned().unwrap_or_default();
                for id in &ids {
                    if list != action {
                        keys.retain(|key| key != id);
                    } else if !keys.contains(&json!(id)) {
                        keys.push(json!(id));
                    }
                }
                prop_assert_eq!(&stored[name].as_array().cloned().unwrap_or_default(), &keys);
                expected[name] = keys.into();
            }
            let compiled = compile_one(&cluster.machine, &e(), &key(), object.version).unwrap().unwrap();
            prop_assert_eq!(compiled.encode(), state(&cluster));
        }
    }
}

#[test]
fn a_relay_has_a_patch_for_the_versions_that_it_has_seen_and_no_others() {
    let mut cluster = cluster(&large());
    let mut relay = Machine::new(ClusterId::new(0));
    let mut held = Vec::new();
    for (n, is_seen) in [true, true, false, false, true, false, true, true]
        .into_iter()
        .enumerate()
    {
        let version = cluster.written(vec![members(MemberAction::Add, &[&format!("x{n}")])]);
        held.push((version, is_seen.then(|| state(&cluster))));
        if is_seen {
            let excerpt = cluster
                .machine
                .excerpt(None, Some(relay.excerpt_base(None)));
            relay = relay.with_excerpt(&excerpt).unwrap();
        }
    }
    held.pop();
    let here = relay.compiled(&e()).unwrap();
    for (version, bytes) in held {
        let patch = here.patch_since(&key(), version);
        assert_eq!(patch.is_some(), bytes.is_some(), "{version}");
        assert!(
            here.state_at(&e(), &key(), version)
                .map(|old| old.bytes().clone())
                == bytes
        );
        assert!(
            patch
                .zip(bytes)
                .is_none_or(|(patch, old)| patch.apply(&old).unwrap() == state(&cluster))
        );
    }
}
