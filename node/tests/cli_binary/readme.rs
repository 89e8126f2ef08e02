//! What the README shows is what happens: its commands, pasted into a shell next to `pennon dev --demo`.
//!
//! Left out: versions, which depend on how far the demo has come, and what it leaves out itself with an `…`.

use std::path::Path;
use std::process::Command;

use crate::support::{Process, free_ports};

fn without_versions(text: &str) -> String {
    let lines = text
        .lines()
        .map(|line| line.split(", version ").next().unwrap());
    lines.map(|line| format!("{line}\n")).collect()
}

#[test]
fn the_readme_shows_what_happens() {
    let directory = tempfile::tempdir().unwrap();
    let first_port = free_ports(6);
    let (port, peer_port) = (first_port.to_string(), (first_port + 3).to_string());
    let args = ["dev", "--demo", "--port", &port, "--peer-port", &peer_port];
    let mut cluster = Process::start_in(directory.path(), &args, &[]);
    cluster.says("Ctrl-C to stop");
    let url = format!("http://127.0.0.1:{port}");

    let readme = Path::new(env!("CARGO_MANIFEST_DIR")).join("../README.md");
    let readme = std::fs::read_to_string(readme).unwrap();
    let (_, shown) = readme.split_once("```console\n$ alias pennon=").unwrap();
    let (shown, _) = shown.split_once("```").unwrap();
    let (mut ran, mut answer) = ("", String::new());
    let shown = without_versions(shown);
    for line in shown.lines().skip(1) {
        if let Some(command) = line.strip_prefix("$ ") {
            ran = command;
            let script = format!(
                "pennon() {{ '{}' \"$@\"; }}\n{command}",
                env!("CARGO_BIN_EXE_pennon")
            );
            let mut shell = Command::new("sh");
            let said = shell
                .args(["-ec", &script])
                .env_clear()
                .env("PENNON_URL", &url)
                .output()
                .unwrap();
            assert!(said.status.success(), "{command}: {said:?}");
            let said = String::from_utf8(said.stdout).unwrap();
            answer = format!("\n{}", without_versions(&said));
        } else if line.trim() != "…" {
            // In this order: what comes before it is not looked at again.
            let rest = answer.split_once(&format!("\n{line}\n"));
            let (_, rest) = rest.unwrap_or_else(|| {
                panic!("{ran} does not say {line:?} where it should, but:\n{answer}")
            });
            answer = format!("\n{rest}");
        }
    }
    assert!(ran.starts_with("pennon cluster status"), "{ran}");
}
