//! Approvals, schedules and rollouts, as the leader decides them (I13).

mod approvals;
mod canaries;
mod kill_switches;
mod rollouts;
mod schedules;

use pennon_evaluator::{MemberAction, MemberEdit};
use pennon_raft_store::command::{
    Batch, Command, Expected, Item, ObjectId, Origin, Outcome, Refusal, Verdict, Write,
};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};
use pennon_raft_store::values::{
    Author, Evidence, PendingAction, PendingChange, PendingOp, PendingState, PendingWrite, Ramp,
    StoredValue,
};
use serde_json::{Value, json};

use crate::support::{
    Cluster, FLAG, application, delete, env, flag, policy, put, reload, request, segment, switch,
};

const GATED: &str = r#"{"require_approval":true}"#;
const OFF: &str = r#"{"enabled":true,"default":{"variant":"off"}}"#;
const ON: &str = r#"{"enabled":true,"default":{"variant":"on"}}"#;

const DISABLED: &str = r#"{"enabled":false,"default":{"variant":"on"}}"#;
const STAFF_ONLY: &str = r#"{"enabled":false,"default":{"variant":"off"},
    "targets":[{"variant":"on","subjects":["staff"]}]}"#;
const DAY_MS: u64 = 86_400_000;

fn cluster(environment: &str) -> Cluster {
    let mut cluster = Cluster::with_flag();
    cluster.apply(Command::Raise(FEATURE_LEVEL));
    cluster.written(vec![
        put(policy("f"), OFF),
        put(segment("s"), "{}"),
        put(application("app"), r#"{"tags":["a"]}"#),
        put(env("e"), environment),
    ]);
    cluster
}

/// Stores a new rollout as it was before there were later generations.
fn store_as_layered(cluster: &mut Cluster, key: &str) {
    let mut change = cluster.change(key);
    for field in [
        "grows_in_place",
        "has_own_salt",
        "keeps_attribute",
        "names_last_step",
    ] {
        change.as_object_mut().unwrap().shift_remove(field);
    }
    // What it showed was computed for the current generation.
    change["writes"][0]
        .as_object_mut()
        .unwrap()
        .shift_remove("shown");
    let write = Write {
        object: ObjectId::pending(key),
        value: Some(change.to_string().into()),
        expected: Expected::Any,
    };
    let verdict = Verdict::Commit {
        writes: vec![write],
        compiled: Vec::new(),
        unchanged: Vec::new(),
    };
    let origin = Origin::new("t", None);
    cluster.apply(Command::Batch(Batch {
        base: cluster.machine.version(),
        time_ms: cluster.machine.time_ms(),
        items: vec![Item { origin, verdict }],
    }));
}

fn overriding(write: RequestedWrite) -> Request {
    Request {
        overrides_approval: true,
        ..request(vec![write])
    }
}

fn author(id: &str) -> Author {
    Author {
        id: id.into(),
        actor: id.into(),
    }
}

fn approve(id: &str) -> PendingAction {
    PendingAction::Approve {
        id: id.into(),
        is_override: false,
    }
}

fn creation(id: &str, writes: Vec<PendingWrite>, ramp: Option<Value>) -> Vec<RequestedWrite> {
    let mut change = PendingChange::default();
    (change.authors, change.writes, change.rollout) = (
        vec![author(id)],
        writes,
        ramp.map(|ramp| Ramp::parse(&ramp.to_string()).unwrap()),
    );
    vec![PendingAction::Create(change.into()).into_write("new", Expected::Any)]
}

fn ramp(ramp: Value) -> Vec<RequestedWrite> {
    creation(
        "ann",
        vec![PendingWrite::new(
            &policy("f"),
            PendingOp::Rollout,
            Value::Null,
        )],
        Some(ramp),
    )
}

impl Cluster {
    fn propose(&mut self, write: RequestedWrite) -> String {
        self.created(creation("ann", vec![PendingWrite::deferred(&write)], None))
    }

    fn schedule(&mut self, day: u64, write: RequestedWrite) -> String {
        self.schedule_as("ann", day, write)
    }

    fn schedule_as(&mut self, id: &str, day: u64, write: RequestedWrite) -> String {
        let mut change = PendingChange::default();
        change.authors.push(author(id));
        change.writes.push(PendingWrite::deferred(&write));
        change.at_ms = Some(day * DAY_MS);
        self.created(vec![
            PendingAction::Create(change.into()).into_write("new", Expected::Any),
        ])
    }

    /// Sets the policy of `f`, whatever approval that needs, as an author who has seen its kill switch.
    fn set(&mut self, value: &str) {
        let mut request = overriding(put(policy("f"), value));
        request.origin.base = Some(self.machine.version().get());
        let outcome = self.batch(&[request]).remove(0);
        assert!(matches!(outcome, Outcome::Written { .. }), "{outcome:?}");
    }

    fn write_with_override(&mut self, write: RequestedWrite) {
        let outcome = self.batch(&[overriding(write)]).remove(0);
        assert!(matches!(outcome, Outcome::Written { .. }), "{outcome:?}");
    }

    fn change(&self, key: &str) -> Value {
        let found = self.machine.object(&ObjectId::pending(key)).unwrap();
        serde_json::from_str(&found.value).unwrap()
    }

    /// Creates a writer token with these roles, and returns its holder.
    fn issue(&mut self, id: &str, roles: Value) -> String {
        let admin = json!({"kind": "admin", "sha256": "0".repeat(64)});
        let token = json!({"kind": "writer", "sha256": "1".repeat(64), "environments": ["*"], "roles": roles});
        self.written(vec![
            put(ObjectId::token("adminabc"), &admin.to_string()),
            put(ObjectId::token(id), &token.to_string()),
        ]);
        format!("token/{id}")
    }

    fn created(&mut self, writes: Vec<RequestedWrite>) -> String {
        match self.one(writes) {
            Outcome::Written { results, .. } => results[0].object.key().into(),
            refused => panic!("{refused:?}"),
        }
    }

    fn act(&mut self, key: &str, action: PendingAction) -> PendingState {
        self.written(vec![action.into_write(key, Expected::Any)]);
        self.state(key)
    }

    fn step(&mut self, key: &str) -> PendingState {
        self.act(key, PendingAction::Apply(None))
    }

    fn blocks(&mut self, key: &str, action: PendingAction) {
        let refusal = self.refused(vec![action.into_write(key, Expected::Any)]);
        assert!(matches!(refusal, Refusal::WrongState(..)), "{refusal:?}");
    }

    fn state(&self, key: &str) -> PendingState {
        PendingChange::parse(&self.machine.object(&ObjectId::pending(key)).unwrap().value)
            .unwrap()
            .state
    }

    fn policy_now(&self) -> Value {
        serde_json::from_str(&self.machine.object(&policy("f")).unwrap().value).unwrap()
    }
}

#[test]
fn every_write_that_changes_what_is_served_needs_approval() {
    let mut cluster = cluster(GATED);
    cluster.machine = reload(&cluster.machine);
    let members = RequestedWrite {
        operation: Operation::Members(std::sync::Arc::new(MemberEdit {
            action: MemberAction::Add,
            ids: vec!["u".into()],
        })),
        ..delete(segment("s"))
    };
    let swapped = FLAG.replace(r#""off_variant":"off""#, r#""off_variant":"on""#);
    let disabled_and_edited = ON.replace("true", "false");
    for write in [
        put(policy("f"), ON),
        put(policy("f"), &disabled_and_edited),
        delete(policy("f")),
        put(segment("s"), r#"{"included":["u"]}"#),
        members,
        delete(segment("s")),
        put(flag("f"), &swapped),
        put(env("e"), "{}"),
        delete(application("app")),
    ] {
        let mut restore = request(vec![write.clone()]);
        restore.onto = Some(cluster.machine.digest());
        for request in [request(vec![write.clone()]), restore] {
            let Planned::Answered(Outcome::Refused { refusal, .. }) =
                DraftBatch::on(&cluster.machine).plan(&request)
            else {
                panic!("{write:?} passed");
            };
            assert!(
                matches!(refusal, Refusal::ApprovalRequired(..)),
                "{write:?}: {refusal:?}"
            );
        }
        let overridden = DraftBatch::on(&cluster.machine).plan(&overriding(write));
        assert!(
            matches!(overridden, Planned::Batched(_, Outcome::Written { .. })),
            "{overridden:?}"
        );
    }
    cluster.written(vec![
        put(flag("new"), FLAG),
        put(flag("f"), &FLAG.replacen('{', r#"{"description":"d","#, 1)),
    ]);
    cluster.written(vec![
        put(policy("f"), &OFF.replace("true", "false")),
        switch("new", false),
    ]);
    assert!(
        cluster
            .refused(vec![switch("f", true)])
            .sentence()
            .is_some()
    );
}

#[test]
fn disabling_cannot_serve_an_unapproved_off_variant() {
    let mut cluster = cluster(GATED);
    cluster.written(vec![put(
        flag("new"),
        &FLAG.replace(r#""off_variant":"off""#, r#""off_variant":"on""#),
    )]);
    assert!(
        cluster
            .refused(vec![switch("new", false)])
            .sentence()
            .is_some()
    );
}

#[test]
fn a_flag_cannot_be_swapped_under_its_first_pending_policy() {
    let mut cluster = cluster(GATED);
    cluster.written(vec![put(flag("new"), FLAG)]);
    cluster.propose(switch("new", true));
    let swapped = FLAG.replace(r#""off_variant":"off""#, r#""off_variant":"on""#);
    assert!(
        cluster
            .refused(vec![put(flag("new"), &swapped)])
            .sentence()
            .is_some()
    );
}

#[test]
fn a_change_is_applied_once_and_only_after_another_persons_approval() {
    let mut cluster = cluster(GATED);
    let key = cluster.propose(put(policy("f"), ON));
    cluster.blocks(&key, PendingAction::Apply(None));
    cluster.blocks(&key, approve("ann"));
    let forged = cluster
        .machine
        .object(&ObjectId::pending(&*key))
        .unwrap()
        .value
        .replace("awaiting_approval", "active");
    assert!(matches!(
        cluster.refused(vec![put(ObjectId::pending(&*key), &forged)]),
        Refusal::Invalid { .. }
    ));
    assert_eq!(cluster.act(&key, approve("bob")), PendingState::Active);
    cluster.machine = reload(&cluster.machine);
    assert_eq!(cluster.step(&key), PendingState::Applied);
    assert_eq!(cluster.policy_now()["default"]["variant"], "on");
    assert_eq!(
        cluster.machine.object(&policy("f")).unwrap().version,
        cluster
            .machine
            .object(&ObjectId::pending(&*key))
            .unwrap()
            .version
    );
    cluster.blocks(&key, PendingAction::Apply(None));
}

#[test]
fn a_conflicting_write_makes_an_approval_lapse() {
    let mut cluster = cluster(GATED);
    let keys = [
        cluster.propose(put(policy("f"), ON)),
        cluster.propose(delete(policy("f"))),
    ];
    for key in &keys {
        cluster.act(key, approve("bob"));
    }
    cluster.step(&keys[0]);
    assert_eq!(cluster.state(&keys[1]), PendingState::Lapsed);
}

#[test]
fn a_requirement_that_begins_later_covers_scheduled_changes() {
    let mut cluster = cluster("{}");
    let key = cluster.propose(put(policy("f"), ON));
    cluster.written(vec![put(env("e"), GATED)]);
    assert_eq!(cluster.step(&key), PendingState::AwaitingApproval);
    assert_eq!(cluster.policy_now()["default"]["variant"], "off");
}

#[test]
fn a_kill_switch_suspends_and_voids_the_approval_even_if_the_flag_is_off() {
    let mut cluster = cluster(GATED);
    cluster.written(vec![switch("f", false)]);
    let key = cluster.propose(switch("f", true));
    cluster.act(&key, approve("bob"));
    let mut draft = DraftBatch::on(&cluster.machine);
    draft.plan(&request(vec![switch("f", false)]));
    assert!(!matches!(
        draft.plan(&request(vec![
            PendingAction::Apply(None).into_write(&key, Expected::Any)
        ])),
        Planned::Batched(..)
    ));
    cluster.written(vec![switch("f", false)]);
    cluster.blocks(&key, PendingAction::Apply(None));
    cluster.blocks(&key, PendingAction::Resume(author("bob")));
    cluster.write_with_override(switch("f", true));
    cluster.set(DISABLED);
    assert_eq!(
        cluster.act(&key, PendingAction::Resume(author("bob"))),
        PendingState::AwaitingApproval
    );
    cluster.blocks(&key, approve("ann"));
    cluster.blocks(&key, approve("bob"));
    cluster.act(&key, approve("cy"));
    assert_eq!(cluster.step(&key), PendingState::Applied);
}

#[test]
fn a_scheduled_disable_leaves_a_later_enable_alone() {
    let mut cluster = cluster("{}");
    let [off, on] = [(1, false), (2, true)].map(|(day, on)| cluster.schedule(day, switch("f", on)));
    assert_eq!(
        [cluster.step(&off), cluster.step(&on)],
        [PendingState::Applied; 2]
    );
}

#[test]
fn revoking_any_sign_in_of_the_author_suspends() {
    let mut cluster = cluster("{}");
    let sign_in = json!({"kind": "admin", "sha256": "0".repeat(64),
        "person": {"id": "7", "name": "Ann"},
        "expires_at": "2999-01-01T00:00:00Z"})
    .to_string();
    let tokens = ["aaaaaaaa", "bbbbbbbb"].map(ObjectId::token);
    cluster.written(
        tokens
            .iter()
            .map(|token| put(token.clone(), &sign_in))
            .collect(),
    );
    let [theirs, other] = ["person/7", "person/8"].map(|id| {
        cluster.created(creation(
            id,
            vec![PendingWrite::deferred(&switch("f", true))],
            None,
        ))
    });
    cluster.written(vec![put(
        tokens[0].clone(),
        &sign_in.replace("2999", "1970"),
    )]);
    assert_eq!(cluster.state(&theirs), PendingState::Active);
    cluster.refused(vec![put(tokens[0].clone(), &sign_in)]);
    cluster.written(vec![delete(tokens[1].clone())]);
    assert_eq!(
        [cluster.state(&theirs), cluster.state(&other)],
        [PendingState::Suspended, PendingState::Active]
    );
}

#[test]
fn a_guarded_rollout_from_before_the_upgrade_keeps_one_phase_and_other_edits_and_rolls_back() {
    let mut cluster = cluster("{}");
    let guarded = json!({"steps": [1, 25, 50, 100], "every_seconds": 60, "metric": "errors"});
    assert!(matches!(
        cluster.refused(ramp(guarded.clone())),
        Refusal::NotFound { .. }
    ));
    cluster.written(vec![put(
        ObjectId::metric("errors"),
        r#"{"kind":"conversion"}"#,
    )]);
    let key = cluster.created(ramp(guarded.clone()));
    assert!(cluster.refused(ramp(guarded)).sentence().is_some());
    store_as_layered(&mut cluster, &key);
    for slots in [200, 5_000, 10_000] {
        cluster.step(&key);
        let served = cluster.machine.served_policy(&policy("f")).unwrap();
        let served: Value = serde_json::from_str(&served).unwrap();
        assert_eq!(
            served["rules"][0]["serve"]["rollout"]["experiment"]["layer"]["range"],
            json!([0, slots])
        );
        let mut edited = cluster.policy_now();
        edited["targets"] = json!([{"variant": "on", "subjects": [slots.to_string()]}]);
        cluster.written(vec![put(policy("f"), &edited.to_string())]);
    }
    let experiment = ObjectId::experiment(
        crate::support::e(),
        cluster.machine.pending(&key).unwrap().rule_name(),
    );
    assert_eq!(
        cluster
            .machine
            .object(&experiment)
            .unwrap()
            .value
            .matches("\"number\"")
            .count(),
        1
    );
    cluster.written(vec![put(env("e"), GATED)]);
    assert_eq!(
        cluster.act(&key, PendingAction::RollBack(Evidence::default())),
        PendingState::RolledBack
    );
    assert_eq!(
        cluster.policy_now(),
        json!({"enabled": true, "default": {"variant": "off"}, "targets": [{"variant": "on", "subjects": ["10000"]}]})
    );
    assert!(cluster.machine.pending(&key).unwrap().awaits_receipt());
}

#[test]
fn resuming_or_aborting_a_killed_rollout_never_enables_the_flag() {
    let mut cluster = cluster("{}");
    let key = cluster.created(ramp(json!({"steps": [10, 50, 100], "every_seconds": 60})));
    cluster.step(&key);
    cluster.written(vec![switch("f", false)]);
    cluster.blocks(&key, PendingAction::Resume(author("ann")));
    cluster.written(vec![switch("f", true)]);
    cluster.act(&key, PendingAction::Resume(author("ann")));
    cluster.step(&key);
    cluster.written(vec![switch("f", false)]);
    assert_eq!(
        cluster.act(&key, PendingAction::Cancel),
        PendingState::Cancelled
    );
    assert_eq!(
        cluster.policy_now(),
        json!({"enabled": false, "default": {"variant": "off"}})
    );
}
