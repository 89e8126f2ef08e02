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
            .run("env edit prod --require-approval true --protected true --hold-disables true")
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
        "flag disable a --hold",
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
