//! What a stop or a ship by hand says of the results.

use serde_json::json;

use crate::rollouts::{PROD, cluster};

#[tokio::test(start_paused = true)]
async fn a_ship_names_proven_harm_in_its_review_and_in_the_history() {
    const HARM: &str = "Variant on is worse than off on crash.";
    for query in ["", "?reason=deadline", "?approval=request"] {
        let (node, api) = cluster().await;
        api.create("/v1/metrics/buy", json!({"kind": "conversion"}))
            .await;
        let crash = json!({"kind": "conversion", "direction": "decrease"});
        api.create("/v1/metrics/crash", crash).await;
        let path = format!("{PROD}/experiments/x");
        let latest = api.get("/v1/audit?limit=1").await.json["items"][0].take();
        let now: jiff::Timestamp = latest["updated_at"].as_str().unwrap().parse().unwrap();
        let until = (now + std::time::Duration::from_hours(14 * 24)).to_string();
        let start =
            json!({"flag": "f", "control": "off", "metrics": ["buy", "crash"], "until": until});
        api.post(&format!("{path}:start"), start).await.ok();
        let mut events = Vec::new();
        for n in 0..400 {
            let key = n.to_string();
            let (variant, crashes_every) = [("off", 20), ("on", 2)][n % 2];
            events.push(json!({
                "id": key, "subject_key": key, "flag": "f", "variant": variant, "experiment": "x",
            }));
            for (metric, every) in [("buy", 3), ("crash", crashes_every)] {
                let outcome = json!({"id": key, "subject_key": key, "metric": metric});
                events.extend((n / 2 % every == 0).then_some(outcome));
            }
        }
        api.post(&format!("{PROD}/events"), json!({"events": events}))
            .await
            .ok();

        let ship = json!({"variant": "on"});
        let review = api
            .post(&format!("{path}:ship?dry_run=true"), ship.clone())
            .await;
        assert!(review.text.contains(HARM), "{}", review.text);
        let shipped = api.post(&format!("{path}:ship{query}"), ship).await;
        let told = match query {
            "?approval=request" => shipped.json["change"]["reason"].to_string(),
            _ => api.get("/v1/audit?limit=1").await.text,
        };
        assert!(told.contains(HARM), "{told} after {}", shipped.text);
        assert_eq!(told.contains("deadline; "), query.contains("deadline"));
        node.shutdown().await;
    }
}
