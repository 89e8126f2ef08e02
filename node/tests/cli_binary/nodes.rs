//! Nodes and clusters: how they start, refuse to start, wait, stop, and come back.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use serde_json::Value;

use crate::support::{Process, Signal, Single, eventually, free_ports, run};

/// The command line of a single node on ports that the system chooses.
fn serve<'a>(data: &'a Path, more: &[&'a str]) -> Vec<&'a str> {
    let mut args = vec!["serve", "--data", data.to_str().unwrap()];
    for (name, address) in [
        ("--listen", "127.0.0.1:0"),
        ("--peer-listen", "127.0.0.1:0"),
    ] {
        if !more.contains(&name) {
            args.extend([name, address]);
        }
    }
    args.extend(more);
    args
}

#[test]
fn a_port_in_use_is_said_before_the_directory_is_touched() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("n1");
    for option in ["--listen", "--peer-listen"] {
        let said = run(&serve(&data, &[option, &address]), &[]).exits(1);
        for part in [address.as_str(), "in use", "ss -ltnp", option] {
            assert!(said.err.contains(part), "{part:?} is not in {}", said.err);
        }
    }
    assert!(!data.exists(), "the directory was touched");
}

#[test]
fn a_directory_that_is_not_this_nodes_is_refused_with_the_way_out() {
    let node = Single::start();
    let data = node.data.path().join("n1");
    let used = run(&serve(&data, &[]), &[])
        .exits(1)
        .complains("in use")
        .complains("stop the other process");
    assert_eq!(
        used.err
            .lines()
            .filter(|line| line.starts_with("error:"))
            .count(),
        1,
        "{}",
        used.err
    );
    let Single {
        mut process,
        data: directory,
        ..
    } = node;
    process.signal(Signal::TERM);
    assert_eq!(process.ended(), Some(0), "{}", process.err());
    let other = run(&serve(&data, &["--name", "n2"]), &[]).exits(1);
    assert!(
        other.err.contains("'n1'") && other.err.contains("'n2'"),
        "{}",
        other.err
    );
    let file = directory.path().join("file");
    std::fs::write(&file, "no directory").unwrap();
    run(&serve(&file, &[]), &[]).exits(1).complains("--data");
    run(&serve(&file.join("below"), &[]), &[])
        .exits(1)
        .complains("--data");
}

#[test]
fn listening_for_everybody_is_refused_unless_it_is_meant() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("n1");
    for option in ["--listen", "--peer-listen"] {
        run(&serve(&data, &[option, "0.0.0.0:0"]), &[])
            .exits(2)
            .complains("--insecure");
    }
    assert!(!data.exists());
    let mut meant = Process::start(&serve(&data, &["--listen", "0.0.0.0:0", "--insecure"]), &[]);
    meant.says("is ready");
}

/// A debug build says that it breaks a promise; a release build does not start.
#[test]
fn breaking_a_promise_on_purpose_is_for_debug_builds() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("n1");
    let unknown = run(&serve(&data, &[]), &[("PENNON_BREAK", "coffee")]).exits(2);
    unknown.complains("PENNON_BREAK is set to \"coffee\"");
    assert!(!data.exists());
    let asked = [("PENNON_BREAK", "local-reads")];
    if cfg!(debug_assertions) {
        let mut broken = Process::start(&serve(&data, &["--log", "warn"]), &asked);
        broken.says("PENNON_BREAK=local-reads: this node runs with an injected bug");
    } else {
        run(&serve(&data, &[]), &asked)
            .exits(2)
            .complains("only debug builds support bug injection");
        assert!(!data.exists());
    }
}

#[test]
fn settings_come_from_flags_then_environment_then_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("pennon.toml");
    std::fs::write(
        &file,
        "name = \"of-file\"\nlog = \"info\"\nlisten = \"127.0.0.1:0\"\npeer-listen = \
         \"127.0.0.1:0\"",
    )
    .unwrap();
    let file = file.to_str().unwrap();
    let data = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let (a, b, c) = (data("a"), data("b"), data("c"));
    let mut of_file = Process::start(&["serve", "--config", file, "--data", &a], &[]);
    of_file.says("of-file is ready");
    let mut of_environment = Process::start(
        &["serve", "--config", file, "--data", &b],
        &[("PENNON_NAME", "of-env")],
    );
    of_environment.says("of-env is ready");
    let args = ["serve", "--config", file, "--data", &c, "--name", "of-flag"];
    let mut of_flag = Process::start(&args, &[("PENNON_NAME", "of-env")]);
    of_flag.says("of-flag is ready");
    std::fs::write(file, "nmae = \"x\"").unwrap();
    run(&["serve", "--config", file], &[])
        .exits(2)
        .complains("nmae");
}

#[test]
fn a_signal_ends_a_node_within_the_drain_although_a_stream_is_open() {
    let mut node = Single::with_flag();
    let address = node.url.trim_start_matches("http://").to_owned();
    let mut stream = TcpStream::connect(&address).unwrap();
    let request = format!(
        "GET /v1/environments/prod/stream HTTP/1.1\r\nHost: {address}\r\nAccept: text/event-stream\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).unwrap();
    stream
        .set_read_timeout(Some(jepsen_like_tests::DEADLINE))
        .unwrap();
    let mut got = Vec::new();
    let mut buffer = [0; 4096];
    while !String::from_utf8_lossy(&got).contains("event: snapshot")
        && !String::from_utf8_lossy(&got).contains("event:snapshot")
    {
        let count = stream.read(&mut buffer).unwrap();
        assert!(
            count > 0,
            "the stream ended: {}",
            String::from_utf8_lossy(&got)
        );
        got.extend_from_slice(&buffer[..count]);
    }
    node.process.signal(Signal::TERM);
    assert_eq!(node.process.ended(), Some(0), "{}", node.process.err());
    let log = node.process.err();
    assert!(!log.contains("aborted requests"), "{log}");
    stream.read_to_end(&mut got).unwrap();
    assert!(
        String::from_utf8_lossy(&got).contains("goodbye"),
        "no goodbye"
    );
    assert!(node.process.err().contains("stopped"));
}

/// Three nodes with the same command line.
pub(crate) struct Three {
    directory: tempfile::TempDir,
    first_port: u16,
}

impl Three {
    pub(crate) fn new() -> Three {
        Three {
            directory: tempfile::tempdir().unwrap(),
            first_port: free_ports(6),
        }
    }

    pub(crate) fn data(&self, n: u16) -> std::path::PathBuf {
        self.directory.path().join(format!("n{}", n + 1))
    }

    pub(crate) fn start(&self, n: u16) -> Process {
        self.start_on(n, &self.data(n))
    }

    pub(crate) fn start_on(&self, n: u16, data: &Path) -> Process {
        let peer = |n: u16| format!("127.0.0.1:{}", self.first_port + 3 + n);
        let join = [peer(0), peer(1), peer(2)].join(",");
        let name = format!("n{}", n + 1);
        let listen = format!("127.0.0.1:{}", self.first_port + n);
        let args = [
            "--name",
            &name,
            "--listen",
            &listen,
            "--peer-listen",
            &peer(n),
            "--join",
            &join,
            "--expect",
            "3",
        ];
        Process::start(&serve(data, &args), &[])
    }

    pub(crate) fn url(&self, n: u16) -> String {
        format!("http://127.0.0.1:{}", self.first_port + n)
    }
}

#[test]
fn three_nodes_say_what_they_wait_for_form_a_cluster_and_a_dead_one_shows() {
    let three = Three::new();
    let mut first = three.start(0);
    first.says("found 1 of 3 nodes");
    first.says("still waiting");
    let (mut second, mut third) = (three.start(1), three.start(2));
    for node in [&mut first, &mut second, &mut third] {
        node.says("is ready");
    }
    let status = |n: u16| run(&["cluster", "status", "--url", &three.url(n)], &[]);
    eventually("a healthy cluster", || {
        (status(0).code == Some(0)).then_some(())
    });
    status(1)
        .exits(0)
        .prints("healthy")
        .prints("tolerates 1 node failure")
        .prints(env!("CARGO_PKG_VERSION"))
        .prints("n3");
    third.signal(Signal::KILL);
    assert_eq!(third.ended(), None);
    // If it led, another is elected first.
    let degraded = eventually("a verdict about n3", || {
        Some(status(0)).filter(|said| said.out.contains("0 more may fail"))
    });
    degraded.exits(7).prints("n3").prints("unreachable");
    let watch = Process::start(
        &[
            "cluster",
            "status",
            "--watch",
            "--interval",
            "100ms",
            "--url",
            &three.url(0),
        ],
        &[],
    );
    let mut third = three.start(2);
    third.says("is ready");
    eventually("a healthy cluster again", || {
        watch
            .out()
            .ends_with("\n")
            .then(|| watch.out().rfind("healthy"))?
    });
    run(
        &["env", "put", "e", "--value", "{}", "--url", &three.url(2)],
        &[],
    )
    .exits(0)
    .prints("created");
}

#[test]
fn without_a_majority_people_hear_why_and_can_still_read() {
    let three = Three::new();
    let mut nodes = [0, 1, 2].map(|n| three.start(n));
    for node in &mut nodes {
        node.says("is ready");
    }
    let urls = [0, 1, 2].map(|n| three.url(n)).join(",");
    let by = |line: &str| {
        let args: Vec<&str> = line.split_whitespace().collect();
        run(&args, &[("PENNON_URL", &urls)])
    };
    by("env put prod --value {}").exits(0);
    by("flag create f").exits(0);
    by("flag enable f --env prod").exits(0);
    let [_left, second, third] = nodes;
    drop([second, third]);
    let waiting = "still waiting; no quorum: 1 of 3 voters reachable";
    let refused = by("flag disable f --env prod --timeout 6s").complains(waiting);
    // Unless the one that is left led, and had it in its log by the time it noticed.
    let unknown = refused.err.contains("the outcome is unknown");
    assert!(!unknown || !refused.err.contains("nothing was changed"));
    refused.exits(if unknown { 9 } else { 5 });
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("flags.backup");
    let file = file.display();
    by(&format!("backup {file} --stale")).exits(0);
    let no_quorum = "error: no leader with a quorum could be reached";
    // Each of these waits for its timeout.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            by("flag list --env prod --timeout 6s")
                .exits(5)
                .complains(waiting)
                .complains(no_quorum)
                .complains("only reads can use --stale");
        });
        scope.spawn(|| {
            by(&format!("backup {file}.new --timeout 6s"))
                .exits(5)
                .complains(no_quorum)
                .complains("--stale");
        });
        by(&format!("restore {file} --yes --timeout 6s"))
            .exits(5)
            .complains(no_quorum);
    });
    by("flag list --env prod --stale")
        .exits(0)
        .prints("f ")
        .complains("may lag behind the cluster by");
}

#[test]
fn a_dev_cluster_has_flags_and_keeps_everything() {
    let directory = tempfile::tempdir().unwrap();
    let first_port = free_ports(6);
    let (port, peer_port) = (first_port.to_string(), (first_port + 3).to_string());
    let ports = ["--port", &port, "--peer-port", &peer_port];
    let dev = |more: &[&str]| Process::start_in(directory.path(), &[&["dev"], more].concat(), &[]);
    let url = format!("http://127.0.0.1:{}", first_port + 1);
    let ask = |args: &[&str]| run(args, &[("PENNON_URL", &url), ("PENNON_ENV", "production")]);
    let mut cluster = dev(&ports);
    cluster.says("Ctrl-C to stop");
    let screen = cluster.out();
    for part in [
        "checkout.new-ui",
        "Targeted + 25%",
        "pennon watch --env production",
        "curl -N",
        "is_enabled",
        &port,
    ] {
        assert!(screen.contains(part), "{part:?} is not in {screen}");
    }
    assert!(
        screen.lines().all(|line| line.chars().count() <= 80),
        "{screen}"
    );
    let flags = ask(&["flag", "list", "-o", "json"]).exits(0).json()["items"]
        .as_array()
        .map(Vec::len);
    assert!(flags >= Some(8), "{flags:?}");
    ask(&["flag", "disable", "checkout.new-ui"]).exits(0);
    let eval = [
        "eval",
        "checkout.express-lane",
        "--subject",
        "alice",
        "--attr",
        "orders=5",
        "-o",
        "json",
    ];
    assert_eq!(ask(&eval).exits(0).json()["reason"], "PREREQUISITE_FAILED");
    // What the screen says to try about an experiment is about one.
    let explain = screen.lines().find(|line| line.contains("pennon explain"));
    let explain: Vec<&str> = explain.unwrap().split_whitespace().skip(1).collect();
    ask(&explain).exits(0).prints("✓ experiment similar-items");
    let id = |said: &Value| said["cluster_id"].as_str().unwrap().to_owned();
    let before = id(&ask(&["cluster", "status", "-o", "json"]).exits(0).json());
    let long = r#"{"enabled":true,
        "rules":[{"when":[{"attribute":"a","op":"exists"}],"serve":{"variant":"bm25"}}],
        "default":{"rollout":{"weights":[{"variant":"bm25","weight":1},{"variant":"hybrid","weight":1},
            {"variant":"neural","weight":1}]}}}"#;
    ask(&["policy", "put", "search.ranking-v2", "--value", long]).exits(0);
    ask(&["flag", "delete", "ops.read-only"]).exits(1);
    cluster.signal(Signal::INT);
    assert_eq!(cluster.ended(), Some(0), "{}", cluster.err());

    let refused = &mut dev(&["--nodes", "5"]);
    assert_eq!(refused.ended(), Some(1));
    assert!(refused.err().contains("--nodes 3"), "{}", refused.err());

    let mut again = dev(&[]);
    again.says("Ctrl-C to stop");
    assert!(
        !again.out().contains("Loaded sample flags"),
        "{}",
        again.out()
    );
    assert_eq!(
        id(&ask(&["cluster", "status", "-o", "json"]).exits(0).json()),
        before
    );
    let screen = again.out();
    assert!(
        screen.contains("33.3% bm25") && screen.lines().all(|line| line.chars().count() <= 80),
        "{screen}"
    );
    let policy = ask(&["policy", "get", "checkout.new-ui", "-o", "json"])
        .exits(0)
        .json();
    assert_eq!(policy["value"]["enabled"], false);
    let mut second = dev(&[]);
    assert_eq!(second.ended(), Some(1));
    assert!(second.err().contains("in use"), "{}", second.err());
    assert!(again.is_running());
}

#[test]
fn a_dev_cluster_may_be_empty_and_of_one() {
    let directory = tempfile::tempdir().unwrap();
    let first_port = free_ports(2);
    let (port, peer_port) = (first_port.to_string(), (first_port + 1).to_string());
    let args = [
        "dev",
        "--nodes",
        "1",
        "--no-sample",
        "--port",
        &port,
        "--peer-port",
        &peer_port,
    ];
    // Called by its place, as by cargo, and not where a shell looks for programs.
    let program = directory.path().join("pennon");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_pennon"), &program).unwrap();
    let mut cluster = Process::start_program(&program, directory.path(), &args, &[]);
    cluster.says("Ctrl-C to stop");
    let url = format!("http://127.0.0.1:{port}");
    assert_eq!(
        run(&["flag", "list", "-o", "json", "--url", &url], &[]).json()["items"],
        serde_json::json!([])
    );
    // What the screen says to try works as it is printed.
    let screen = cluster.out();
    let (_, to_try) = screen.split_once("in another terminal:\n").unwrap();
    let (to_try, _) = to_try.split_once("\n\n").unwrap();
    let pasted = std::process::Command::new("sh")
        .args(["-ec", &format!("cd /\n{to_try}")])
        .env_remove("PENNON_URL")
        .output()
        .unwrap();
    assert!(pasted.status.success(), "{to_try}\n{pasted:?}");
    assert!(cluster.out().contains("pennon flag enable"));
}

#[test]
fn a_node_outlives_the_reader_of_its_log() {
    let data = tempfile::tempdir().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    let mut node = std::process::Command::new(env!("CARGO_BIN_EXE_pennon"))
        .env_clear()
        .args([
            "serve",
            "--listen",
            "127.0.0.1:0",
            "--peer-listen",
            "127.0.0.1:0",
            "--data",
        ])
        .arg(data.path())
        .stderr(writer)
        .spawn()
        .unwrap();
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(reader));
    assert!(lines.any(|line| line.unwrap().contains("is ready")));
    drop(lines);
    // It logs its shutdown.
    let kill = format!("kill -TERM {}", node.id());
    let killed = std::process::Command::new("sh")
        .args(["-c", &kill])
        .status();
    assert!(killed.unwrap().success());
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

/// The list is in the event store, which opens in the background.
#[test]
fn the_first_list_after_a_restart_has_the_clients_that_are_gone() {
    let node = Single::start();
    node.run("env create a").exits(0);
    let mut stream = TcpStream::connect(node.url.trim_start_matches("http://")).unwrap();
    let request = "GET /v1/environments/a/stream?client=shop HTTP/1.1\r\nHost: localhost\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    let list = |node: &Single| node.run("clients -e a -o json").exits(0).json();
    eventually("the stream", || (list(&node)["total"] == 1).then_some(()));
    let node = node.restart();
    let list = eventually("a complete list", || {
        Some(list(&node)).filter(|list| list["others_incomplete"] != true)
    });
    assert_eq!(list["others"][0]["id"], "shop", "{list}");
}

/// The history needs a new file for each value of this size.
#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_ran_out_of_file_descriptors_goes_on_with_its_whole_history() {
    use pennon_client::{TcpConnector, admin::Admin};
    use serde_json::json;
    use std::hash::{BuildHasher as _, RandomState};

    let mut node = Single::start_with(&[("PENNON_SNAPSHOT_EVERY", "20")]);
    let admin = Admin::new([&node.url], None, std::sync::Arc::new(TcpConnector)).unwrap();
    let write = async || {
        let random = RandomState::new();
        let text =
            |at| String::from_iter((0..1_800).map(|n| format!("{:x}", random.hash_one((at, n)))));
        let variants =
            serde_json::Map::from_iter((0..12).map(|at| (format!("v{at}"), text(at).into())));
        let value = json!({"type": "string", "variants": variants, "off_variant": "v0"});
        let body = json!([{"op": "put", "kind": "flag", "key": "large", "value": value}]);
        let sent = admin.request(
            http::Method::POST,
            "/v1/changes",
            Default::default(),
            Some(&body),
        );
        sent.await.unwrap();
    };
    write().await;
    let limit = node.process.limit_files(Some(0));
    for _ in 0..4 {
        write().await;
    }
    node.process
        .says("history: waiting until files can be opened");
    node.process.limit_files(limit);
    for _ in 0..20 {
        write().await;
    }
    let history = node
        .run("flag history large --limit 100 -o json")
        .exits(0)
        .json();
    assert_eq!(history["items"].as_array().unwrap().len(), 25);
    assert!(node.process.is_running(), "{}", node.process.err());
}
