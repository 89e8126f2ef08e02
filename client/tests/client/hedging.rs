//! The admin client with a URL that does not answer.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method};
use pennon_client::admin::{Ack, Admin, Resource};
use pennon_client::api::ops;
use tokio::time::{Instant, sleep, timeout};

use crate::common::net::{Door, Net, Request, Requests};

const SECOND: Duration = Duration::from_secs(1);
const FINAL: &[(&str, &str)] = &[("pennon-final", "true")];
const UNMARKED: &[(&str, &str)] = &[];
const OBJECT: &str = r#"{"key":"dark","version":12,"value":{}}"#;
const WRITTEN: &str = r#"{"key":"dark","version":12}"#;
const WARNED: &str = r#"{"key":"dark","version":12,
    "warnings":[{"code":"note","pointer":"","message":"w"}]}"#;
const DELIVERED: &str = r#"{"key":"dark","version":12,"delivery":{"complete":true}}"#;
const CONFLICT: &str = r#"{"type":"/problems/version-conflict"}"#;

fn three_nodes(first: Door) -> (Admin, Net, Requests) {
    let (net, requests) = Net::new();
    net.door("n1:1", first);
    let urls = ["http://n1:1", "http://n2:2", "http://n3:3"];
    let admin = Admin::new(urls, None, Arc::new(net.clone())).unwrap();
    (admin.with_seed(5), net, requests)
}

async fn next_at(requests: &mut Requests, node: &str) -> Request {
    let request = timeout(20 * SECOND, requests.recv()).await;
    let request = request.unwrap().unwrap();
    assert_eq!(request.node, node);
    request
}

/// Returns the result of a call and its whole seconds. Requests that `answering` returns stay open until then.
async fn timed<T, Open>(
    call: impl Future<Output = T>,
    answering: impl AsyncFnOnce() -> Open,
) -> (T, u64) {
    let began = Instant::now();
    let call = async { (call.await, began.elapsed().as_secs()) };
    tokio::join!(call, answering()).0
}

#[tokio::test(start_paused = true)]
async fn a_silent_url_costs_one_second_once() {
    for door in [Door::Swallows, Door::Hangs] {
        let (admin, _, mut requests) = three_nodes(door);
        let command = async {
            admin.get(&Resource::flag("dark")).await.unwrap();
            admin.enable("prod", "dark").await.unwrap();
        };
        let ((), seconds) = timed(command, async || {
            next_at(&mut requests, "n2:2").await.json(200, &[], OBJECT);
            let write = next_at(&mut requests, "n2:2").await;
            write.json(200, FINAL, WRITTEN);
        })
        .await;
        assert_eq!(seconds, 1, "{door:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_object_is_a_final_answer_and_a_missing_route_is_not() {
    for (slug, wanted) in [("not-found", 1), ("unknown-path", 7)] {
        let (admin, _, mut requests) = three_nodes(Door::Swallows);
        let (read, seconds) = timed(admin.get(&Resource::flag("dark")), async || {
            let request = next_at(&mut requests, "n2:2").await;
            request.problem(404, slug, "no");
        })
        .await;
        assert_eq!((read.unwrap_err().slug(), seconds), (slug, wanted));
    }
}

// I9
#[tokio::test(start_paused = true)]
async fn a_refusal_that_the_log_decided_is_final() {
    let (admin, _, mut requests) = three_nodes(Door::Open);
    let (written, seconds) = timed(admin.enable("prod", "dark"), async || {
        let first = next_at(&mut requests, "n1:1").await;
        let second = next_at(&mut requests, "n2:2").await;
        let [one, other] = [&first, &second].map(|one| &one.headers["idempotency-key"]);
        assert_eq!(one, other);
        second.json(412, FINAL, CONFLICT);
        first
    })
    .await;
    let error = written.unwrap_err();
    assert!(error.is_conflict() && !error.outcome_unknown(), "{error}");
    assert_eq!(seconds, 1);
}

// I9
#[tokio::test(start_paused = true)]
async fn any_other_refusal_awaits_the_open_attempt() {
    for status in [400, 401, 404, 412, 429, 500] {
        let (admin, _, mut requests) = three_nodes(Door::Open);
        let (written, _) = timed(admin.enable("prod", "dark"), async || {
            let first = next_at(&mut requests, "n1:1").await;
            let second = next_at(&mut requests, "n2:2").await;
            second.problem(status, "other", "no");
            sleep(3 * SECOND).await;
            first.json(200, FINAL, WRITTEN);
        })
        .await;
        assert!(written.is_ok(), "{status}: {written:?}");
    }
}

// I9
#[tokio::test(start_paused = true)]
async fn an_attempt_that_is_never_answered_leaves_doubt() {
    let (admin, _, mut requests) = three_nodes(Door::Swallows);
    let (written, _) = timed(admin.enable("prod", "dark"), async || {
        let second = next_at(&mut requests, "n2:2").await;
        second.problem(429, "rate-limited", "no");
    })
    .await;
    let error = written.unwrap_err();
    assert!(error.outcome_unknown(), "{error}");
    assert_eq!(error.status(), Some(429));
}

#[tokio::test(start_paused = true)]
async fn a_repeat_awaits_the_attempt_with_the_warnings() {
    // Only an attempt that reached a node before the write was applied there is marked.
    for (headers, first_body, second_body) in [
        (FINAL, WARNED, WRITTEN),
        (UNMARKED, WARNED, WRITTEN),
        (UNMARKED, WRITTEN, WARNED),
    ] {
        let (admin, _, mut requests) = three_nodes(Door::Open);
        let enable = admin.call(ops::EnableFlag::new("prod", "dark"));
        let (written, _) = timed(enable, async || {
            let first = next_at(&mut requests, "n1:1").await;
            let second = next_at(&mut requests, "n2:2").await;
            second.json(200, &[], second_body);
            sleep(2 * SECOND).await;
            first.json(200, headers, first_body);
        })
        .await;
        assert_eq!(written.unwrap().warnings.len(), 1);
        assert!(requests.try_recv().is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_succeeds_when_a_silent_leader_has_been_replaced() {
    let (admin, _, mut requests) = three_nodes(Door::Swallows);
    let (written, seconds) = timed(admin.enable("prod", "dark"), async || {
        let second = next_at(&mut requests, "n2:2").await;
        let third = next_at(&mut requests, "n3:3").await;
        sleep(3 * SECOND).await;
        third.json(200, FINAL, WRITTEN);
        second
    })
    .await;
    assert_eq!((written.is_ok(), seconds), (true, 5));
}

#[tokio::test(start_paused = true)]
async fn a_write_on_slow_disks_may_take_most_of_the_timeout() {
    let (admin, _, mut requests) = three_nodes(Door::Open);
    let (written, seconds) = timed(admin.enable("prod", "dark"), async || {
        let first = next_at(&mut requests, "n1:1").await;
        sleep(12 * SECOND).await;
        first.json(200, FINAL, WRITTEN);
    })
    .await;
    assert_eq!((written.is_ok(), seconds), (true, 12));
}

#[tokio::test(start_paused = true)]
async fn quick_refusals_beside_a_silent_node_do_not_use_up_the_attempts() {
    let (admin, _, mut requests) = three_nodes(Door::Swallows);
    let elected_at = Instant::now() + 5 * SECOND;
    let (written, seconds) = timed(admin.enable("prod", "dark"), async || {
        while let Ok(Some(request)) = timeout(20 * SECOND, requests.recv()).await {
            match Instant::now() < elected_at {
                true => request.problem(503, "no-quorum", "no leader"),
                false => request.json(200, FINAL, WRITTEN),
            }
        }
    })
    .await;
    assert_eq!((written.is_ok(), seconds), (true, 7));
}

#[tokio::test(start_paused = true)]
async fn only_the_commit_is_hedged_and_the_wait_follows_it() {
    let (admin, _, mut requests) = three_nodes(Door::Swallows);
    let admin = admin.with_ack(Ack::Delivered);
    let disable = admin.call(ops::EnableFlag::new("prod", "dark"));
    let (written, seconds) = timed(disable, async || {
        let commit = next_at(&mut requests, "n2:2").await;
        assert_eq!(commit.query["ack"], "committed");
        let key = commit.headers["idempotency-key"].clone();
        commit.json(200, FINAL, WARNED);
        let wait = next_at(&mut requests, "n2:2").await;
        assert_eq!(wait.query["ack"], "delivered");
        assert_eq!(wait.headers["idempotency-key"], key);
        sleep(3 * SECOND).await;
        wait.json(200, &[], DELIVERED);
    })
    .await;
    let written = written.unwrap().into_inner();
    assert!(written.delivery.unwrap().complete);
    assert_eq!((written.warnings.len(), seconds), (1, 4));
    assert!(requests.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_no_node_answers_is_incomplete() {
    let (admin, _, mut requests) = three_nodes(Door::Swallows);
    let admin = admin.with_ack(Ack::Delivered);
    let (written, _) = timed(admin.enable("prod", "dark"), async || {
        let commit = next_at(&mut requests, "n2:2").await;
        commit.json(200, FINAL, WRITTEN);
        while let Ok(Some(request)) = timeout(20 * SECOND, requests.recv()).await {
            request.cut();
        }
    })
    .await;
    assert!(!written.unwrap().delivery.unwrap().complete);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_not_hedged_runs_once_on_a_ready_node() {
    for (method, path) in [
        (Method::POST, "/v1/changes:preview"),
        (Method::POST, "/v1/cluster:transfer-leader"),
        (Method::GET, "/v1/flags/dark?min_version=13&wait=5s"),
    ] {
        for (door, wanted) in [(Door::Swallows, 4), (Door::Stale, 3), (Door::Leaderless, 3)] {
            let (admin, _, mut requests) = three_nodes(door);
            let call = admin.request(method.clone(), path, HeaderMap::new(), None);
            let (answer, seconds) = timed(call, async || {
                let request = next_at(&mut requests, "n2:2").await;
                sleep(3 * SECOND).await;
                request.json(200, &[], "{}");
            })
            .await;
            assert_eq!((answer.is_ok(), seconds), (true, wanted), "{path}");
            assert!(requests.try_recv().is_err());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_download_starts_at_a_ready_node() {
    let (admin, _, mut requests) = three_nodes(Door::Swallows);
    let mut take = |_: &[u8]| Ok(());
    let (answer, seconds) = timed(admin.download("/v1/backup", &mut take), async || {
        next_at(&mut requests, "n2:2").await.json(200, &[], "{}");
    })
    .await;
    assert_eq!((answer.is_ok(), seconds), (true, 1));
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_keeps_arriving_is_not_requested_again() {
    let (admin, _, mut requests) = three_nodes(Door::Open);
    let (read, _) = timed(admin.get(&Resource::flag("dark")), async || {
        let body = next_at(&mut requests, "n1:1").await.stream();
        for piece in OBJECT.as_bytes().chunks(8) {
            sleep(SECOND * 3 / 4).await;
            body.bytes(piece);
        }
    })
    .await;
    assert!(read.is_ok(), "{read:?}");
    assert!(requests.try_recv().is_err());
}

fn balancer() -> (Admin, Requests) {
    let (net, requests) = Net::new();
    let admin = Admin::new(["http://lb:1"], None, Arc::new(net)).unwrap();
    (admin.with_seed(5), requests)
}

// I16
#[tokio::test(start_paused = true)]
async fn a_kill_switch_goes_out_on_three_connections_at_once_under_one_key() {
    let (three_urls, _, at_nodes) = three_nodes(Door::Open);
    for (admin, mut requests) in [(three_urls, at_nodes), balancer()] {
        let (written, seconds) = timed(admin.disable("prod", "dark"), async || {
            let silent = [requests.recv().await, requests.recv().await];
            let last = requests.recv().await.unwrap();
            for other in silent.iter().flatten() {
                let keys = [other, &last].map(|one| &one.headers["idempotency-key"]);
                assert_eq!(keys[0], keys[1]);
            }
            last.json(200, FINAL, WRITTEN);
            silent
        })
        .await;
        assert_eq!((written.is_ok(), seconds), (true, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_url_gets_another_attempt_after_a_silent_second() {
    let (admin, mut requests) = balancer();
    let (read, seconds) = timed(admin.get(&Resource::flag("dark")), async || {
        let silent = next_at(&mut requests, "lb:1").await;
        next_at(&mut requests, "lb:1").await.json(200, &[], OBJECT);
        silent
    })
    .await;
    assert_eq!((read.is_ok(), seconds), (true, 1));
}

#[tokio::test(start_paused = true)]
async fn a_kill_switch_waits_for_nodes_that_are_starting() {
    let (admin, mut requests) = balancer();
    let started_at = Instant::now() + 8 * SECOND;
    let (written, seconds) = timed(admin.disable("prod", "dark"), async || {
        while let Ok(Some(request)) = timeout(20 * SECOND, requests.recv()).await {
            match Instant::now() < started_at {
                true => request.problem(503, "not-ready", "this node is starting"),
                false => request.json(200, FINAL, WRITTEN),
            }
        }
    })
    .await;
    assert_eq!((written.is_ok(), seconds), (true, 8));
}
