//! A new comparison inherits no old assignment.

use serde_json::{Value, json};

use crate::access::Holder;
use crate::guards::admin;
use crate::rollouts::{PROD, Rollout, cluster};

async fn variants(admin: &Holder<'_>, flag: &str) -> Vec<String> {
    let mut all = Vec::new();
    for subject in 0..200 {
        let body = json!({"subject_key": subject.to_string()});
        let result = admin.post(&format!("{PROD}/evaluate/{flag}"), body).await;
        all.push(result.ok().json["variant"].as_str().unwrap().to_owned());
    }
    all
}

fn count_moves(before: &[String], after: &[String], from: &str, to: &str) -> usize {
    let both = before.iter().zip(after);
    both.filter(|(was, is)| *was == from && *is == to).count()
}

#[tokio::test(start_paused = true)]
async fn a_guarded_retry_draws_again_unless_it_continues_a_percentage() {
    let weights = json!([{"variant": "on", "weight": 1}, {"variant": "off", "weight": 3}]);
    let split = json!({"rollout": {"weights": weights}});
    let trial =
        json!({"when": [{"attribute": "plan", "op": "in", "values": ["trial"]}], "serve": split});
    for (policy, draws_again) in [
        (
            json!({"enabled": true, "rules": [trial], "default": {"variant": "off"}}),
            true,
        ),
        (json!({"enabled": true, "default": split}), false),
    ] {
        let (node, api) = cluster().await;
        api.create(&format!("{PROD}/policies/f"), policy).await;
        let admin = admin(&api).await;
        let mut attempts = Vec::new();
        for _ in 0..2 {
            let request = json!({"steps": [50, 100], "every_seconds": 3_600, "metric": "m"});
            let rollout = Rollout::request(&admin, json!({"kind": "conversion"}), request).await;
            attempts.push(variants(&admin, "f").await);
            let cancel = format!("{}:cancel", rollout.path);
            admin.send("POST", &cancel, &[], None).await.ok();
        }
        let moved = count_moves(&attempts[0], &attempts[1], "on", "off");
        assert!(if draws_again { moved > 30 } else { moved == 0 }, "{moved}");
        node.shutdown().await;
    }
}

async fn start_experiment(admin: &Holder<'_>, salt: Option<&str>) -> String {
    let start = json!({"flag": "arms", "control": "a", "metrics": ["m"], "salt": salt});
    let path = format!("{PROD}/experiments/x:start");
    admin.post(&path, start).await.ok().text
}

async fn create_arms(admin: &Holder<'_>) {
    let variants = json!({"a": "a", "b": "b", "c": "c", "d": "d"});
    let flag = json!({"type": "string", "variants": variants, "off_variant": "a"});
    admin.create("/v1/flags/arms", flag).await;
    admin
        .create("/v1/metrics/m", json!({"kind": "conversion"}))
        .await;
}

#[tokio::test(start_paused = true)]
async fn an_experiment_under_an_old_key_says_that_it_keeps_the_subjects() {
    let (node, api) = cluster().await;
    let admin = admin(&api).await;
    create_arms(&admin).await;
    for (n, (salt, is_told)) in [(None, false), (None, true), (Some("new"), false)]
        .into_iter()
        .enumerate()
    {
        let started = start_experiment(&admin, salt).await;
        assert_eq!(started.contains("to draw anew"), is_told, "{started}");
        let event = json!({"id": n.to_string(), "subject_key": "u", "flag": "arms", "variant": "a", "experiment": "x"});
        let events: Value = json!({"events": [event]});
        admin.post(&format!("{PROD}/events"), events).await.ok();
        let path = format!("{PROD}/experiments/x");
        admin
            .send("POST", &format!("{path}:stop"), &[], None)
            .await
            .ok();
        admin
            .send("DELETE", &path, &[("if-match", "*")], None)
            .await
            .ok();
    }
    node.shutdown().await;
}
