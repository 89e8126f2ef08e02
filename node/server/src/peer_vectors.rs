//! Frozen bytes of what nodes say to each other: a node of the release before this one has to read
//! them. A vector never changes; another layout is another format number or another call.
//!
//! `PENNON_FREEZE=1` writes vectors that are not there yet, for a new message.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use pennon_cluster::peer::calls::*;
use pennon_cluster::peer::messages::*;
use pennon_evaluator::{Digest, EnvironmentKey, MemberAction, MemberEdit, Version};
use pennon_events::exposures::calls::*;
use pennon_fleet::protocol::calls::*;
use pennon_fleet::protocol::clients::{ClientKey, ClientList, ClientReport, Report};
use pennon_fleet::protocol::messages::*;
use pennon_raft_store::codec;
use pennon_raft_store::command::{
    ClusterId, Expected, ObjectId, Origin, Outcome, Refusal, RequestId, WriteResult,
};
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use pennon_raft_store::raft::{Member, MemberChange, Standing};
use pennon_raft_store::tail::{Field, Tail};
use pennon_raft_store::values::PendingAction;
use serde::Serialize;
use serde::de::DeserializeOwned;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The bytes of a message are those in the file, and the file gives the message back.
fn frozen<T: Serialize + DeserializeOwned + Debug>(name: &str, message: &T) {
    let now = codec::encode(FORMAT, message).unwrap();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/peer");
    let path = path.join(format!("{name}-1.hex"));
    if !path.exists() && std::env::var_os("PENNON_FREEZE").is_some() {
        let lines = now.chunks(40).map(|line| hex(line) + "\n");
        std::fs::write(&path, lines.collect::<String>()).unwrap();
    }
    let text = std::fs::read_to_string(&path).unwrap();
    let text: String = text.split_whitespace().collect();
    assert_eq!(hex(&now), text, "{name} is frozen");
    let pairs = text.as_bytes().chunks(2);
    let bytes: Vec<u8> = pairs
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect();
    let read: T = codec::decode(FORMAT, &bytes).unwrap();
    assert_eq!(format!("{read:?}"), format!("{message:?}"), "{name}");
    survives_corruption::<T>(name, &bytes[codec::HEADER_LEN..]);
}

/// The same for a call, which also reads the same with a field of a later release.
fn frozen_call<C: Call + Clone + Debug>(name: &str, call: &C) {
    let request = (cluster(), call.clone());
    frozen(name, &request);
    assert_eq!(
        call.clone().encode(cluster()),
        codec::encode(FORMAT, &request)
    );
    let later = codec::encode_with_tail(FORMAT, &request, &unknown_field()).unwrap();
    let mut read = C::decode::<ClusterId>(&later).unwrap();
    // A call with tagged fields keeps those that it does not know.
    read.1.tail().map(std::mem::take);
    assert_eq!(format!("{read:?}"), format!("{request:?}"), "{name}");
}

fn unknown_field() -> Tail {
    let mut tail = Tail::default();
    tail.set(&Field::new("later"), &true);
    tail
}

#[test]
fn an_unknown_field_of_a_response_is_skipped() {
    let later = codec::encode_with_tail(FORMAT, &Some(7_u64), &unknown_field()).unwrap();
    assert_eq!(ReadIndexCall::decode_response(&later), Ok(Some(7)));
}

/// With a correct checksum, a truncated body is refused, and one with a changed byte is refused or reads consistently.
fn survives_corruption<T: Serialize + DeserializeOwned>(name: &str, body: &[u8]) {
    let decode = |body: &[u8]| {
        let length = (body.len() as u32).to_le_bytes();
        let crc = crc32fast::hash(body).to_le_bytes();
        codec::decode::<T>(FORMAT, &[&[FORMAT][..], &length, &crc, body].concat())
    };
    assert!(decode(body).is_ok(), "{name}");
    for offset in 0..body.len() {
        assert!(decode(&body[..offset]).is_err(), "{name}, cut at {offset}");
        let mut changed = body.to_vec();
        for byte in [0, 1, 2, 0x7f, 0x80, 0xff] {
            changed[offset] = byte;
            let Ok(message) = decode(&changed) else {
                continue;
            };
            let encoded = codec::encode(FORMAT, &message).unwrap();
            let again: T = codec::decode(FORMAT, &encoded).unwrap();
            let again = codec::encode(FORMAT, &again).unwrap();
            assert_eq!(again, encoded, "{name}, {byte:#x} at {offset}");
        }
    }
}

fn v(number: u64) -> Version {
    Version::new(number).unwrap()
}

fn cluster() -> ClusterId {
    ClusterId::new(0xc1)
}

fn environment() -> EnvironmentKey {
    "e".parse().unwrap()
}

fn member() -> Member {
    Member {
        name: "n1".into(),
        api: "a:1".into(),
        peer: "p:2".into(),
    }
}

#[test]
fn pieces_stalls_and_successions_are_frozen() {
    let bytes = bytes::Bytes::from_static(b"piece");
    let piece = PieceCall {
        transfer: Some(1),
        path: "raft/append".into(),
        length: 20,
        offset: 8,
        bytes: bytes.clone(),
        received: 0,
        wanted: 16,
    };
    frozen("piece", &((), piece));
    let states = [
        PieceState::Has(13),
        PieceState::Response {
            status: 200,
            length: 9,
            bytes,
        },
    ];
    frozen(
        "piece-replies",
        &states.map(|state| Some(PieceReply { transfer: 1, state })),
    );
    let stalls = Stalls {
        uncommitted_ms: 3,
        refused: Some((4, "why".into())),
        kill_switch_ms: 0,
    };
    frozen("stalls-reply", &stalls);
    let caller = Some(Succession {
        cluster: cluster(),
        replaced: vec![(ClusterId::new(7), 51)],
    });
    frozen(
        "succession",
        &(
            (),
            SuccessionCall {
                caller,
                tail: Default::default(),
            },
        ),
    );
    let lost = vec![build!(pennon_raft_store::values::LostKillSwitch {
        environment: "production".into(),
        flag: "pay".into(),
        record: "disabled by ada".into()
    })];
    let report = LostKillSwitchesCall {
        cluster: ClusterId::new(7),
        lost,
    };
    frozen("lost-kill-switches", &(cluster(), report));
}

/// Their parts are also stored.
#[test]
fn counts_and_rosters_are_frozen() {
    use pennon_fleet::protocol::sessions::{
        Changes, Credential, Details, Mark, Presence, Profile, Run, Session,
    };
    use pennon_fleet::usage_ledger::LedgerNews;
    use pennon_fleet::usage_ledger::{Counter, ReadResult, Series, Total};

    let environment: EnvironmentKey = "prod".parse().unwrap();
    let mut counter = Counter::new(7, "n1".into(), 60_000);
    for (result, count) in [(ReadResult::Variant, 300), (ReadResult::Lost, 2)] {
        let (flag, name) = ("f".into(), "on".into());
        counter.add(
            "shop",
            Series { flag, result, name },
            true,
            Total::at(61_000, count),
        );
    }
    counter.ledger.unreported = Some((62_000, "old".into()));
    let call = UsageCountsCall {
        environment: environment.clone(),
        known: [(7, 5)].into(),
        offered: vec![counter.update(63_000)],
    };
    frozen("usage-counts", &(cluster(), call.clone()));
    let news = LedgerNews {
        updates: call.offered,
        has_more: true,
        known: call.known,
        open: Some(7),
    };
    frozen("usage-counts-reply", &Some(news));

    let reader = pennon_fleet::protocol::readers::Reader {
        service: "shop".into(),
        host: "web-1".into(),
    };
    let reads = pennon_fleet::protocol::readers::HostReads {
        read_ms: 3,
        served_ms: 2,
        wrong_type_ms: 1,
    };
    let processes = pennon_fleet::protocol::readers::ProcessReads::new(reads, 4, Some(5));
    frozen(
        "process-reads-reply",
        &Some(std::collections::BTreeMap::from([(reader, processes)])),
    );
    let offer = serde_json::json!({"id": "9c", "lease_ms": 5_000, "cutoffs": {"shop": 7}, "proposal": {
        "id": "9c", "environment": "production", "flags": ["f"], "changes": [], "inputs": [], "base": 8,
    }});
    let offer = serde_json::from_value(offer).unwrap();
    frozen(
        "review",
        &(
            cluster(),
            pennon_fleet::protocol::calls::ReviewCall { offer },
        ),
    );
    let progress = serde_json::json!({"age_ms": 1, "counts": [[
        ["shop", {"flag": "f", "bulk": false, "result": "moved", "before": "on"}],
        {"count": {"reads": 2, "weight": 3}, "processes": [4]},
    ]]});
    let progress: pennon_fleet::protocol::reviews::ReviewProgress =
        serde_json::from_value(progress).unwrap();
    frozen("review-reply", &Some(progress));

    frozen(
        "roster",
        &(
            cluster(),
            RosterCall {
                run: 1,
                revision: 2,
            },
        ),
    );
    let credential = Credential::Token {
        id: "k3v9".into(),
        name: Some("shop".into()),
    };
    let session = Session {
        run: 1,
        began_ms: 3,
        seen_ms: 4,
        details: Default::default(),
        presence: Presence::Closed,
        version: Version::new(5).unwrap(),
        profile: Profile {
            credential,
            agent: Some("pennon-go/0.4.0".into()),
            service: Some("shop".into()),
            host: None,
            reports_counts: true,
            service_version: None,
        },
    };
    let (node, alive_ms) = ("n1".into(), 6);
    let mut changes = Changes {
        sessions: vec![((environment, ClientKey::new("web", Some("i"))), session)],
        runs: [(
            1,
            Run {
                node,
                alive_ms,
                ..Run::default()
            },
        )]
        .into(),
        revision: 9,
        ..Changes::default()
    };
    frozen("roster-reply", &Some((1_u64, changes.clone())));

    let ((environment, _), session) = &mut changes.sessions[0];
    session.details = Details {
        application: None,
        takes_proposals: None,
        started_ms: Some(1),
        serial: Some(2),
        refused_ms: Some(3),
        excused_ms: Some(4),
        forgotten_ms: Some(5),
        is_on_demand: true,
        is_foreign: false,
        only_polls: false,
    };
    let services = [Mark::Reported, Mark::Unreported, Mark::Forgotten]
        .map(|mark| mark(environment.clone(), "shop".into()));
    let refusals = [
        Mark::Refused(environment.clone(), 7),
        Mark::RefusedRelay(Some("k3v9".into())),
    ];
    changes.marks = services.into_iter().chain(refusals).zip(1..).collect();
    frozen("roster-tail", &changes.tail());

    let lost = Changes {
        has_lost_copy: true,
        ..Changes::default()
    };
    frozen("roster-tail-lost-copy", &lost.tail());
}

/// A relay also stores the excerpt.
#[test]
fn updates_for_relays_are_frozen() {
    use pennon_evaluator::{StateKey, StateKind};
    use pennon_raft_store::command::CompiledChange;

    let change = CompiledChange {
        environment: environment(),
        key: StateKey::new(StateKind::Flag, "f").unwrap(),
        state: Some("state".into()),
        uses: vec![StateKey::new(StateKind::Segment, "s").unwrap()],
    };
    let excerpt = serde_json::json!({
        "result": {"cluster": 7, "version": 9, "objects": 3},
        "level": 12,
        "time_ms": 1_000,
        "objects": [[ObjectId::environment_object("prod"), 2, "{}"]],
        "whole": [environment()],
        "states": [change],
        "flags": {"f": r#"{"tags":[],"server_only":false}"#},
    });
    let update = pennon_fleet::protocol::relays::Update {
        excerpt: serde_json::from_value(excerpt).unwrap(),
        fresh_ms: Some(-5),
        wanted: [(environment(), v(8))].into(),
        canaries: [(environment(), "f".into())].into(),
    };
    frozen("relay-update", &update);
}

/// These travel as JSON, so their field names are frozen.
#[test]
fn the_receipts_of_relays_are_frozen() {
    use pennon_fleet::protocol::relays::{RelayPart, Summary};
    use serde_json::json;

    let summary = json!({
        "connected": [[7, 2]], "gone_ms": [[6, 3]], "streams_gone_ms": [[6, 4]], "named": [],
        "unnamed": 1, "doubt_ms": 5, "bound_ms": 10_000,
    });
    let read: Summary = serde_json::from_value(summary.clone()).unwrap();
    assert_eq!(json!(read), summary);
    let part = json!({
        "name": "eu", "run": 1, "sequence": 2, "reported_ms": 3, "served_ms": 4, "has_stopped": false,
        "version": 7, "connected": 2, "acknowledged": 1, "unnamed": 0, "laggards": [],
        "doubt_ms": 5, "stream_doubt_ms": 6, "bound_ms": 10_000,
    });
    let read: RelayPart = serde_json::from_value(part.clone()).unwrap();
    assert_eq!(json!(read), part);
    let key = json!({"id": "web", "instance": "1", "reads_format_2": true});
    assert_eq!(json!(ClientKey::new("web", Some("1"))), key);
}

#[test]
fn calls_before_there_is_a_cluster_are_frozen() {
    frozen("hello", &());
    let hello = Hello {
        node: 1,
        member: member(),
        cluster: Some(cluster()),
        formed: true,
        expect: 3,
        learner: false,
        feature_level: 1,
        cluster_level: Some(1),
    };
    frozen("hello-answer", &hello);
    let members = BTreeMap::from([(1, member())]);
    let cluster = cluster();
    frozen("join", &Invitation { cluster, members });
    frozen("cluster-exists", &"p:2".to_owned());
    frozen("join-answer", &Ok::<(), String>(()));
    frozen("join-refused", &Err::<(), _>("why".to_owned()));
}

#[test]
fn calls_about_members_are_frozen() {
    let announcement = AnnounceCall {
        node: 1,
        member: member(),
    };
    frozen_call("announce", &announcement);
    frozen("announce-answer", &true);
    for (name, change) in [
        ("add-learner", MemberChange::AddLearner(member())),
        ("promote", MemberChange::Promote),
        ("demote", MemberChange::Demote),
        ("remove", MemberChange::Remove),
        ("lead", MemberChange::Lead),
    ] {
        let call = MemberCall {
            node: 1,
            change,
            within_ms: 500,
            forwarded: true,
        };
        frozen_call(&format!("member-{name}"), &call);
    }
    type Changed = Result<(), MembershipError>;
    frozen("member-answer", &Changed::Ok(()));
    for (name, why) in [
        ("refused", MembershipError::Refused("why".into())),
        ("no-leader", MembershipError::NoLeader),
        ("unknown", MembershipError::Unknown("why".into())),
    ] {
        frozen(&format!("member-answer-{name}"), &Changed::Err(why));
    }
    frozen_call("standing", &StandingCall { node: 1 });
    let standing = Standing {
        at: 7,
        is_member: true,
    };
    frozen("standing-answer", &Some(standing));
    let reign = Reign { leader: 1, term: 3 };
    frozen_call("judgement", &JudgementCall { reign });
    let judgement = Judgement {
        gone: true,
        last: Some((3, 7)),
    };
    frozen("judgement-answer", &judgement);
}

#[test]
fn questions_are_frozen() {
    frozen_call("cluster-alone", &ReadIndexCall {});
    frozen_call("cluster-alone", &StatusCall {});
    frozen_call("cluster-alone", &SpaceCall {});
    frozen_call("cluster-alone", &ClockCall {});
    frozen("read-index-answer", &Some(7_u64));
    let status = PeerStatus {
        node: 1,
        version: v(7),
        digest: Digest::EMPTY.get() | 5,
        staleness_ms: Some(9),
        streams: 2,
        release: "0.1.0".into(),
        role: "leader".into(),
        complaint: Some("why".into()),
        feature_level: 1,
    };
    frozen("status-answer", &status);
    let space = SpaceReport {
        low: true,
        free_bytes: 3,
        min_free_bytes: 4,
    };
    frozen("space-answer", &space);
    let applied = AppliedCall {
        version: v(7),
        within_ms: 500,
    };
    frozen_call("applied", &applied);
    let known = ClientReport {
        key: ClientKey::plain("shop-1"),
        has_ended: false,
        unreadable: Version::ZERO,
        version: v(6),
        connected: true,
        seen_ms: 8,
    };
    let count = Report {
        on_demand_ms: None,
        untracked_stream_ms: None,
        clients: vec![known],
        unnamed: 2,
        untracked_ms: Some(3),
        bound_ms: 10_000,
    };
    let said = Said {
        applied: true,
        count,
    };
    frozen("receipts-answer", &said);
    let client_lists = ClientListsCall { known: Some(3) };
    frozen_call("roll", &client_lists);
    let present = Present {
        clients: vec!["shop-1".into()],
        bound_ms: 10_000,
    };
    let query = TallyQuery {
        all: true,
        clients: ["shop-1".into()].into(),
        members: vec![2],
        tail: Tail::default(),
    };
    frozen_call(
        "tally",
        &TallyCall {
            environment: environment(),
            version: v(7),
            within_ms: 500,
            node: 1,
            query,
        },
    );
    let tally = Tally {
        said,
        counted: Some(5),
        tail: Default::default(),
        remembered: vec![(2, present.clone().into())],
        lost: vec![(3, present.clone().into(), 9)],
    };
    frozen("tally-answer", &tally);
    let client_lists = ClientLists {
        generation: 4,
        environments: vec![(environment(), present)],
    };
    frozen("roll-answer", &Some(client_lists));
}

#[test]
fn the_response_to_shared_events_is_frozen() {
    frozen(
        "exposures-hold-answer",
        &[StoreResult::Stored, StoreResult::Failed, StoreResult::Busy],
    );
}

#[test]
fn writes_are_frozen() {
    let operations = [
        Operation::Put("{}".into()),
        Operation::Delete,
        Operation::Enable(true),
    ];
    let writes = operations.into_iter().map(|operation| RequestedWrite {
        object: ObjectId::policy(environment(), "f"),
        operation,
        expected: Expected::At(v(3)),
    });
    let request = Request {
        overrides_approval: false,
        writes: writes.collect(),
        onto: Some(Digest::new(5)),
        origin: Origin {
            actor: "ana".into(),
            request: Some(RequestId {
                key: "r1".into(),
                fingerprint: 5,
            }),
            reason: Some("why".into()),
            ..Origin::default()
        },
    };
    let call = WriteCall {
        within_ms: 500,
        request: Arc::new(request),
    };
    frozen_call("write", &call);
    let relied = RequestedWrite {
        object: ObjectId::token("ana4k2m9"),
        operation: Operation::Rely,
        expected: Expected::At(v(2)),
    };
    let mut relying = (*call.request).clone();
    relying.writes.push(relied);
    let relying = WriteCall {
        within_ms: 500,
        request: Arc::new(relying),
    };
    frozen_call("write-relying", &relying);
    let writes = WritesCall {
        writes: vec![(500, call.request.clone()), (0, call.request)],
    };
    frozen_call("writes", &writes);
    let replies = [WriteReply::Busy, WriteReply::NotLeader];
    frozen("writes-answer", &replies.to_vec());
    let written = Outcome::Written {
        version: v(7),
        results: vec![WriteResult {
            object: ObjectId::flag("f"),
            version: v(7),
            previous: Some(v(3)),
        }],
    };
    let refused = |refusal| {
        let version = v(7);
        WriteReply::Outcome(Outcome::Refused { version, refusal })
    };
    let shortage = Shortage {
        nodes: vec!["n1".into()],
        free_bytes: 3,
        min_free_bytes: 4,
        passes: true,
    };
    // The other refusals are those that are stored, and frozen there.
    for (name, reply) in [
        ("written", WriteReply::Outcome(written)),
        ("moved", refused(Refusal::Moved)),
        (
            "not-enabled",
            refused(Refusal::NotEnabled { needs: 2, level: 1 }),
        ),
        ("not-leader", WriteReply::NotLeader),
        ("busy", WriteReply::Busy),
        ("unknown", WriteReply::Unknown),
        ("full", WriteReply::Full(shortage)),
    ] {
        frozen(&format!("write-answer-{name}"), &reply);
    }
}

#[test]
fn marked_requests_are_frozen() {
    let edit = MemberEdit {
        action: MemberAction::Add,
        ids: vec!["u".into()],
    };
    let segment = ObjectId::segment(environment(), "s");
    let writes = vec![
        RequestedWrite::new(segment, Operation::Members(edit.into()), Expected::Any),
        PendingAction::Pause.into_write("7", Expected::Any),
        PendingAction::Cancel.into_write("8", Expected::Any),
        RequestedWrite::new(ObjectId::token("t"), Operation::Rely, Expected::Present),
    ];
    let origin = Origin::new("ana", None);
    let mut request = Request::new(writes, origin);
    request.overrides_approval = true;
    let call = WriteCall {
        within_ms: 500,
        request: Arc::new(request.clone()),
    };
    frozen_call("write-marked", &call);
    let bytes = codec::encode(1, &request).unwrap();
    assert_eq!(codec::decode::<Request>(1, &bytes).unwrap(), request);
}

#[test]
fn marked_refusals_are_frozen() {
    let environment = ObjectId::environment_object("e");
    let refusals = [
        Refusal::ApprovalRequired(environment, "why".into()),
        Refusal::WrongState(ObjectId::pending("7"), "why".into()),
        Refusal::InUse {
            object: ObjectId::flag("f"),
            users: vec!["a".into(), "b".into()],
        },
    ];
    frozen("refusals-marked", &refusals);
    let bytes = codec::encode(1, &refusals).unwrap();
    assert_eq!(codec::decode::<[Refusal; 3]>(1, &bytes).unwrap(), refusals);
}

fn client(key: ClientKey, has_ended: bool) -> ClientReport {
    ClientReport {
        key,
        version: v(6),
        connected: !has_ended,
        seen_ms: 8,
        has_ended,
        unreadable: Version::ZERO,
    }
}

#[test]
fn typed_clients_keep_the_bytes_of_0_2_0() {
    let clients = vec![
        client(ClientKey::plain("a"), true),
        client(ClientKey::service("b", "1"), false),
        client(ClientKey::new("c", Some("2")), false),
    ];
    let list = ClientList {
        clients: clients.iter().map(|one| one.key.clone()).collect(),
        bound_ms: 10_000,
    };
    let report = Report {
        on_demand_ms: None,
        untracked_stream_ms: None,
        clients,
        unnamed: 2,
        untracked_ms: None,
        bound_ms: 10_000,
    };
    frozen("clients-marked", &(report, list));
}

#[test]
fn an_unreadable_version_travels_as_a_second_entry() {
    let blocked = ClientReport {
        unreadable: v(9),
        ..client(ClientKey::new("go", Some("1")), false)
    };
    let report = Report {
        on_demand_ms: None,
        untracked_stream_ms: None,
        clients: vec![blocked],
        ..Report::default()
    };
    frozen("clients-unreadable", &report);
}

#[test]
fn a_client_id_cannot_claim_an_instance() {
    for id in ["a\u{1f}1", "a\u{1e}", "a\u{1f}1\u{1e}", "\u{1f}"] {
        for instance in [None, Some("1"), Some("1\u{1e}")] {
            let sent = ClientList {
                clients: vec![ClientKey::new(id, instance)],
                bound_ms: 0,
            };
            let received = ClientList::from(Present::from(sent.clone()));
            assert_eq!(received, sent);
            let key = &received.clients[0];
            assert_eq!(key.has_instance(), instance.is_some(), "{key:?}");
        }
    }
}

#[test]
fn a_process_is_one_client_with_or_without_its_mark() {
    let present = Present {
        clients: vec!["a\u{1f}1\u{1e}".into(), "a\u{1f}1".into()],
        bound_ms: 0,
    };
    let received = ClientList::from(present.clone());
    let key = ClientKey::new("a", Some("1"));
    assert_eq!(received.clients, [key.clone(), key]);
    assert_eq!(Present::from(received), present);
}
