//! `pennon dev -f` follows a directory.

use std::fs;

use pennon_client::{BlockingClient, Client, Subject};
use serde_json::json;

use crate::support::{Folder, Process, Said, Signal, Single, eventually, free_ports};

const POLICY: &str = "flags/environments/prod/policies/a.json";

/// An export of the enabled flags `a` and `b`, from an environment with every safeguard.
struct Laptop {
    folder: Folder,
    port: u16,
}

impl Laptop {
    fn new() -> Self {
        let cluster = Single::start();
        cluster.run("env create prod").exits(0);
        for flag in ["a", "b"] {
            cluster.run(&format!("flag create {flag}")).exits(0);
            cluster.run(&format!("flag enable {flag} -e prod")).exits(0);
        }
        cluster
            .run("env edit prod --require-approval true --protected true")
            .exits(0);
        let folder = Folder::new();
        folder
            .run(&format!("export -f flags --url {}", cluster.url))
            .exits(0);
        Self {
            folder,
            port: free_ports(2),
        }
    }

    fn command(&self) -> String {
        format!(
            "dev -f flags --port {} --peer-port {}",
            self.port,
            self.port + 1
        )
    }

    fn start(&self) -> Process {
        let mut dev = self.folder.start(&self.command(), &[]);
        dev.says("serving flags");
        dev
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn run(&self, line: &str) -> Said {
        self.folder
            .run(&format!("{line} -e prod --url {}", self.url()))
            .exits(0)
    }

    fn connect(&self) -> BlockingClient {
        Client::builder([self.url()])
            .environment("prod")
            .connect_blocking()
            .unwrap()
    }

    fn save(&self, variant: &str) {
        let policy = json!({"enabled": true, "default": {"variant": variant}});
        fs::write(self.folder.path(POLICY), policy.to_string()).unwrap();
    }
}

fn sees(client: &Client, expected: [bool; 2]) {
    eventually("the flags", || {
        (["a", "b"].map(|flag| client.is_enabled(flag, &Subject::new("ada"))) == expected)
            .then_some(())
    });
}

#[test]
fn an_override_lasts_until_its_file_is_saved_and_clients_follow_a_restart() {
    let laptop = Laptop::new();
    let exported = fs::read(laptop.folder.path(POLICY)).unwrap();
    for stray in ["#a.json#", "a.json.orig", "a.json.bak"] {
        fs::write(laptop.folder.path(POLICY).with_file_name(stray), "{").unwrap();
    }
    let mut dev = laptop.start();
    let client = laptop.connect();
    sees(&client, [true, true]);
    for line in [
        "flag disable b",
        "flag enable b",
        "flag disable b",
        "flag disable a",
    ] {
        laptop.run(line);
    }
    sees(&client, [false, false]);
    assert_eq!(fs::read(laptop.folder.path(POLICY)).unwrap(), exported);
    fs::write(laptop.folder.path(POLICY), exported).unwrap();
    sees(&client, [true, false]);

    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(), Some(0));
    laptop.save("off");
    let _dev = laptop.start();
    sees(&client, [false, false]);
    laptop.save("on");
    sees(&client, [true, false]);
    fs::remove_file(laptop.folder.path(POLICY)).unwrap();
    sees(&client, [false, false]);
}

#[test]
fn a_broken_file_fails_the_start_and_later_leaves_the_last_good_state() {
    let laptop = Laptop::new();
    fs::write(laptop.folder.path(POLICY), "{").unwrap();
    assert_ne!(
        laptop
            .folder
            .run(&laptop.command())
            .complains("a.json")
            .code,
        Some(0)
    );
    laptop.save("on");
    let dev = laptop.start();
    laptop.save("typo");
    eventually("the error", || {
        dev.err().contains("last good state").then_some(())
    });
    assert!(dev.err().contains("a.json"), "{}", dev.err());
    let client = laptop.connect();
    sees(&client, [true, true]);
    laptop.save("off");
    sees(&client, [false, true]);
}

#[test]
fn a_client_that_refuses_the_node_is_named() {
    let laptop = Laptop::new();
    let dev = laptop.start();
    for verb in ["disable", "enable", "disable"] {
        laptop.run(&format!("flag {verb} a"));
    }
    let _client = laptop.connect();
    drop(dev);
    fs::remove_dir_all(laptop.folder.path("pennon-dev-files")).unwrap();
    let dev = laptop.start();
    eventually("the warning", || {
        dev.err().contains("refuses this node").then_some(())
    });
}

#[test]
fn valid_files_are_served_whatever_the_last_run_left() {
    let laptop = Laptop::new();
    let segment = laptop
        .folder
        .path("flags/environments/prod/segments/beta.json");
    fs::create_dir_all(segment.parent().unwrap()).unwrap();
    fs::write(&segment, r#"{"included": ["ada"]}"#).unwrap();
    let stop = |mut dev: Process| {
        dev.signal(Signal::TERM);
        assert_eq!(dev.ended(), Some(0));
    };
    let dev = laptop.start();
    let add = format!(
        "rule add b -e prod --serve off --yes --url {} --when",
        laptop.url()
    );
    let args = Vec::from_iter(add.split(' ').chain(["in_segment beta"]));
    crate::support::run(&args, &[]).exits(0);
    laptop
        .folder
        .run(&format!("token create --kind admin --url {}", laptop.url()))
        .exits(0);
    stop(dev);

    let mut dev = laptop.start();
    dev.says("overridden, until you save or create the file: policy b in prod");
    sees(&laptop.connect(), [true, false]);
    stop(dev);

    fs::remove_file(segment).unwrap();
    let mut dev = laptop.start();
    dev.says("so those were dropped");
    sees(&laptop.connect(), [true, true]);
}

#[test]
fn linked_files_without_an_environment_are_served_with_their_warnings() {
    let laptop = Laptop::new();
    fs::remove_file(
        laptop
            .folder
            .path("flags/environments/prod/environment.json"),
    )
    .unwrap();
    fs::rename(
        laptop.folder.path(POLICY),
        laptop.folder.path("linked.json"),
    )
    .unwrap();
    std::os::unix::fs::symlink(
        laptop.folder.path("linked.json"),
        laptop.folder.path(POLICY),
    )
    .unwrap();
    let mut dev = laptop.start();
    let client = laptop.connect();
    sees(&client, [true, true]);
    let rule = json!({"when": [{"attribute": "host", "op": "in", "values": ["shop-*"]}], "serve": {"variant": "on"}});
    let policy = json!({"enabled": true, "rules": [rule], "default": {"variant": "off"}});
    fs::write(laptop.folder.path("linked.json"), policy.to_string()).unwrap();
    sees(&client, [false, true]);
    dev.says("policies/a.json /rules/0");
}

#[test]
fn an_export_writes_only_the_overrides() {
    let laptop = Laptop::new();
    let read = |name: &str| fs::read_to_string(laptop.folder.path(name)).unwrap();
    let marker = read("flags/pennon.json");
    let _dev = laptop.start();
    laptop.run("flag disable a");
    let url = laptop.url();
    laptop
        .folder
        .run(&format!("env edit prod --description live --url {url}"))
        .exits(0);
    let export = format!("export -f flags --url {url}");
    laptop
        .folder
        .run(&export)
        .exits(4)
        .complains("policy a in prod");
    laptop
        .folder
        .run(&format!("{export} --force"))
        .exits(0)
        .prints("2 files written");
    assert!(read(POLICY).contains(r#""enabled": false"#));
    let environment = read("flags/environments/prod/environment.json");
    for field in ["live", "require_approval", "protected"] {
        assert!(environment.contains(field), "{environment}");
    }
    assert_eq!(read("flags/pennon.json"), marker);
}
