//! Finds the commit for `pennon --version`.
//!
//! `PENNON_COMMIT` names it; an empty value leaves it out. Otherwise only optimized builds ask git: cargo compiles
//! the whole crate again whenever this script runs, and a debug build must not do that after every commit.

use std::env;
use std::path::Path;
use std::process::Command;

/// A directory in a clone, and a file in a worktree. Git must not search further up, where it could find an
/// unrelated repository around a source archive.
const GIT_DIR: &str = "../.git";

fn main() {
    println!("cargo::rerun-if-env-changed=PENNON_COMMIT");
    let is_optimized = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let commit = match env::var("PENNON_COMMIT") {
        Ok(commit) => Some(commit),
        Err(_) if is_optimized => checked_out_commit(),
        Err(_) => None,
    };
    let commit = commit.unwrap_or_default();
    println!("cargo::rustc-env=PENNON_BUILD_COMMIT={}", commit.trim());
}

fn checked_out_commit() -> Option<String> {
    // A packaged crate has another directory name, and its parent is not Pennon's repository.
    if !env::current_dir().ok()?.ends_with("node") {
        return None;
    }
    let commit = git(&["rev-parse", "--short=7", "HEAD"])?;
    watch("HEAD");
    if let Some(branch) = git(&["symbolic-ref", "HEAD"]) {
        watch(&branch);
    }
    Some(commit)
}

/// Runs this script again when a reference changes.
fn watch(reference: &str) {
    let path = |name| git(&["rev-parse", "--git-path", name]);
    let table = path("reftable").filter(|table| Path::new(table).exists());
    let Some(path) = table.or_else(|| path(reference)) else {
        return;
    };
    // A packed branch has no file until its next commit, and a missing file would always count as changed.
    if let Some(path) = Path::new(&path).ancestors().find(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.args(["--git-dir", GIT_DIR]).args(arguments).output();
    let output = output.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
