//! The CLI against a node of a later release: a real node, behind a proxy that adds a field to its responses.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};

use serde_json::{Value, json};

use crate::support::{Folder, Said, Single, free_address};

const FIELD: &str = "added_later";

/// The objects whose keys are data, and not field names.
const MAPS: &str =
    "variants definitions denominators outcomes uses roles limited_roles closed_without_goodbye";

fn add_field(name: &str, value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| add_field("", item)),
        Value::Object(fields) => {
            fields
                .iter_mut()
                .for_each(|(name, one)| add_field(name, one));
            if !MAPS.split(' ').any(|map| map == name) {
                fields.insert(FIELD.into(), true.into());
            }
        }
        _ => {}
    }
}

fn remove_field(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_field),
        Value::Object(fields) => {
            fields.shift_remove(FIELD);
            fields.values_mut().for_each(remove_field);
        }
        _ => {}
    }
}

/// Copies one HTTP message, and edits its body if that is JSON.
fn forward(from: &TcpStream, mut to: &TcpStream, edit: impl Fn(&mut Value)) -> io::Result<()> {
    let mut from = BufReader::new(from);
    let mut head = String::new();
    let mut body = Vec::new();
    for line in from.by_ref().lines() {
        let line = line?;
        match line.to_lowercase().split_once(": ") {
            _ if line.is_empty() => break,
            Some(("content-length", length)) => body.resize(length.parse().unwrap(), 0),
            Some(("connection" | "accept-encoding", _)) => {}
            _ => head += &format!("{line}\r\n"),
        }
    }
    from.read_exact(&mut body)?;
    if let Ok(mut value) = serde_json::from_slice::<Value>(&body) {
        edit(&mut value);
        body = value.to_string().into_bytes();
    }
    head += &format!(
        "connection: close\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    to.write_all(&[head.into_bytes(), body].concat())
}

fn proxy(
    cli: &TcpStream,
    node: &str,
    sent: &Sender<Value>,
    edit: fn(&mut Value),
) -> io::Result<()> {
    let node = TcpStream::connect(node)?;
    forward(cli, &node, |request| {
        sent.send(request.clone()).unwrap();
        remove_field(request);
    })?;
    forward(&node, cli, edit)
}

struct NewerNode {
    real: Single,
    url: String,
    /// A URL that webhooks may have.
    hook: String,
    /// The request bodies, as the CLI sent them.
    sent: Receiver<Value>,
    folder: Folder,
}

impl NewerNode {
    fn start() -> Self {
        Self::with_responses(|response| add_field("", response))
    }

    fn with_responses(edit: fn(&mut Value)) -> Self {
        let hook = format!("http://{}", free_address());
        let real = Single::start_with(&[("PENNON_WEBHOOK_ALLOW", &hook)]);
        for line in [
            "env create e",
            "metric create buy --kind conversion",
            "segment add staff -e e ana",
            "flag create f",
            "flag create rolling",
            "flag create tested",
            "flag enable tested -e e",
            "rollout start rolling -e e --steps 10,50,100 --every 1d --guard buy",
            "experiment start x -e e --flag tested --control off --metric buy",
        ] {
            real.run(line).exits(0);
        }
        real.run_with(
            "rule add f -e e --serve on=10 --when",
            &["in_segment staff"],
        )
        .exits(0);
        real.run("flag enable f -e e").exits(0);

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let address = real.url.replace("http://", "");
        let (sender, sent) = channel();
        std::thread::spawn(move || {
            for cli in listener.incoming() {
                // The CLI may exit before the response to a request that it no longer needs.
                let _ = proxy(&cli.unwrap(), &address, &sender, edit);
            }
        });
        Self {
            real,
            url,
            hook,
            sent,
            folder: Folder::new(),
        }
    }

    fn run(&self, line: &str) -> Said {
        self.folder
            .run(&format!("{line} --url {} --timeout 60s", self.url))
    }

    /// Runs a command, and checks that one of its requests has the added field in the object at `pointer`.
    #[track_caller]
    fn keeps(&self, line: &str, pointer: &str) {
        self.sent.try_iter().for_each(drop);
        self.run(line).exits(0);
        let sent = Vec::from_iter(self.sent.try_iter());
        let pointer = format!("{pointer}/{FIELD}");
        assert!(
            sent.iter().any(|body| body.pointer(&pointer).is_some()),
            "{}",
            json!(sent)
        );
    }

    fn edit_file(&self, name: &str, edit: impl FnOnce(&mut Value)) {
        let path = self.folder.path(name);
        let mut value: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        edit(&mut value);
        std::fs::write(path, value.to_string()).unwrap();
    }
}

#[test]
fn reads_print_the_same_as_without_the_field() {
    let node = NewerNode::start();
    for line in [
        "env list",
        "flag list",
        "flag get f -e e",
        "rule list f -e e",
        "segment list -e e",
        "segment usage staff -e e",
        "experiment list -e e",
        "eval f -e e --subject ana",
    ] {
        assert_eq!(
            node.run(line).exits(0).out,
            node.real.run(line).exits(0).out
        );
    }
}

#[test]
fn everyday_commands_work() {
    let node = NewerNode::start();
    for (line, text) in [
        ("flag list -e e", "rolling"),
        ("pending list", "10%"),
        ("pending list -o json", FIELD),
        ("rollout get rolling -e e", "buy"),
        ("rollout pause rolling -e e", "paused"),
        ("rollout resume rolling -e e", "10%"),
        ("rollout advance rolling -e e", "50%"),
        ("rollout cancel rolling -e e", "cancelled"),
        ("rollout start rolling -e e --steps 5,100 --every 1d", "5%"),
        ("experiment results x -e e", "x"),
        ("experiment ship x on -e e", "version"),
        ("experiment list -e e", "shipped true"),
        ("explain f -e e --subject ana", "staff"),
        ("flag target f bo -e e --serve on --at +1d", "scheduled"),
        ("flag target f cy -e e --serve on --at +2d", "scheduled"),
        ("segment add staff -e e bo", "saved"),
        ("flag disable f -e e", "version"),
        ("policy history f -e e", "tester"),
        ("audit", "tester"),
        ("status -e e", "version"),
        ("cluster status", "leader"),
    ] {
        node.run(line).exits(0).prints(text);
    }
}

#[test]
fn edits_keep_the_field() {
    let node = NewerNode::start();
    node.run(&format!("webhook create hook {}", node.hook))
        .exits(0);
    node.run("metric create unused --kind conversion").exits(0);
    for (line, pointer) in [
        ("env edit e --name E", "/draft/value"),
        ("flag edit f --add-tag web", "/draft/value"),
        ("flag rollout f -e e on=5", "/0/value"),
        (
            "flag target f bo -e e --serve on",
            "/0/value/rules/0/when/0",
        ),
        (
            "rule edit f 1 -e e --serve on=20",
            "/0/value/rules/0/serve/rollout",
        ),
        ("metric edit unused --above 0", ""),
        ("webhook rotate-secret hook", ""),
    ] {
        node.keeps(line, pointer);
    }
}

#[test]
fn export_and_apply_keep_the_field() {
    let node = NewerNode::start();
    node.run("export -f files").exits(0);
    node.run("apply -f files --yes")
        .exits(0)
        .prints("no differences");
    node.edit_file("files/flags/f.json", |flag| flag["owner"] = "ana".into());
    node.keeps("apply -f files --yes", "/0/value");
    node.real.run("flag list").prints("ana");
}

#[test]
fn apply_still_warns_about_a_running_experiment() {
    let node = NewerNode::start();
    node.run("export -f files").exits(0);
    node.edit_file("files/environments/e/policies/tested.json", |policy| {
        policy["rules"] = json!([])
    });
    node.run("apply -f files --dry-run")
        .complains("experiment x");
}

#[test]
fn unknown_fields_in_files_are_rejected() {
    let node = NewerNode::start();
    for (name, put) in [
        ("flags/f", "flag put f"),
        ("metrics/buy", "metric put buy"),
        ("environments/e/policies/f", "policy put f -e e"),
        ("environments/e/segments/staff", "segment put staff -e e"),
    ] {
        let folder = name.replace('/', "-");
        node.run(&format!("export -f {folder}")).exits(0);
        let file = format!("{folder}/{name}.json");
        node.edit_file(&file, |value| value["typo"] = 1.into());
        for line in [
            format!("apply --yes -f {folder}"),
            format!("{put} -f {file}"),
        ] {
            node.run(&line)
                .exits(1)
                .complains("unknown field")
                .complains("typo");
        }
    }
}

#[test]
fn an_unreadable_value_is_an_error_and_not_a_default() {
    let node = NewerNode::with_responses(|response| {
        if let Some(value) = response.pointer_mut("/items/0/value") {
            for name in ["phases", "protected", "type", "state"] {
                value[name] = 7.into();
            }
        }
    });
    for line in [
        "experiment list -e e",
        "env list",
        "flag list",
        "pending list",
    ] {
        let said = node.run(line).exits(1).complains("unexpected response");
        assert_eq!(said.out, "");
    }
    node.run("experiment list -e e -o json").exits(0);
}
