//! `pennon init`, and a node under a service manager.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;

use pennon_cluster::net::tls::{Files, Identity};
use pennon_raft_store::level::FLOOR;
use pennon_server::settings::Given;

use crate::support::{Folder, Signal, Single, free_address, run};

const SERVE: &str = "serve --supervised --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0";

#[test]
fn each_folder_has_settings_and_a_certificate_that_fit_and_no_ca_key() {
    let folder = Folder::new();
    folder.run("init 10.0.0.1 fd00::2 --dir c").exits(0);
    folder
        .run("init --add c.example --dir c")
        .exits(0)
        .prints("n3: c/c.example");
    for (host, listen) in [
        ("10.0.0.1", "10.0.0.1:7400"),
        ("fd00::2", "[fd00::2]:7400"),
        ("c.example", "0.0.0.0:7400"),
    ] {
        let file = |name| folder.path("c").join(host).join(name);
        let settings = Given::read(&file("node.toml")).unwrap().resolve().unwrap();
        assert_eq!(settings.listen, listen);
        assert_eq!(settings.join, ["10.0.0.1:7500", "[fd00::2]:7500"]);
        let files = Files {
            certificate: file("node.pem"),
            key: file("node.key"),
            authority: Some(folder.path("c/ca.pem")),
        };
        assert!(Identity::read(files, Some(host)).is_ok());
        assert!(!file("ca.key").exists());
        assert_eq!(
            fs::read(file("operator.token")).unwrap(),
            fs::read(folder.path("c/operator.token")).unwrap()
        );
        assert_eq!(
            file("operator.token")
                .metadata()
                .unwrap()
                .permissions()
                .mode()
                & 0o77,
            0
        );
    }
}

#[test]
fn a_refused_init_writes_nothing() {
    let folder = Folder::new();
    for hosts in ["a a", "a b:7400", "*.a", "0.0.0.0", "../a", "a --add"] {
        folder.run(&format!("init {hosts}")).exits(2);
        assert!(!folder.path("pennon-cluster").exists(), "{hosts}");
    }
    folder.run("init a").exits(0);
    folder.run("init b").exits(2).complains("is not empty");
    folder
        .run("init --add b a")
        .exits(2)
        .complains("already has a folder");
    fs::remove_dir_all(folder.path("pennon-cluster/a")).unwrap();
    folder.run("init --add a").exits(0).prints("n1: ");
    fs::remove_file(folder.path("pennon-cluster/ca.key")).unwrap();
    folder.run("init --add b").exits(2).complains("ca.key");
    assert!(!folder.path("pennon-cluster/b").exists());
}

#[test]
fn only_what_a_restart_cannot_cure_exits_with_78() {
    let folder = Folder::new();
    fs::write(folder.path("node.toml"), "min_free = 1").unwrap();
    for option in [
        "--config node.toml",
        "--admin-token-file none",
        "--expect x",
    ] {
        folder.run(&format!("{SERVE} {option}")).exits(78);
    }
    folder.start(SERVE, &[]).says("is ready");
    folder.run(&format!("{SERVE} --name other")).exits(78);
    for marker in ["pennon-data/DIVERGED", "pennon-data/REPLACED"] {
        fs::write(folder.path(marker), "why").unwrap();
        folder.run(SERVE).exits(78);
        folder.run(&SERVE.replace("--supervised", "")).exits(1);
        fs::remove_file(folder.path(marker)).unwrap();
    }
    folder.run(&format!("{SERVE} --data node.toml")).exits(1);
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    // The resolver rejects an empty label without a query.
    for address in [taken.local_addr().unwrap().to_string(), "a..b:7400".into()] {
        folder
            .run(&format!("serve --supervised --listen {address}"))
            .exits(1);
    }
}

#[test]
fn a_new_node_has_started_while_it_waits_and_ignores_sighup() {
    let folder = Folder::new();
    let socket = UnixDatagram::bind(folder.path("notify")).unwrap();
    socket
        .set_read_timeout(Some(jepsen_like_tests::DEADLINE))
        .unwrap();
    let absent = free_address().to_string();
    let line = format!(
        "{SERVE} --name n1 --autopilot --join {absent},{}",
        free_address()
    );
    let mut node = folder.start(&line, &[("NOTIFY_SOCKET", "notify")]);
    let mut heard = String::new();
    while !heard.contains("READY=1") || !heard.contains(&absent) {
        let mut message = [0; 1_000];
        let len = socket.recv(&mut message).expect(&heard);
        heard.push_str(str::from_utf8(&message[..len]).unwrap());
    }
    node.signal(Signal::HUP);
    node.signal(Signal::TERM);
    assert_eq!(node.ended(), Some(0));
}

#[test]
fn a_command_can_wait_for_a_node_that_starts_later() {
    let folder = Folder::new();
    let address = free_address();
    let line = format!("env create prod --url http://{address} --timeout 60s");
    let mut waiting = folder.start(&format!("{line} --wait-for-node"), &[]);
    folder.run(&line).exits(5);
    let _node = folder.start(
        &format!("serve --listen {address} --peer-listen 127.0.0.1:0"),
        &[],
    );
    assert_eq!(waiting.ended(), Some(0), "{}", waiting.err());
}

#[test]
fn a_recovered_directory_has_the_owner_of_the_survivor() {
    use std::os::unix::fs::{MetadataExt, chown};
    let mut node = Single::with_flag();
    node.process.signal(Signal::TERM);
    node.process.ended();
    let survivor = node.data.path().join("n1");
    if rustix::process::geteuid().is_root() {
        chown(&survivor, Some(10_001), None).unwrap();
    }
    let folder = Folder::new();
    folder
        .run(&format!(
            "recover --url {} --survivor {} --data new",
            node.url,
            survivor.display()
        ))
        .exits(0);
    for path in ["new", "new/identity"] {
        assert_eq!(
            folder.path(path).metadata().unwrap().uid(),
            survivor.metadata().unwrap().uid()
        );
    }
}

#[test]
fn a_renewal_keeps_the_ca_the_names_and_the_settings() {
    let folder = Folder::new();
    folder.run("init --renew --dir c").exits(2);
    folder.run("init 10.0.0.1 --dir c").exits(0);
    let file = |name| folder.path("c/10.0.0.1").join(name);
    fs::write(file("node.toml"), "edited").unwrap();
    let texts = || ["node.pem", "ca.pem", "node.toml"].map(|name| fs::read(file(name)).unwrap());
    let before = texts();
    folder
        .run("init --renew --dir c")
        .exits(0)
        .prints("install --renew");
    assert!(texts()[0] != before[0] && texts()[1..] == before[1..]);
    for host in ["10.0.0.1", "localhost"] {
        let files = Files {
            certificate: file("node.pem"),
            key: file("node.key"),
            authority: Some(file("ca.pem")),
        };
        assert!(Identity::read(files, Some(host)).is_ok());
    }
}

#[test]
#[cfg(target_os = "linux")]
fn systemd_is_notified_over_an_abstract_socket() {
    use std::os::linux::net::SocketAddrExt;
    let name = format!("pennon-test-{}", std::process::id());
    let socket = UnixDatagram::bind_addr(
        &std::os::unix::net::SocketAddr::from_abstract_name(&name).unwrap(),
    )
    .unwrap();
    socket
        .set_read_timeout(Some(jepsen_like_tests::DEADLINE))
        .unwrap();
    let folder = Folder::new();
    let _node = folder.start(SERVE, &[("NOTIFY_SOCKET", &format!("@{name}"))]);
    let mut message = [0; 1_000];
    socket.recv(&mut message).unwrap();
    assert!(message.starts_with(b"STATUS="));
}

#[test]
fn the_floor_can_be_held_and_no_lower_level() {
    let folder = Folder::new();
    let data = folder.path("data");
    let line = format!(
        "serve --data {} --max-feature-level {}",
        data.display(),
        FLOOR - 1
    );
    run(&Vec::from_iter(line.split_whitespace()), &[])
        .exits(2)
        .complains(&format!("must be at least {FLOOR}"));
    assert!(!data.exists());

    let node = Single::start_with(&[("PENNON_MAX_FEATURE_LEVEL", &FLOOR.to_string())]);
    node.run("env create prod").exits(0);
    assert_eq!(
        node.run("cluster status -o json").json()["feature_level"],
        FLOOR
    );
}
