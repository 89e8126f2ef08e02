//! A kill switch holds at the edges: without a quorum, after a fork, and against web pages.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::io::{Read, Write};

use jepsen_like_tests::cluster::{Cluster, Options};
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{DEADLINE, until};
use pennon_client::{Client, Freshness, Subject};
use serde_json::json;
use tokio::runtime::Runtime;

/// A cluster with the disabled flags `serve` and `default`, named after their `on_stale`.
async fn start(size: usize, bound_ms: u64) -> Cluster {
    let options = Options {
        arguments: vec!["--allowed-host=flags.test".into()],
        ..Options::default()
    };
    let cluster = Cluster::start(size, options).await.unwrap();
    let mut calls = vec![
        Call::put(
            "/v1/environments/e",
            &json!({"staleness_bound_ms": bound_ms}),
        )
        .if_absent(),
    ];
    for key in ["serve", "default"] {
        let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off", "on_stale": key});
        calls.push(Call::put(format!("/v1/flags/{key}"), &flag).if_absent());
        calls.push(Call::post(
            format!("/v1/environments/e/flags/{key}:disable?ack=applied"),
            &json!({}),
        ));
    }
    for call in calls {
        assert_eq!(
            call.to(cluster.address(0), DEADLINE).await.unwrap().status,
            200
        );
    }
    cluster
}

#[tokio::test]
async fn ofrep_serves_the_last_good_state_without_a_quorum_and_after_a_restart() {
    let mut cluster = start(3, 1_000).await;
    let address = cluster.address(0).to_owned();
    let status = async |path: &str| {
        Call::get(path)
            .to(&address, DEADLINE)
            .await
            .map(|reply| reply.status.as_u16())
            .ok()
    };
    let ofrep = async |flag: &str| {
        let path = format!("/v1/environments/e/ofrep/v1/evaluate/flags{flag}");
        Call::post(path, &json!({}))
            .to(&address, DEADLINE)
            .await
            .unwrap()
            .json()
    };
    cluster.kill(1).unwrap();
    cluster.kill(2).unwrap();
    for restart in [false, true] {
        if restart {
            cluster.kill(0).unwrap();
            cluster.process(0).start().unwrap();
        }
        until("ready for OFREP only", DEADLINE, async || {
            match (
                status("/readyz?for=evaluate").await,
                status("/readyz?for=ofrep").await,
            ) {
                (Some(503), Some(200)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
        .unwrap();
        let (served, withheld) = (ofrep("/serve").await, ofrep("/default").await);
        assert_eq!(
            (&served["value"], &served["reason"]),
            (&json!(false), &json!("STALE")),
            "{served}"
        );
        assert_eq!(
            (withheld.get("value"), &withheld["reason"]),
            (None, &json!("STALE")),
            "{withheld}"
        );
        assert_eq!(ofrep("").await["flags"], json!([withheld, served]));
    }
}

#[test]
fn a_forked_child_is_stale_and_a_client_without_its_runtime_says_so() {
    let (outer, runtime) = (Runtime::new().unwrap(), Runtime::new().unwrap());
    let cluster = outer.block_on(start(1, 60_000));
    let client = runtime
        .block_on(Client::builder(cluster.urls()).environment("e").connect())
        .unwrap();
    let (user, pinned) = (Subject::new("u"), client.pin());
    let health = || {
        let status = client.status();
        [
            client.evaluate("serve", &user).freshness() == Freshness::Fresh,
            pinned.evaluate("serve", &user).freshness() == Freshness::Fresh,
            status.is_fresh(),
            status.is_connected(),
            status.last_error.is_none(),
        ]
        .map(u8::from)
    };
    assert_eq!(health(), [1; 5]);
    let (mut reader, mut writer) = std::io::pipe().unwrap();
    let fork::Fork::Parent(child) = fork::fork().unwrap() else {
        let written = writer.write_all(&health());
        std::process::exit(written.is_err().into());
    };
    drop(writer);
    let mut in_child = [1; 5];
    reader.read_exact(&mut in_child).unwrap();
    fork::waitpid(child).unwrap();
    assert_eq!((in_child, health()), ([0; 5], [1; 5]));

    let mut changes = client.changes();
    drop(runtime);
    assert_eq!(health()[3..], [0, 0]);
    let next = client.version().unwrap().checked_add(1).unwrap();
    let error = outer.block_on(client.wait_for(next, DEADLINE)).unwrap_err();
    assert!(error.to_string().contains("runtime has ended"), "{error}");
    assert!(outer.block_on(changes.next()).is_none());
}

#[tokio::test]
async fn a_node_without_tokens_refuses_foreign_hosts_and_browsers_on_its_peer_port() {
    let cluster = start(1, 10_000).await;
    let address = cluster.address(0);
    for (host, status) in [
        ("other.test", 403),
        ("localhost.other.test:7400", 403),
        ("127.0.0.1.other.test", 403),
        ("localhost:1", 200),
        ("[::1]:7400", 200),
        ("FLAGS.test.:443", 200),
    ] {
        for call in [
            Call::get("/v1/flags"),
            Call::post("/v1/environments/e/flags/serve:enable", &json!({})),
        ] {
            assert_eq!(
                call.header("host", host)
                    .to(address, DEADLINE)
                    .await
                    .unwrap()
                    .status,
                status,
                "{host}"
            );
        }
    }
    let status = Call::get("/v1/cluster")
        .to(address, DEADLINE)
        .await
        .unwrap()
        .json();
    let peer = status["members"][0]["peer"].as_str().unwrap();
    let from_page = Call::post("/", &json!({})).header("origin", "http://other.test");
    assert_eq!(from_page.to(peer, DEADLINE).await.unwrap().status, 401);
}
