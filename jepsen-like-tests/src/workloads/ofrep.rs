//! An OpenFeature provider that evaluates over OFREP on one node after another.
//!
//! Its results go to the same checkers as those of applications, and a stale node must still answer.

use std::time::Duration;

use rand::RngExt;
use serde_json::json;
use tokio::task::JoinSet;

use super::Site;
use super::evaluations::{SUBJECTS, subject_key};
use super::pairs::{PAIRS, key};
use crate::failure::Result;
use crate::history::{Evaluation, Event};
use crate::http1::Call;

/// Starts the reader, on the network paths of this client number.
pub fn start(site: &Site, client: u32) -> JoinSet<Result<()>> {
    JoinSet::from_iter([read(site.clone(), client)])
}

async fn read(site: Site, client: u32) -> Result<()> {
    let (mut random, mut served) = (site.random(client), 0);
    for turn in (0..).take_while(|_| !site.is_over()) {
        site.rest(Duration::from_millis(40)).await;
        let (flag, subject) = (
            key(random.random_range(0..PAIRS)),
            subject_key(random.random_range(0..SUBJECTS)),
        );
        let path = format!(
            "/v1/environments/{}/ofrep/v1/evaluate/flags/{flag}",
            site.environment
        );
        let call = Call::post(path, &json!({"context": {"targetingKey": subject}}));
        let (began, (_, address)) = (site.recorder.now(), site.way(client, turn));
        let Ok(answer) = call
            .over(&site.dial, &address, Duration::from_secs(1))
            .await
        else {
            continue;
        };
        let body = answer.json();
        let Some((reason, value)) = body["reason"].as_str().zip(body.get("value")) else {
            if answer.status.is_success() || body.get("bound_ms").is_some() {
                site.complain(format!("OFREP withheld a value: {}", answer.shown()));
            }
            continue;
        };
        served += 1;
        let age_ms = answer
            .header("pennon-staleness-ms")
            .and_then(|ms| ms.parse::<u64>().ok());
        site.recorder.add_event(Event::Evaluation(Evaluation {
            known: None,
            served: None,
            vanished: false,
            began,
            client: Evaluation::REMOTE,
            environment: site.environment.clone(),
            flag: flag.into(),
            subject: subject.into(),
            snapshot_version: answer.decided().unwrap_or(0),
            config_version: body["metadata"]["config_version"].as_u64().unwrap_or(0),
            variant: body["variant"].as_str().map(Into::into),
            value: Some(value.to_string().into()),
            reason: reason.replace("TARGETING_MATCH", "RULE_MATCH").into(),
            fresh: reason != "STALE",
            age: age_ms.and_then(|ms| ms.checked_mul(1_000_000)),
        }));
    }
    if served == 0 {
        site.complain("OFREP served nothing".into());
    }
    Ok(())
}
