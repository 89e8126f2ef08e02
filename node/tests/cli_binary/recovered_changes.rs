//! A recovery from a backup runs no change that may have been cancelled since.

use serde_json::Value;

use crate::support::{Folder, Process, Said, eventually, free_address};

/// A node that works in a folder.
struct Node<'a> {
    folder: &'a Folder,
    url: String,
    _process: Process,
}

impl<'a> Node<'a> {
    fn start(folder: &'a Folder, data: &str) -> Self {
        let address = free_address();
        let line = format!("serve --data {data} --listen {address} --peer-listen 127.0.0.1:0");
        let mut process = folder.start(&line, &[]);
        process.says("is ready");
        Self {
            folder,
            url: format!("http://{address}"),
            _process: process,
        }
    }

    fn run(&self, line: &str) -> Said {
        self.folder.run(&format!("{line} --url {}", self.url))
    }

    fn request(&self, line: &str) -> String {
        let written = self.run(&format!("{line} --yes -o json")).exits(0).json();
        written["pending"].as_str().unwrap().to_owned()
    }

    fn change(&self, id: &str) -> Value {
        let all = self.run("pending list --all -o json").exits(0).json();
        let mut items = all["items"].as_array().unwrap().iter();
        items.find(|item| item["key"] == id).unwrap()["value"].clone()
    }
}

/// Backs up a cluster whose `prod` requires approval, with an approved launch of `a`, `b` and `c` in a week.
fn approved_launches(folder: &Folder) -> (Node<'_>, [String; 3]) {
    let old = Node::start(folder, "old");
    old.run(r#"env put prod --value {"require_approval":true}"#)
        .exits(0);
    let ids = ["a", "b", "c"].map(|flag| {
        old.run(&format!("flag create {flag}")).exits(0);
        let id = old.request(&format!(
            "flag enable {flag} -e prod --at +7d --request-approval"
        ));
        old.run(&format!(
            "pending approve {id} --override --reason alone --yes"
        ))
        .exits(0);
        id
    });
    old.run("backup b").exits(0);
    (old, ids)
}

#[test]
fn a_launch_that_was_cancelled_since_the_backup_does_not_run_but_a_disable_does() {
    let folder = Folder::new();
    let old = Node::start(&folder, "old");
    for line in [
        "env create prod",
        "flag create sale",
        "flag create pay",
        "flag enable pay -e prod",
    ] {
        old.run(line).exits(0);
    }
    let launch = old.request("flag enable sale -e prod --at +8s");
    let disable = old.request("flag disable pay -e prod --at +9s");
    old.run("backup b").exits(0);
    drop(old);

    let recovered = folder.run("recover --backup b --data new").exits(0);
    let new = Node::start(&folder, "new");
    eventually("the disable", || {
        (new.change(&disable)["state"] == "applied").then_some(())
    });
    assert_eq!(new.change(&launch)["state"], "suspended");
    recovered
        .prints(&format!("{launch} (enable sale in prod): suspended"))
        .prints("pennon pending resume --recovered");
    new.run("doctor")
        .prints("pennon pending resume --recovered");
    new.run("pending resume --recovered --yes").exits(0);
    assert_eq!(new.change(&launch)["state"], "applied");
}

#[test]
fn one_command_resumes_with_the_approvals_what_nothing_else_has_stopped() {
    let folder = Folder::new();
    let (_old, [kept, cancelled, killed]) = approved_launches(&folder);
    folder.run("recover --backup b --data new").exits(0);
    let new = Node::start(&folder, "new");
    new.run(&format!("pending cancel {cancelled}")).exits(0);
    new.run("flag disable c -e prod").exits(0);
    new.run("pending resume --recovered --dry-run").exits(0);
    assert_eq!(new.change(&kept)["state"], "suspended");

    new.run("pending resume --recovered --yes").exits(0);
    assert_eq!(new.change(&kept)["state"], "active");
    assert_eq!(new.change(&kept)["approved_by"], "tester");
    assert_eq!(new.change(&cancelled)["state"], "cancelled");
    assert_eq!(new.change(&killed)["state"], "suspended");
    assert_eq!(new.change(&killed)["approved_by"], Value::Null);
}

#[test]
fn anyone_but_an_admin_needs_a_new_approval() {
    let folder = Folder::new();
    let (_old, [id, ..]) = approved_launches(&folder);
    folder.run("recover --backup b --data new").exits(0);
    let new = Node::start(&folder, "new");
    let admin = new.run("token create --kind admin").exits(0).out;
    let editor = new.run(&format!(
        "token create --role editor -e prod --token {admin}"
    ));
    let editor = editor.exits(0).out;
    new.run(&format!(
        "pending resume --recovered --yes --token {editor}"
    ))
    .exits(6)
    .complains("admin");
    new.run(&format!("pending resume {id} --yes --token {editor}"))
        .exits(0)
        .prints("approval");
}
