//! Replays `probes.json` of the conformance kit.

use serde::Deserialize;

use super::*;

#[derive(Deserialize)]
struct File {
    responses: Vec<Response>,
    cases: Vec<Case>,
}

#[derive(Debug, Deserialize)]
struct Response {
    status: u16,
    has_version: bool,
    result: String,
}

#[derive(Deserialize)]
struct Case {
    why: String,
    endpoints: usize,
    first: usize,
    steps: Vec<Step>,
}

#[derive(Deserialize)]
struct Step {
    at_ms: u64,
    endpoint: Option<usize>,
    result: Option<String>,
    #[serde(default)]
    probes: Vec<usize>,
    wake_ms: Option<u64>,
    chosen: Option<usize>,
}

fn file() -> File {
    serde_json::from_str(include_str!("../../../conformance/probes.json")).unwrap()
}

fn result(name: &str) -> ProbeResult {
    match name {
        "fresh" => ProbeResult::Fresh,
        "stale" => ProbeResult::Stale,
        "failed" => ProbeResult::Failed,
        _ => panic!("unknown result {name}"),
    }
}

#[test]
fn responses_are_classified() {
    for response in file().responses {
        let mut headers = HeaderMap::new();
        if response.has_version {
            headers.insert(HEADER_VERSION, 4.into());
        }
        let found = ProbeResult::of(StatusCode::from_u16(response.status).unwrap(), &headers);
        assert_eq!(found, result(&response.result), "{response:?}");
    }
}

#[test]
fn each_case_probes_and_chooses_as_listed() {
    for case in file().cases {
        let mut probes = Probes::new(case.endpoints, case.first, Duration::ZERO);
        for step in case.steps {
            let place = format!("{}, at {} ms", case.why, step.at_ms);
            let now = Duration::from_millis(step.at_ms);
            if let Some((endpoint, name)) = step.endpoint.zip(step.result) {
                probes.on_result(endpoint, result(&name), now);
            }
            let chosen = probes.are_done(now).then(|| probes.best());
            assert_eq!(chosen, step.chosen, "{place}");
            if let Some(wake_ms) = step.wake_ms {
                assert_eq!(probes.due(now), step.probes, "{place}");
                assert_eq!(probes.wake_at(), Duration::from_millis(wake_ms), "{place}");
            }
        }
    }
}
