//! Every option of `pennon dev` takes effect, warns or is refused.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Process, Said, Signal, Single, eventually, free_address, free_ports, run};

/// Three nodes with the sample flags.
struct Dev {
    process: Process,
    first_port: u16,
    directory: TempDir,
}

impl Dev {
    fn spawn(options: &str) -> Dev {
        let directory = TempDir::new().unwrap();
        let first_port = free_ports(6);
        let line = format!(
            "dev --port {first_port} --peer-port {} {options}",
            first_port + 3
        );
        let args: Vec<_> = line.split(' ').collect();
        Dev {
            process: Process::start_in(directory.path(), &args, &[]),
            first_port,
            directory,
        }
    }

    fn start(options: &str) -> Dev {
        let mut dev = Dev::spawn(options);
        dev.process.says("Pennon is ready");
        dev
    }

    /// Runs a command against the last node.
    fn run(&self, line: &str) -> Said {
        let url = format!("http://127.0.0.1:{}", self.first_port + 2);
        let variables = [("PENNON_URL", url.as_str()), ("PENNON_ENV", "staging")];
        run(&Vec::from_iter(line.split(' ')), &variables)
    }

    /// Evaluates a flag over OFREP on the last node, and returns the response with its head.
    fn ofrep(&self, flag: &str, header: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.first_port + 2)).unwrap();
        let request = format!(
            "POST /v1/environments/staging/ofrep/v1/evaluate/flags/{flag} HTTP/1.0\r\n\
             Host: localhost\r\nContent-Length: 2\r\n{header}\r\n\r\n{{}}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }
}

#[test]
fn webhook_allow_admits_a_webhook() {
    let receiver = free_address();
    let url = format!("http://{receiver}");
    let dev = Dev::start(&format!("--webhook-allow {url}/hooks"));
    dev.run(&format!("webhook create chat {url}/hooks/chat"))
        .exits(0);
    dev.run(&format!("webhook create other {url}/other"))
        .complains("--webhook-allow");
}

#[test]
fn a_viewer_gets_no_findings_of_webhooks() {
    let url = format!("http://{}", free_address());
    let node = Single::start_with(&[("PENNON_WEBHOOK_ALLOW", &url)]);
    node.run(&format!("webhook create chat {url}")).exits(0);
    node.run("env create prod").exits(0);
    let holder = |token: &str, line: &str| {
        run(
            &Vec::from_iter(line.split(' ')),
            &[("PENNON_URL", &node.url), ("PENNON_TOKEN", token.trim())],
        )
    };
    let admin = node.run("token create --kind admin").exits(0).out;
    let viewer = holder(&admin, "token create --role viewer -e prod")
        .exits(0)
        .out;
    eventually("the failing webhook", || {
        holder(&admin, "doctor")
            .out
            .contains("webhook chat")
            .then_some(())
    });
    assert!(
        !holder(&viewer, "doctor")
            .prints("prod")
            .out
            .contains("webhook chat")
    );
}

#[test]
fn a_webhook_for_an_unknown_environment_gets_a_warning() {
    let receiver = free_address();
    let url = format!("http://{receiver}");
    let dev = Dev::start(&format!("--webhook-allow {url}"));
    dev.run(&format!("webhook create typo {url} --env prodution"))
        .exits(0)
        .complains(r#"there is no environment "prodution""#);
}

#[test]
fn prometheus_url_admits_a_guard_query() {
    let prometheus = free_address();
    let dev = Dev::start(&format!("--prometheus-url http://{}", prometheus));
    dev.run("flag create guarded").exits(0);
    dev.run("rollout start guarded --steps 10,100 --every 1d --guard-query up --guard-max 1")
        .exits(0);
}

#[test]
fn autopilot_stores_the_voter_target() {
    let dev = Dev::start("--autopilot");
    let stored = eventually("the voter target", || {
        Some(dev.run("autopilot get cluster -o json")).filter(|said| said.code == Some(0))
    });
    assert_eq!(stored.json()["value"]["voters"], 3);
}

#[test]
fn ofrep_disabled_reason_applies_to_every_caller() {
    for (setting, reason) in [("static", "STATIC"), ("disabled", "DISABLED")] {
        let dev = Dev::start(&format!("--ofrep-disabled-reason {setting}"));
        dev.run("flag disable checkout.new-ui --ack applied")
            .exits(0);
        for header in ["User-Agent: shop/1.0", "User-Agent: Go-http-client/1.1"] {
            let response = dev.ofrep("checkout.new-ui", header);
            let expected = format!(r#""reason":"{reason}""#);
            assert!(response.contains(&expected), "{header}: {response}");
        }
    }
}

#[test]
fn cors_origin_adds_to_the_vary_header() {
    let dev = Dev::start("--cors-origin https://shop.example");
    dev.run("flag disable checkout.new-ui --ack applied")
        .exits(0);
    let response = dev.ofrep("checkout.new-ui", "Origin: https://shop.example");
    for header in [
        "allow-origin: https://shop.example",
        "vary: origin",
        "vary: user-agent",
    ] {
        assert!(response.contains(header), "{header}: {response}");
    }
}

#[test]
fn log_format_applies() {
    let mut dev = Dev::start("--log info --log-format json");
    dev.process.says("INFO");
    let log = dev.process.err();
    let line = log.lines().find(|line| line.contains("INFO")).unwrap();
    let line: Value = serde_json::from_str(line).expect(line);
    assert_eq!(line["level"], "INFO");
}

#[test]
fn an_option_that_cannot_work_is_refused_before_anything_is_written() {
    let mut dev = Dev::spawn("--sinks-file missing.toml");
    dev.process.says("--sinks-file");
    assert_eq!(dev.process.ended(), Some(2));
    assert!(!dev.directory.path().join("pennon-dev").exists());
}

#[test]
fn an_option_that_does_not_apply_only_warns() {
    let options = [
        ("--oidc-file", "missing.toml"),
        ("--token", "secret"),
        ("--url", "http://127.0.0.1:1"),
    ];
    let line = options.map(|(name, value)| format!("{name} {value}"));
    let log = Dev::start(&line.join(" ")).process.err();
    for (name, _) in options {
        let warning = format!("warning: pennon dev ignores {name}");
        assert_eq!(log.matches(&warning).count(), 1, "{name}: {log}");
    }
}

#[test]
#[ignore = "slow"]
fn the_demo_advances_one_rollout_rolls_one_back_and_counts_a_kill_switch_in() {
    let dev = Dev::start("--demo");
    let sees = |line: &str, text: &str| {
        eventually(text, || dev.run(line).out.contains(text).then_some(()));
    };
    let rollout = |flag: &str| format!("rollout get {flag} -e production");
    sees(
        "pending list -e production",
        "serve 50% true / 50% false by default",
    );
    sees(&rollout("search.typo-tolerance"), "the variant is worse");
    sees(&rollout("checkout.saved-cards"), "25%\n");
    sees("kill-switch list -e production", "ops.image-resizing");
    sees(
        "status ops.image-resizing -e production",
        "delivered to all: 5 clients",
    );
    sees(
        "doctor -e production",
        "sample-storefront reads ops.read_only",
    );
}

#[test]
fn the_demo_leaves_another_cluster_alone() {
    let Dev {
        mut process,
        directory,
        ..
    } = Dev::start("--data d");
    process.signal(Signal::TERM);
    process.ended();
    let mut demo = Process::start_in(directory.path(), &["dev", "--demo", "--data", "d"], &[]);
    demo.says("is not that of a demo");
    assert_eq!(demo.ended(), Some(1));
}

#[test]
fn it_starts_again_after_authentication_was_turned_on() {
    let mut dev = Dev::start("--no-sample");
    dev.run("token create --kind admin").exits(0);
    dev.process.signal(Signal::TERM);
    dev.process.ended();
    dev.process = Process::start_in(dev.directory.path(), &["dev"], &[]);
    dev.process.says("Authentication is on");
    dev.run("flag list").exits(6);
}

#[test]
fn listening_beyond_loopback_needs_insecure() {
    let mut dev = Dev::spawn("--listen 0.0.0.0");
    dev.process.says("Add --insecure");
    assert_eq!(dev.process.ended(), Some(2));
}

#[test]
#[cfg(target_os = "linux")]
fn listen_moves_the_api_and_not_the_peers() {
    let dev = Dev::start("--listen 127.0.0.2");
    assert!(TcpStream::connect(("127.0.0.2", dev.first_port)).is_ok());
    assert!(TcpStream::connect(("127.0.0.2", dev.first_port + 3)).is_err());
}
