//! Nodes that encrypt: certificates from one command, whom they serve and whom they do not.

use std::fs::Permissions;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use pennon_client::TcpConnector;
use pennon_client::admin::Admin;
use pennon_client::api::ops;
use tempfile::TempDir;

use crate::support::{Process, Said, Single, eventually, free_ports, run};

/// Certificates for loopback by one authority.
fn certificates() -> TempDir {
    let dir = TempDir::new().unwrap();
    create(dir.path(), "127.0.0.1 localhost").exits(0);
    dir
}

fn create(dir: &Path, hosts: &str) -> Said {
    let mut args = vec!["tls", "create", "--dir", dir.to_str().unwrap()];
    args.extend(hosts.split_whitespace());
    run(&args, &[])
}

fn file(dir: &TempDir, name: &str) -> String {
    dir.path().join(name).to_str().unwrap().to_owned()
}

/// The options of a node that encrypts everything.
fn options(dir: &TempDir) -> Vec<String> {
    let pairs = [
        ("--tls-cert", "node.pem"),
        ("--tls-key", "node.key"),
        ("--peer-ca", "ca.pem"),
    ];
    let pairs = pairs
        .iter()
        .map(|(option, name)| [(*option).to_owned(), file(dir, name)]);
    pairs.flatten().collect()
}

/// Three nodes of a cluster, the last ones of which may be others.
struct Cluster {
    nodes: Vec<Process>,
    urls: String,
    first_port: u16,
    data: TempDir,
}

impl Cluster {
    fn start(certificates: [&TempDir; 3]) -> Cluster {
        let (data, first_port) = (TempDir::new().unwrap(), free_ports(7));
        let address = |n: u16| format!("127.0.0.1:{}", first_port + n);
        let join = (3..6).map(address).collect::<Vec<_>>().join(",");
        let nodes = (0..3).zip(certificates).map(|(n, dir)| {
            let name = format!("n{n}");
            let path = data.path().join(&name);
            let mut args = vec!["serve".to_owned(), "--name".to_owned(), name];
            for (option, value) in [
                ("--data", path.to_str().unwrap()),
                ("--listen", &address(n)),
                ("--peer-listen", &address(n + 3)),
                ("--join", &join),
            ] {
                args.extend([option.to_owned(), value.to_owned()]);
            }
            args.extend(options(dir));
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            Process::start(&args, &[])
        });
        let nodes = nodes.collect();
        let urls = (0..3).map(|n| format!("https://{}", address(n)));
        let urls = urls.collect::<Vec<_>>().join(",");
        Cluster {
            nodes,
            urls,
            first_port,
            data,
        }
    }
}

#[test]
fn a_node_without_peer_connections_finds_a_fresh_member_over_tls() {
    let dir = certificates();
    let mut cluster = Cluster::start([&dir, &dir, &dir]);
    for node in &mut cluster.nodes {
        node.says("is ready");
    }
    let address = |n: u16| format!("127.0.0.1:{}", cluster.first_port + n);
    let (url, ca) = (format!("https://{}", address(2)), file(&dir, "ca.pem"));
    let variables = [("PENNON_URL", url.as_str()), ("PENNON_CA_FILE", &ca)];
    run(&["env", "create", "prod", "--ack", "applied"], &variables).exits(0);
    cluster.nodes[2].signal(rustix::process::Signal::TERM);
    cluster.nodes[2].ended();

    // Nothing listens at its former peer port. Its peers call it there, and its own calls go there too.
    let (api, closed, unknown) = (address(2), address(5), address(6));
    let via = format!("{}={closed},{}={closed}", address(3), address(4));
    let data = file(&cluster.data, "n2");
    let tls = options(&dir);
    let mut args = vec!["serve", "--name", "n2", "--data", &data, "--listen", &api];
    args.extend(["--peer-listen", &unknown, "--peer-advertise", &closed]);
    args.extend(["--peer-via", &via]);
    args.extend(tls.iter().map(String::as_str));
    let _cut_off = Process::start(&args, &[]);

    let admin = Admin::new([&url], None, Arc::new(TcpConnector)).unwrap();
    let admin = admin.with_root_certificate(std::fs::read(&ca).unwrap().as_slice());
    let admin = admin.unwrap().with_attempts_max(1);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.unwrap();
    eventually("the probe to name a fresh member", || {
        let probe = runtime.block_on(admin.call(ops::CheckReady::new().r#for("ofrep")));
        let reasons = probe.err()?.problem()?.detail().to_owned();
        reasons.contains(" is fresh").then_some(())
    });
}

#[test]
fn a_cluster_that_encrypts_everything_serves_whoever_trusts_it() {
    let dir = certificates();
    let mut cluster = Cluster::start([&dir, &dir, &dir]);
    for node in &mut cluster.nodes {
        node.says("is ready");
    }
    let ca = file(&dir, "ca.pem");
    let (urls, ca) = (cluster.urls.clone(), ca.as_str());
    let variables = [("PENNON_URL", urls.as_str()), ("PENNON_CA_FILE", ca)];
    let by = |line: &str| run(&line.split_whitespace().collect::<Vec<_>>(), &variables);
    by("env put prod --value {}").exits(0);
    by("flag create new").exits(0);
    let policy = r#"{"enabled":true,"default":{"variant":"on"}}"#;
    let policy = ["policy", "put", "new", "--env", "prod", "--value", policy];
    run(&policy, &variables).exits(0);
    let mut watching = Process::start(&["watch", "--env", "prod"], &variables);
    watching.says("connected: prod");
    by("flag disable new --env prod --ack delivered").exits(0);
    watching.says("new disabled");
    by("flag disable new --env prod --ack settled --timeout 60s")
        .exits(0)
        .prints("settled: every streaming client");

    // Whichever it is: also the leader.
    cluster.nodes.remove(0);
    eventually("a write without that node", || {
        (by("flag enable new --env prod").code == Some(0)).then_some(())
    });
    watching.says("new enabled");
    by("flag list").exits(0).prints("new");

    // Without the authority nobody can tell whether it is the cluster.
    let nobody = [("PENNON_URL", urls.as_str()), ("PENNON_CA_FILE", "")];
    run(&["flag", "list"], &nobody)
        .exits(5)
        .complains("ertificate")
        .complains("--ca-file FILE names the server's CA");
    let missing = [("PENNON_URL", urls.as_str()), ("PENNON_CA_FILE", "nowhere")];
    run(&["flag", "list"], &missing)
        .exits(2)
        .complains("nowhere");
    // Who says whom to trust means https.
    let bare = urls.replace("https://", "");
    run(
        &["flag", "list"],
        &[("PENNON_URL", &bare), ("PENNON_CA_FILE", ca)],
    )
    .exits(0);
    let plain = urls.replace("https:", "http:");
    // The `doctor` of releases up to 0.3.0 matches these words.
    run(&["flag", "list"], &[("PENNON_URL", &plain)])
        .exits(1)
        .complains("write https://");
    run(&["doctor"], &[("PENNON_URL", &plain)]).prints("the server requires TLS");
}

#[test]
fn https_to_a_plain_port_is_explained() {
    let node = crate::support::Single::start();
    let url = node.url.replace("http:", "https:");
    let dir = certificates();
    let ca = file(&dir, "ca.pem");
    let variables = [("PENNON_URL", url.as_str()), ("PENNON_CA_FILE", &ca)];
    run(&["flag", "list"], &variables)
        .exits(5)
        .complains("Check that the URL's scheme");
    run(&["doctor"], &variables).prints("Use http:// in the URL");
}

#[test]
fn a_node_with_a_certificate_of_another_authority_is_no_member() {
    let (dir, other) = (certificates(), certificates());
    let mut cluster = Cluster::start([&dir, &dir, &other]);
    let [first, _, stranger] = &mut cluster.nodes[..] else {
        unreachable!()
    };
    for node in [first, stranger] {
        node.says("failed: its certificate was not signed by");
        node.says("rejected a peer connection from");
        node.says("still waiting");
        assert!(!node.err().contains("is ready"));
    }
}

#[test]
fn who_expects_encryption_of_a_node_without_is_told() {
    let node = Single::start();
    let url = node.url.replace("http:", "https:");
    run(&["flag", "list"], &[("PENNON_URL", &url)])
        .exits(5)
        .complains("http://")
        .complains("URL's scheme");
}

#[test]
fn prometheus_hears_when_certificates_end() {
    let (dir, data, first_port) = (certificates(), TempDir::new().unwrap(), free_ports(2));
    let [listen, peer_listen] = [0, 1].map(|n| format!("127.0.0.1:{}", first_port + n));
    let files = ["node.pem", "node.key", "ca.pem"].map(|name| file(&dir, name));
    let [certificate, key, authority] = &files;
    let mut node = Process::start(
        &[
            "serve",
            "--data",
            data.path().to_str().unwrap(),
            "--listen",
            &listen,
            "--peer-listen",
            &peer_listen,
            "--peer-cert",
            certificate,
            "--peer-key",
            key,
            "--peer-ca",
            authority,
        ],
        &[],
    );
    node.says("is ready");
    let end = eventually("the end of the certificate", || {
        let mut stream = TcpStream::connect(&listen).unwrap();
        let request = "GET /metrics HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let name = "pennon_certificate_expiry_timestamp_seconds{for=\"peers\"} ";
        let mut lines = answer.lines().filter_map(|line| line.strip_prefix(name));
        lines.next().map(|end| end.parse::<f64>().unwrap())
    });
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let days = (end - now.as_secs_f64()) / 86_400.0;
    assert!((728.0..=730.0).contains(&days), "{days}");
}

#[test]
fn certificates_are_renewed_by_the_same_authority() {
    let dir = certificates();
    let read = |name: &str| std::fs::read_to_string(file(&dir, name)).unwrap();
    let (ca, node) = (read("ca.pem"), read("node.pem"));
    // It may belong to somebody else than who renews it, if that is root; and his group may read it.
    let key = file(&dir, "node.key");
    let _ = chown(&key, Some(4711), Some(4712));
    std::fs::set_permissions(&key, Permissions::from_mode(0o640)).unwrap();
    let whose = || {
        let key = std::fs::metadata(&key).unwrap();
        (key.uid(), key.gid(), key.mode() & 0o777)
    };
    let before = whose();
    let again = create(dir.path(), "n1.internal 10.0.0.1 ::1").exits(0);
    again.prints("n1.internal, 10.0.0.1, ::1, until 2");
    assert_eq!(read("ca.pem"), ca);
    assert_ne!(read("node.pem"), node);
    assert_eq!((whose(), before.2), (before, 0o640));

    let (before, path) = (read("node.pem"), dir.path());
    for (hosts, said) in [
        ("https://n1", "without a port"),
        ("n1:7400", "without a port"),
        ("", "HOST"),
    ] {
        create(path, hosts).exits(2).complains(said);
    }
    // An authority of somebody else's beside the key.
    let other = certificates();
    std::fs::copy(other.path().join("ca.pem"), path.join("ca.pem")).unwrap();
    create(path, "n1").exits(1).complains("move them away");
    std::fs::remove_file(path.join("ca.key")).unwrap();
    create(path, "n1").exits(1).complains("ca.key");
    assert_eq!(read("node.pem"), before, "nothing was changed");
    let left = std::fs::read_dir(path).unwrap().count();
    assert_eq!(left, 3, "ca.pem, node.pem, node.key");
}

#[test]
fn a_node_does_not_start_with_certificates_that_cannot_work() {
    let dir = certificates();
    let data = TempDir::new().unwrap();
    let serve = |more: &[&str]| {
        let data = data.path().join("n1");
        let mut args = vec!["serve", "--data", data.to_str().unwrap()];
        args.extend(["--listen", "127.0.0.1:0"]);
        if !more.contains(&"--peer-listen") {
            args.extend(["--peer-listen", "127.0.0.1:0"]);
        }
        args.extend(more);
        run(&args, &[])
    };
    let [certificate, key, ca] = ["node.pem", "node.key", "ca.pem"].map(|name| file(&dir, name));
    serve(&["--tls-cert", &certificate])
        .exits(2)
        .complains("--tls-key");
    serve(&["--tls-cert", &key, "--tls-key", &key])
        .exits(2)
        .complains("no certificate")
        .complains("pennon tls create");
    serve(&["--tls-cert", "nowhere.pem", "--tls-key", &key])
        .exits(2)
        .complains("nowhere.pem");
    let elsewhere = ["--peer-advertise", "10.0.0.9:7500"];
    let args = [
        "--tls-cert",
        &certificate,
        "--tls-key",
        &key,
        "--peer-ca",
        &ca,
    ];
    serve(&[&args[..], &elsewhere].concat())
        .exits(2)
        .complains("reject this certificate for 10.0.0.9")
        .complains("--peer-advertise");
    // Others are told an address, and the certificate is for a name.
    let named = TempDir::new().unwrap();
    create(named.path(), "localhost").exits(0);
    let mut args = options(&named);
    args.extend(["--peer-listen".to_owned(), "localhost:0".to_owned()]);
    serve(&args.iter().map(String::as_str).collect::<Vec<_>>())
        .exits(2)
        .complains("reject this certificate for")
        .complains("--peer-advertise");
    assert!(!data.path().join("n1").exists());
}

/// An authority that ends in so many days, and a certificate for loopback from it that lasts much longer.
fn authority(days: i64) -> [String; 3] {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let end = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(24 * days);
    let end = end.to_zoned(jiff::tz::TimeZone::UTC);
    params.not_after = rcgen::date_time_ymd(end.year().into(), end.month() as u8, end.day() as u8);
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let node = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let node = node.signed_by(&key, &issuer).unwrap();
    [issuer.pem(), node.pem(), key.serialize_pem()]
}

#[test]
fn the_end_of_the_issuing_authority_is_watched_and_that_of_another_is_not() {
    for (issuing, other, is_warned) in [(10, 900, true), (900, 10, false)] {
        let dir = TempDir::new().unwrap();
        let [authority_pem, certificate, key] = authority(issuing);
        let authorities = authority(other)[0].clone() + &authority_pem;
        for (name, text) in [
            ("ca.pem", authorities),
            ("node.pem", certificate),
            ("node.key", key),
        ] {
            std::fs::write(file(&dir, name), text).unwrap();
        }
        let node = Single::start_with(&[
            ("PENNON_PEER_CERT", &file(&dir, "node.pem")),
            ("PENNON_PEER_KEY", &file(&dir, "node.key")),
            ("PENNON_PEER_CA", &file(&dir, "ca.pem")),
        ]);
        let metrics = eventually("the end of the certificate", || {
            let mut stream = TcpStream::connect(node.url.trim_start_matches("http://")).unwrap();
            let request = "GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
            stream.write_all(request.as_bytes()).unwrap();
            let page = std::io::read_to_string(stream).unwrap();
            page.contains("pennon_certificate_reload_failed{")
                .then_some(page)
        });
        assert!(metrics.contains("pennon_certificate_expiry_timestamp_seconds{for=\"ca\"}"));
        let report = node.run("doctor").exits(0).out;
        assert_eq!(
            report.contains("the CA of its certificate expires in 9 days"),
            is_warned,
            "{report}"
        );
    }
}
