//! `pennon doctor`: what it says of clusters that are well, broken, mixed up, closed, or not there.

use std::io::Read;
use std::net::TcpListener;

use serde_json::Value;
use tempfile::TempDir;

use crate::nodes::Three;
use crate::support::{Process, Said, Signal, Single, eventually, free_address, run};

fn doctor(urls: &str, more: &[&str]) -> Said {
    run(&[&["doctor", "--url", urls][..], more].concat(), &[])
}

/// What was found of one check, about a member if one is named.
#[track_caller]
fn found<'a>(said: &'a Value, check: &str, member: Option<&str>) -> &'a Value {
    let all = said["checks"].as_array().unwrap();
    let wanted = |one: &&Value| one["check"] == check && one["member"].as_str() == member;
    let found = all.iter().find(wanted);
    found.unwrap_or_else(|| panic!("no {check} of {member:?} in {said:#}"))
}

#[test]
fn a_single_node_that_is_well_has_nothing_bad() {
    let node = Single::with_flag();
    let said = node.run("doctor").exits(0);
    let said = said
        .prints("n1 responds in ")
        .prints("the cluster is healthy");
    said.prints("environment prod: no named client is connected")
        .prints("there is only 1 voter")
        .prints("no failed checks; warnings: 1\n");
    let said = node.run("doctor -o json").exits(0).json();
    assert_eq!(said["overall"], "warning");
    assert_eq!(found(&said, "member", Some("n1"))["state"], "good");
    assert_eq!(found(&said, "clocks", None)["state"], "good");
    let voters = found(&said, "voters", None);
    assert_eq!(voters["state"], "warning");
    assert!(voters["todo"].as_str().unwrap().contains("cluster add"));
    node.run("doctor -o yaml")
        .exits(0)
        .prints("overall: warning");

    node.run("doctor --env pord")
        .exits(7)
        .prints("environment pord: not found");
}

#[test]
fn an_application_that_has_stopped_is_named() {
    let node = Single::with_flag();
    let watching = ["watch", "--env", "prod"];
    let mut watching = Process::start(&watching, &[("PENNON_URL", &node.url)]);
    watching.says("connected: prod");
    eventually("a look at who is connected", || {
        let said = node.run("doctor").exits(0);
        said.out
            .contains("the connected client has version")
            .then_some(())
    });
    watching.signal(Signal::STOP);
    node.run("flag disable web/new:ui --env prod").exits(0);
    node.run("doctor")
        .exits(7)
        .prints("has not reached watch-")
        .prints("-> Check their logs");
}

#[test]
fn a_node_that_died_is_named_and_so_is_a_lost_majority() {
    let three = Three::new();
    let mut nodes = [0, 1, 2].map(|n| three.start(n));
    for node in &mut nodes {
        node.says("is ready");
    }
    let urls = [0, 1, 2].map(|n| three.url(n)).join(",");
    run(
        &["env", "put", "prod", "--value", "{}", "--url", &urls],
        &[],
    )
    .exits(0);
    eventually("a cluster that is well", || {
        let said = doctor(&urls, &["-o", "json"]);
        (said.code == Some(0)).then(|| assert_eq!(said.json()["overall"], "good"))
    });

    let [first, second, third] = nodes;
    drop(third);
    // If it led, another is elected first.
    let said = eventually("a verdict about n3", || {
        let said = doctor(&three.url(0), &["-o", "json"]).exits(7).json();
        let verdict = found(&said, "cluster", None)["text"].to_string();
        verdict.contains("0 more may fail").then_some(said)
    });
    let dead = found(&said, "reached", Some("n3"));
    assert_eq!(
        (&dead["state"], &said["overall"]),
        (&"bad".into(), &"bad".into())
    );
    assert!(
        dead["text"]
            .as_str()
            .unwrap()
            .contains("connection refused")
    );
    assert!(
        dead["todo"]
            .as_str()
            .unwrap()
            .contains("pennon cluster replace n3")
    );
    assert_eq!(found(&said, "member", Some("n1"))["state"], "good");
    assert_eq!(found(&said, "environment", None)["state"], "good");

    drop(second);
    doctor(&urls, &[])
        .exits(7)
        .prints("no quorum: 1 of 3 voters reachable")
        .prints("docs/runbook.md#pennonquorumlost")
        .prints("bad      n2: unreachable from its peers and from this machine");
    drop(first);
}

#[test]
fn status_prefers_a_fresh_node_and_warns_without_one() {
    let three = Three::new();
    let mut nodes = [0, 1, 2].map(|n| three.start(n));
    for node in &mut nodes {
        node.says("is ready");
    }
    // The fresh node is a cluster of its own, because these tests cannot cut one node's links.
    let fresh = Single::start();
    let stale_url = three.url(0);
    let pennon = |line: &str, urls: &str| {
        let args = Vec::from_iter(line.split(' ').chain(["--url", urls]));
        run(&args, &[])
    };
    for url in [&stale_url, &fresh.url] {
        pennon("env put prod --value {}", url).exits(0);
        pennon("flag create pay", url).exits(0);
        pennon("flag enable pay --env prod", url).exits(0);
    }
    let [_stale, second, third] = nodes;
    drop((second, third));
    pennon("flag disable pay --env prod", &fresh.url).exits(0);

    let status = "status pay --env prod";
    eventually("a warning of the lag", || {
        let said = pennon(status, &stale_url).prints("pay: enabled");
        said.err.contains("a node that lags").then_some(())
    });
    pennon(status, &stale_url).exits(7);
    pennon(&format!("{status} --stale"), &stale_url).exits(0);
    let clients = "clients --env prod";
    assert!(pennon(clients, &stale_url).err.contains("a node that lags"));
    let both = format!("{stale_url},{}", fresh.url);
    assert_eq!(pennon(clients, &both).out, pennon(clients, &fresh.url).out);
    eventually("the fresh node's answers", || {
        let is_disabled = pennon(status, &both).out.contains("pay: disabled");
        let is_healthy = pennon("cluster status", &both).code == Some(0);
        (is_disabled && is_healthy).then_some(())
    });
}

#[test]
fn an_address_of_another_cluster_is_told() {
    let (one, other) = (Single::start(), Single::start());
    let urls = format!("{},{}", one.url, other.url);
    let wrong = format!(
        "bad      {} belongs to a different cluster than {}",
        other.url, one.url
    );
    doctor(&urls, &[])
        .exits(7)
        .prints(&wrong)
        .prints("-> Remove one of them");
}

#[test]
fn where_nobody_is_that_is_what_it_says() {
    let nobody = free_address();
    let urls = format!("http://{nobody},http://nobody.invalid:7400");
    doctor(&urls, &[])
        .exits(5)
        .prints(&format!("bad      http://{}: connection refused", nobody))
        .prints("bad      http://nobody.invalid:7400: cannot resolve the host name");
    let said = doctor(&urls, &["-o", "json"]).exits(5).json();
    assert_eq!(said["overall"], "bad");
}

#[test]
fn a_silent_address_times_out_and_the_others_are_still_diagnosed() {
    let node = Single::start();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("http://{}", silent.local_addr().unwrap());
    let urls = format!("{silent},{}", node.url);
    doctor(&urls, &["--timeout", "15s"])
        .exits(7)
        .prints(&format!("{silent}: connected, but the request timed out"))
        .prints("the cluster is healthy");
}

/// An address that a node names may be anybody's. (I12)
#[test]
fn a_token_is_shown_only_where_somebody_said_so() {
    let named = TcpListener::bind("127.0.0.1:0").unwrap();
    named.set_nonblocking(true).unwrap();
    let api = named.local_addr().unwrap().to_string();
    let data = TempDir::new().unwrap();
    let args = ["serve", "--data", data.path().to_str().unwrap()];
    let places = ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"];
    let advertised = ["--advertise", &api];
    let mut node = Process::start(&[&args[..], &places, &advertised].concat(), &[]);
    node.says("is ready");
    let log = node.err();
    let url = log.split("API ").nth(1).unwrap().split(',').next().unwrap();
    doctor(url, &["--token", "pn_admin_a_b", "--timeout", "3s"]).exits(0);

    let asked = std::iter::from_fn(|| {
        let (mut stream, _) = named.accept().ok()?;
        stream.set_nonblocking(false).unwrap();
        let mut asked = String::new();
        stream.read_to_string(&mut asked).unwrap();
        Some(asked)
    });
    let asked: Vec<String> = asked.collect();
    assert!(asked.iter().any(|asked| asked.contains("GET /readyz")));
    let shows = |asked: &String| asked.to_lowercase().contains("authorization");
    assert!(!asked.iter().any(shows), "{asked:#?}");
}

#[test]
fn a_token_that_may_do_little_is_enough_to_look() {
    let node = Single::with_flag();
    node.run_with("env put staging --value", &["{}"]).exits(0);
    let admin = eventually("a cluster that knows tokens", || {
        let said = node.run("token create --kind admin");
        (said.code == Some(0)).then(|| said.out.trim().to_owned())
    });
    let by = |token: &str, line: &str| {
        let args: Vec<&str> = line.split_whitespace().collect();
        run(&args, &[("PENNON_URL", &node.url), ("PENNON_TOKEN", token)])
    };
    let server = by(&admin, "token create --kind server --env prod")
        .exits(0)
        .out;
    let server = server.trim();

    by(&admin, "doctor")
        .exits(0)
        .prints("the token has admin access");
    let said = by(server, "doctor").exits(0);
    said.prints("a server token for prod\n")
        .prints("unknown  not authorized to read the cluster status")
        .prints("good     n1: ready")
        .prints("pennon doctor --env ENV");
    by(server, "doctor --env prod")
        .exits(0)
        .prints("this token can fetch flags")
        .prints("were not checked: not authorized\n         -> Use an admin or writer token.");
    by(server, "doctor --env staging")
        .exits(7)
        .prints("environment staging: this token cannot fetch flags");
    by("", "doctor")
        .exits(0)
        .prints("the cluster requires a token, but none was provided");

    by(&admin, &format!("token revoke {server}")).exits(0);
    by(server, "doctor --env prod")
        .exits(7)
        .prints("the token was rejected: invalid token");
}

#[test]
fn encryption_that_one_side_does_not_expect_is_told() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().to_str().unwrap();
    run(&["tls", "create", "127.0.0.1", "--dir", path], &[]).exits(0);
    let file = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (data, certificate, key) = (file("n1"), file("node.pem"), file("node.key"));
    let args = [
        "--tls-cert",
        &certificate,
        "--tls-key",
        &key,
        "--data",
        &data,
    ];
    let places = ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"];
    let mut node = Process::start(&[&["serve"], &args[..], &places].concat(), &[]);
    node.says("is ready");
    let log = node.err();
    let url = log.split("API ").nth(1).unwrap().split(',').next().unwrap();
    assert!(url.starts_with("https://"), "{log}");

    let ca = file("ca.pem");
    let said = doctor(url, &["--ca-file", &ca]).exits(0);
    said.prints("n1: leader, ready");
    doctor(url, &[])
        .exits(5)
        .prints("the server certificate is not trusted")
        .prints("--ca-file");
    let plain = url.replace("https:", "http:");
    doctor(&plain, &[])
        .exits(5)
        .prints("the server requires TLS");
    let open = Single::start();
    let encrypted = open.url.replace("http:", "https:");
    doctor(&encrypted, &["--ca-file", &ca])
        .exits(5)
        .prints("does not use TLS");
}

/// A relay named `eu` that follows the node, and its URL.
fn relay_of(node: &Single, data: &TempDir) -> (Process, String) {
    let address = free_address().to_string();
    let data = data.path().to_str().unwrap();
    let arguments = [
        "relay", "--name", "eu", "--listen", &address, "--data", data,
    ];
    let relay = Process::start(&arguments, &[("PENNON_URL", &node.url)]);
    eventually("the relay's report", || {
        node.run("clients --env prod")
            .out
            .contains("relay eu")
            .then_some(())
    });
    (relay, format!("http://{address}"))
}

#[test]
fn a_relay_that_gets_no_changes_is_diagnosed_at_its_own_url() {
    let node = Single::with_flag();
    let data = TempDir::new().unwrap();
    let (_relay, url) = relay_of(&node, &data);
    doctor(&url, &["--env", "prod"])
        .exits(0)
        .prints("relay eu follows the cluster")
        .prints("this token can fetch flags");
    drop(node);
    let said = eventually("a stale relay", || {
        Some(doctor(&url, &[])).filter(|said| said.out.contains("get no changes"))
    });
    said.exits(7).prints("cannot follow the cluster");
}

#[test]
fn a_killed_relay_warns_until_it_is_forgotten() {
    let node = Single::with_flag();
    let data = TempDir::new().unwrap();
    let (mut relay, _) = relay_of(&node, &data);
    node.run("flag disable web/new:ui --env prod --ack delivered")
        .prints("delivered to all: 1 relay;");
    relay.signal(Signal::KILL);
    let warns = || node.run("doctor").out.contains("1 relay out of contact");
    eventually("a warning", || warns().then_some(()));
    node.run("clients forget --env prod").exits(2);
    node.run("clients forget --relay us --env prod")
        .exits(3)
        .complains("no absent relay");
    node.run("clients forget --relay eu --env prod --dry-run")
        .exits(0)
        .prints("would forget eu");
    assert!(warns());
    node.run("clients --env prod forget --relay eu")
        .exits(0)
        .prints("forgot eu");
    assert!(!warns());
    node.run("flag enable web/new:ui --env prod --ack delivered")
        .exits(0)
        .prints("1 forgotten");
}

#[test]
fn a_watch_that_is_interrupted_says_goodbye() {
    let node = Single::with_flag();
    let mut watching = Process::start(&["watch", "--env", "prod"], &[("PENNON_URL", &node.url)]);
    watching.says("connected: prod");
    watching.signal(Signal::INT);
    assert_eq!(watching.ended(), Some(0));
    let written = node
        .run("flag disable web/new:ui --env prod --ack delivered -o json")
        .exits(0)
        .json();
    assert_eq!(written["delivery"]["to_all"], true, "{written}");
}
