//! What a rollout owns, what it takes back, and what it continues.

use std::collections::BTreeSet;

use pennon_evaluator::{Snapshot, Subject};

use super::*;
use crate::support::e;
use PendingState::{Active, Applied, Cancelled, Lapsed, Suspended};

const METRIC: &str = r#"{"kind":"conversion"}"#;

fn plain(steps: &[u32]) -> Value {
    json!({"steps": steps, "every_seconds": 60})
}

fn guarded(steps: &[u32]) -> Value {
    json!({"steps": steps, "every_seconds": 60, "metric": "ok"})
}

fn roll_back() -> PendingAction {
    PendingAction::RollBack(Evidence::default())
}

impl Cluster {
    fn start(&mut self, request: Value) -> String {
        self.written(vec![put(ObjectId::metric("ok"), METRIC)]);
        let key = self.created(ramp(request));
        self.step(&key);
        key
    }

    /// Which of 1,000 subjects in Germany get `on`.
    fn served(&self) -> BTreeSet<u32> {
        let snapshot = Snapshot::load(&self.machine.config_snapshot(&e()).unwrap()).unwrap();
        let is_on = |n: &u32| {
            let subject = Subject::new(format!("user-{n}"))
                .with("country", "DE")
                .with("org", format!("org-{}", n / 10));
            snapshot.evaluate("f", &subject).variant == Some("on")
        };
        (0..1_000).filter(is_on).collect()
    }
}

#[test]
fn the_last_step_of_a_guarded_rollout_is_watched_and_can_be_taken_back() {
    for last in [50, 100] {
        for action in [roll_back(), PendingAction::Cancel] {
            let mut cluster = cluster("{}");
            let key = cluster.start(guarded(&[5, last]));
            assert_eq!(cluster.step(&key), Active);
            cluster.act(&key, action);
            assert_eq!(cluster.served().len(), 0);
        }
        let mut cluster = cluster("{}");
        let key = cluster.start(guarded(&[5, last]));
        cluster.step(&key);
        let watched = cluster.served();
        assert_eq!(cluster.step(&key), Applied);
        assert_eq!(cluster.served(), watched);
        assert_eq!(cluster.policy_now().get("rules"), None);
    }
}

#[test]
fn nobody_disarms_a_guard() {
    let mut cluster = cluster("{}");
    let key = cluster.start(guarded(&[10, 100]));
    let experiment = ObjectId::experiment(e(), cluster.machine.pending(&key).unwrap().rule_name());
    let swapped = r#"{"flag":"f","control":"on","metrics":["ok"]}"#;
    cluster.refused(vec![put(experiment.clone(), swapped)]);
    cluster.refused(vec![delete(experiment)]);
    let reversed = r#"{"kind":"conversion","direction":"decrease"}"#;
    cluster.written(vec![put(ObjectId::metric("ok"), reversed)]);
    let kept = &cluster.change(&key)["definitions"]["ok"];
    assert_eq!(kept["direction"], "increase");
}

#[test]
fn a_suspended_rollout_lapses_when_it_is_replaced_and_takes_nothing_back() {
    let mut cluster = cluster("{}");
    cluster.set(DISABLED);
    let key = cluster.start(plain(&[10, 100]));
    cluster.written(vec![switch("f", false)]);
    cluster.set(ON);
    assert_eq!(cluster.state(&key), Lapsed);
    cluster.blocks(&key, roll_back());
    assert_eq!(cluster.act(&key, PendingAction::Cancel), Cancelled);
    assert_eq!(cluster.served().len(), 1_000);
}

#[test]
fn a_flag_that_was_enabled_or_targeted_since_stays_enabled_and_launches_nothing() {
    for (is_targeted, default) in [(false, "off"), (true, "off"), (false, "on"), (true, "on")] {
        let mut cluster = cluster("{}");
        cluster.set(&json!({"enabled": false, "default": {"variant": default}}).to_string());
        let key = cluster.start(plain(&[10, 100]));
        if is_targeted {
            let mut edited = cluster.policy_now();
            edited["targets"] = json!([{"variant": "on", "subjects": ["user-7"]}]);
            cluster.set(&edited.to_string());
        } else {
            cluster.written(vec![switch("f", false)]);
            cluster.written(vec![switch("f", true)]);
        }
        cluster.act(&key, PendingAction::Cancel);
        assert_eq!(cluster.policy_now()["enabled"], true);
        assert_eq!(cluster.policy_now()["default"]["variant"], "off");
        assert_eq!(cluster.served().len(), usize::from(is_targeted));
    }
}

#[test]
fn enabling_a_flag_after_its_first_rollout_was_cancelled_serves_nobody() {
    for has_policy in [true, false] {
        let mut cluster = cluster("{}");
        cluster.set(DISABLED);
        if !has_policy {
            cluster.written(vec![delete(policy("f"))]);
        }
        let key = cluster.start(plain(&[10, 100]));
        cluster.act(&key, PendingAction::Cancel);
        assert_eq!(cluster.served().len(), 0);
        cluster.written(vec![switch("f", true)]);
        assert_eq!(cluster.served().len(), 0);
    }
}

#[test]
fn enabling_a_flag_after_its_rollback_serves_nobody() {
    for (is_layered, has_policy) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut cluster = cluster("{}");
        cluster.set(DISABLED);
        if !has_policy {
            cluster.written(vec![delete(policy("f"))]);
        }
        cluster.written(vec![put(ObjectId::metric("ok"), METRIC)]);
        let key = cluster.created(ramp(guarded(&[10, 100])));
        if is_layered {
            store_as_layered(&mut cluster, &key);
        }
        cluster.step(&key);
        cluster.act(&key, roll_back());
        cluster.written(vec![switch("f", true)]);
        assert_eq!(cluster.served().len(), 0);
    }
}

#[test]
fn a_rollback_serves_the_control_although_the_off_variant_has_changed() {
    let mut cluster = cluster("{}");
    cluster.set(DISABLED);
    let key = cluster.start(guarded(&[10, 100]));
    let swapped = FLAG.replace(r#""off_variant":"off""#, r#""off_variant":"on""#);
    cluster.written(vec![put(flag("f"), &swapped)]);
    cluster.act(&key, roll_back());
    assert_eq!(cluster.served().len(), 0);
}

#[test]
fn a_rollback_works_although_the_earlier_default_is_gone() {
    let mut cluster = cluster("{}");
    let three = FLAG.replace(r#""on":true"#, r#""on":true,"old":true"#);
    cluster.written(vec![put(flag("f"), &three)]);
    cluster.set(&DISABLED.replace("\"on\"", "\"old\""));
    let mut request = plain(&[10, 100]);
    request["variant"] = "on".into();
    let key = cluster.start(request);
    cluster.written(vec![put(flag("f"), FLAG)]);
    cluster.act(&key, roll_back());
    assert_eq!(cluster.policy_now()["enabled"], false);
}

#[test]
fn a_rollback_suspends_a_scheduled_enable_and_no_disable() {
    let mut cluster = cluster("{}");
    cluster.set(DISABLED);
    let [on, off] = [(1, true), (2, false)].map(|(day, on)| cluster.schedule(day, switch("f", on)));
    let key = cluster.start(guarded(&[10, 100]));
    cluster.act(&key, roll_back());
    assert_eq!(
        [&on, &off].map(|key| cluster.state(key)),
        [Suspended, Active]
    );
}

/// Continues the split that `cluster` serves to about 20%.
fn assert_continues(mut cluster: Cluster, mut request: Value) {
    let (before, policy) = (cluster.served(), cluster.policy_now());
    assert!((100..300).contains(&before.len()), "{policy}");
    request["steps"] = json!([10, 100]);
    cluster.written(vec![put(ObjectId::metric("ok"), METRIC)]);
    cluster.refused(ramp(request.clone()));
    request["steps"] = json!([20, 40, 75, 100]);
    for steps in [3, 4] {
        let key = cluster.start(request.clone());
        assert_eq!(cluster.served(), before, "{policy}");
        for percent in [40, 75, 100].into_iter().take(steps - 1) {
            let earlier = cluster.served();
            cluster.step(&key);
            assert!(cluster.served().is_superset(&earlier), "{policy}");
            assert!(
                cluster.served().len().abs_diff(10 * percent) < 130,
                "{policy}"
            );
        }
        if cluster.state(&key) == Active {
            cluster.act(&key, PendingAction::Cancel);
            assert_eq!(cluster.served(), before, "{policy}");
        }
    }
}

#[test]
fn a_split_continues_without_moving_anyone() {
    let weights = |shares: &[(&str, u32)]| -> Value {
        let share = |(variant, weight): &(&str, u32)| json!({"variant": variant, "weight": weight});
        shares.iter().map(share).collect()
    };
    let first = weights(&[("on", 20), ("off", 80)]);
    for rollout in [
        json!({"weights": first}),
        json!({"weights": weights(&[("off", 4), ("on", 1)]), "salt": "s"}),
        json!({"weights": weights(&[("off", 2), ("on", 1), ("off", 2)]), "bucket_by": "org"}),
        json!({"weights": first, "algorithm": "unleash"}),
        json!({"weights": first, "algorithm": "launchdarkly", "salt": "f.s"}),
    ] {
        let serve = json!({"rollout": rollout});
        let germany = json!([{"attribute": "country", "op": "in", "values": ["DE"]}]);
        let with_rule = |when: Value| json!({"enabled": true, "default": {"variant": "off"}, "rules": [{"when": when, "serve": serve}]});
        for (policy, rule) in [
            (json!({"enabled": true, "default": serve}), None),
            (with_rule(json!([])), None),
            (with_rule(germany), Some("1")),
        ] {
            for mut request in [plain(&[]), guarded(&[])] {
                let mut cluster = cluster("{}");
                cluster.set(&policy.to_string());
                request["rule"] = json!(rule);
                assert_continues(cluster, request);
            }
        }
    }
}

#[test]
fn a_rollout_that_ended_part_way_continues_without_moving_anyone() {
    for first in [plain(&[5, 20]), guarded(&[5, 20])] {
        for second in [plain(&[]), guarded(&[])] {
            let mut cluster = cluster("{}");
            let key = cluster.start(first.clone());
            while cluster.step(&key) == Active {}
            assert_continues(cluster, second);
        }
    }
}

#[test]
fn a_rollout_can_bucket_by_an_attribute() {
    for mut request in [plain(&[30, 100]), guarded(&[30, 100])] {
        let mut cluster = cluster("{}");
        request["bucket_by"] = "org".into();
        cluster.start(request);
        let served = cluster.served();
        let organizations = BTreeSet::from_iter(served.iter().map(|n| n / 10));
        assert!(!served.is_empty() && served.len() == 10 * organizations.len());
    }
}

#[test]
fn the_control_of_a_disabled_flag_is_the_off_variant_of_its_environment() {
    let mut cluster = cluster("{}");
    cluster.set(r#"{"enabled":false,"default":{"variant":"off"},"off_variant":"on"}"#);
    cluster.start(json!({"steps": [10, 100], "every_seconds": 60, "variant": "off"}));
    assert!((850..950).contains(&cluster.served().len()));
}
