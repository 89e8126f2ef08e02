//! The canary step of a rollout, as the leader decides it.

use pennon_evaluator::{HOST, Snapshot, Subject};
use pennon_raft_store::values::CanaryAction;

use super::*;
use crate::support::e;
use PendingState::{Active, RolledBack, Suspended};

fn serve(hosts: &[&str]) -> PendingAction {
    let hosts = hosts.iter().map(|&host| host.into()).collect();
    PendingAction::Canary(CanaryAction::Serve { hosts, failures: 0 })
}

fn withdraw() -> PendingAction {
    PendingAction::Canary(CanaryAction::Withdraw("a crash".into()))
}

fn proceed() -> PendingAction {
    PendingAction::Canary(CanaryAction::Proceed("served".into()))
}

fn request() -> Value {
    json!({"steps": [50, 100], "every_seconds": 60, "canary": 1})
}

impl Cluster {
    fn with_canary(request: Value) -> (Self, String) {
        let mut cluster = cluster("{}");
        cluster.written(vec![put(
            ObjectId::metric("ok"),
            r#"{"kind":"conversion"}"#,
        )]);
        let key = cluster.created(ramp(request));
        cluster.step(&key);
        cluster.act(&key, serve(&["a"]));
        (cluster, key)
    }

    /// How many of 100 subjects get `on` on the hosts a and b, and without a host.
    fn by_host(&self) -> [usize; 3] {
        let snapshot = Snapshot::load(&self.machine.config_snapshot(&e()).unwrap()).unwrap();
        [(HOST, "a"), (HOST, "b"), ("other", "a")].map(|(name, host)| {
            let subjects = (0..100).map(|n| Subject::new(format!("user-{n}")).with(name, host));
            subjects
                .filter(|subject| snapshot.evaluate("f", subject).variant == Some("on"))
                .count()
        })
    }

    fn refuses(&mut self, key: &str, action: PendingAction) -> bool {
        matches!(
            self.one(vec![action.into_write(key, Expected::Any)]),
            Outcome::Refused { .. }
        )
    }
}

#[test]
fn only_canaries_get_the_variant_until_the_next_step_replaces_their_rule() {
    let mut guarded = request();
    guarded["metric"] = "ok".into();
    for (request, share) in [(request(), 100..101), (guarded, 30..70)] {
        let (mut cluster, key) = Cluster::with_canary(request);
        assert!(matches!(cluster.by_host(), [served, 0, 0] if share.contains(&served)));
        assert_eq!(cluster.machine.pending(&key).unwrap().obstacle(0), None);
        assert!(cluster.refuses(&key, PendingAction::Apply(None)));
        cluster.act(&key, proceed());
        assert_eq!(cluster.step(&key), Active);
        let [canary, other, without] = cluster.by_host();
        assert!((30..70).contains(&canary) && canary == other && other == without);
        assert!(cluster.refuses(&key, serve(&["a"])));
    }
}

#[test]
fn skipping_the_canary_by_hand_still_starts_the_experiment_of_a_metric() {
    let mut guarded = request();
    guarded["metric"] = "ok".into();
    let (mut cluster, key) = Cluster::with_canary(guarded);
    let mut advance = PendingChange::default();
    advance.authors.push(author("ann"));
    advance
        .writes
        .push(PendingWrite::new(&policy("f"), PendingOp::Put, Value::Null));
    advance.shortcut = Some(Default::default());
    let advance = cluster.created(vec![
        PendingAction::Create(advance.into()).into_write("new", Expected::Any),
    ]);
    assert_eq!(cluster.step(&advance), PendingState::Applied);
    assert!((30..70).contains(&cluster.by_host()[0]));
    let name = cluster.machine.pending(&key).unwrap().rule_name();
    assert!(
        cluster
            .machine
            .object(&ObjectId::experiment(e(), name))
            .is_some()
    );
}

#[test]
fn a_withdrawal_and_a_rollback_restore_the_policy() {
    let (mut cluster, key) = Cluster::with_canary(request());
    cluster.act(&key, PendingAction::Pause);
    cluster.act(&key, withdraw());
    assert_eq!(cluster.by_host(), [0, 0, 0]);
    assert!(cluster.refuses(&key, serve(&["a"])));
    cluster.act(&key, PendingAction::Resume(author("ann")));
    cluster.act(&key, serve(&["b"]));
    assert_eq!(cluster.by_host(), [0, 100, 0]);
    assert_eq!(
        cluster.act(&key, PendingAction::RollBack(Evidence::default())),
        RolledBack
    );
    assert_eq!(cluster.policy_now().get("rules"), None);
    assert_eq!(cluster.by_host(), [0, 0, 0]);
}

#[test]
fn at_most_twice_the_hosts_are_ever_exposed() {
    let (mut cluster, key) = Cluster::with_canary(request());
    assert!(cluster.refuses(&key, serve(&["a", "b"])));
    assert!(!cluster.refuses(&key, serve(&["b"])));
    assert!(cluster.refuses(&key, serve(&["c"])));
    assert!(!cluster.refuses(&key, serve(&["a"])));
}

#[test]
fn a_canary_cannot_continue_a_split() {
    let mut cluster = cluster("{}");
    let weights = json!([{"variant": "on", "weight": 1}, {"variant": "off", "weight": 9}]);
    cluster
        .set(&json!({"enabled": true, "default": {"rollout": {"weights": weights}}}).to_string());
    let refusal = format!("{:?}", cluster.one(ramp(request())));
    assert!(refusal.contains("reaches every host"), "{refusal}");
}

#[test]
fn an_edit_of_the_tested_value_suspends_the_rollout() {
    let (mut cluster, key) = Cluster::with_canary(request());
    cluster.act(&key, proceed());
    let mut definition: Value = serde_json::from_str(FLAG).unwrap();
    definition["description"] = "new".into();
    cluster.written(vec![put(flag("f"), &definition.to_string())]);
    assert_eq!(cluster.state(&key), Active);
    definition["variants"]["on"] = false.into();
    cluster.written(vec![put(flag("f"), &definition.to_string())]);
    assert_eq!(cluster.state(&key), Suspended);
    cluster.act(&key, PendingAction::Resume(author("ann")));
    assert!(cluster.refuses(&key, PendingAction::Apply(None)));
}

#[test]
fn a_guarded_canary_has_an_experiment_of_its_own_through_all_attempts() {
    let mut guarded = request();
    guarded["metric"] = "ok".into();
    let (mut cluster, key) = Cluster::with_canary(guarded);
    let [half, ..] = cluster.by_host();
    cluster.act(&key, withdraw());
    assert_eq!(cluster.act(&key, serve(&["b"])), Active);
    assert_eq!(cluster.by_host(), [0, half, 0]);
    cluster.act(&key, proceed());
    cluster.step(&key);
    let phases = [true, false].map(|of_canary| {
        let name = cluster
            .machine
            .pending(&key)
            .unwrap()
            .experiment_name(of_canary);
        let stored = cluster
            .machine
            .object(&ObjectId::experiment(e(), name))
            .unwrap();
        serde_json::from_str::<Value>(&stored.value).unwrap()["phases"]
            .as_array()
            .unwrap()
            .len()
    });
    assert_eq!(phases, [2, 1]);
}

#[test]
fn a_canary_does_not_enable_other_rules_or_targets_that_serve_its_variant() {
    let staff = json!([{"attribute": "staff", "op": "in", "values": [true]}]);
    for (enabled, variant, is_refused) in [
        (false, "on", true),
        (false, "off", false),
        (true, "on", false),
    ] {
        for (field, item) in [
            (
                "rules",
                json!({"when": staff, "serve": {"variant": variant}}),
            ),
            ("targets", json!({"subjects": ["ada"], "variant": variant})),
        ] {
            let mut cluster = cluster("{}");
            cluster.set(
                &json!({"enabled": enabled, "default": {"variant": "off"}, field: [item]})
                    .to_string(),
            );
            let outcome = format!("{:?}", cluster.one(ramp(request())));
            assert_eq!(outcome.contains("on every host"), is_refused, "{outcome}");
        }
    }
}
