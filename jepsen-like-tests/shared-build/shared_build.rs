//! `cargo run` and `cargo test --workspace` must select the same features of every library.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;
use std::process::Command;

/// Each library that `cargo tree` lists with these arguments, with its features.
fn libraries(arguments: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix=none", "--format={p} {f}"])
        .args(arguments)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter(|line| !line.is_empty())
        .map(|line| line.trim_end_matches("(*)").trim().to_owned())
        .collect()
}

#[test]
fn running_and_testing_select_the_same_features() {
    let running = libraries(&["--edges=normal,build"]);
    let testing = libraries(&["--edges=normal,build,dev", "--workspace"]);
    assert!(running.iter().any(|line| line.starts_with("tokio v")));
    let compiled_twice: Vec<_> = running.difference(&testing).collect();
    assert!(
        compiled_twice.is_empty(),
        "tests add features to {compiled_twice:#?}; name the library that adds them in this package's Cargo.toml"
    );
}
