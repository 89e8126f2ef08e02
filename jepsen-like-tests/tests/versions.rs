//! Every package has the workspace's version, and the node's build script finds the right commit.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap()
}

#[test]
fn every_package_has_the_version_of_the_workspace() {
    let locked = |name: &str| format!("name = \"{name}\"\nversion = \"{VERSION}\"\n");
    for (file, expected) in [
        ("client/python/Cargo.toml", locked("pennon-python")),
        ("client/python/Cargo.lock", locked("pennon-python")),
        ("client/python/Cargo.lock", locked("pennon-client")),
        (
            "node/deploy/helm/Chart.yaml",
            format!("\nversion: {VERSION}\n"),
        ),
        (
            "node/deploy/helm/Chart.yaml",
            format!("\nappVersion: {VERSION}\n"),
        ),
        ("client/java/pom.xml", format!("<version>{VERSION}<")),
        (
            "client/go/internal/transport/usage.go",
            format!("pennon-go/{VERSION}"),
        ),
        (
            "client/java/client/src/main/java/pennon/internal/io/Requests.java",
            format!("pennon-java/{VERSION}"),
        ),
        ("docs/install.md", format!("pennon {VERSION} (")),
    ] {
        let has_it = read(file).contains(&expected);
        assert!(has_it, "{file} lacks {expected:?}; run scripts/version");
    }
    for (file, pointer) in [
        ("client/js/package.json", "/version"),
        ("client/js/package-lock.json", "/version"),
        ("client/js/package-lock.json", "/packages//version"),
    ] {
        let package: Value = serde_json::from_str(&read(file)).unwrap();
        let version = package.pointer(pointer).unwrap();
        assert_eq!(version, VERSION, "{file}; run scripts/version");
    }
    let heading = format!("\n## {VERSION}");
    assert!(read("CHANGELOG.md").contains(&heading), "no {heading:?}");
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// A command that sees neither the user's Git settings nor the variables of a Git hook.
fn isolated(program: impl AsRef<Path>, directory: &Path) -> Command {
    let mut command = Command::new(program.as_ref());
    command.current_dir(directory).env_clear();
    command.env("PATH", std::env::var_os("PATH").unwrap());
    command
}

fn git(directory: &Path, line: &str) -> String {
    let line = format!("-c user.name=test -c user.email=test@example.com {line}");
    output(isolated("git", directory).args(line.split(' ')))
}

/// Makes a commit and returns its short name.
fn commit(directory: &Path, message: &str) -> String {
    git(directory, &format!("commit --allow-empty -m {message}"));
    git(directory, "rev-parse --short=7 HEAD")
}

/// `node/build.rs`, compiled, beside a repository named `clone`.
struct BuildScript(TempDir);

/// What the script told cargo.
struct Instructions {
    commit: String,
    watched: Vec<PathBuf>,
}

impl BuildScript {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let mut rustc = Command::new("rustc");
        rustc.args(["--edition=2024", "node/build.rs", "--out-dir"]);
        output(rustc.arg(directory.path()).current_dir(root()));
        git(directory.path(), "init -b main clone");
        Self(directory)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(name)
    }

    fn run(&self, package: &str, variables: &[(&str, &str)]) -> Instructions {
        let package = self.path(package);
        fs::create_dir_all(&package).unwrap();
        let mut script = isolated(self.path("build"), &package);
        let printed = output(script.envs(variables.iter().copied()));
        let values = |prefix| printed.lines().filter_map(move |l| l.strip_prefix(prefix));
        let watched = values("cargo::rerun-if-changed=");
        let watched = watched.map(|path| package.join(path).canonicalize().unwrap());
        Instructions {
            commit: values("cargo::rustc-env=PENNON_BUILD_COMMIT=").collect(),
            watched: watched.collect(),
        }
    }
}

const OPTIMIZED: (&str, &str) = ("PROFILE", "release");

#[test]
fn an_optimized_build_follows_the_commit_of_its_own_worktree() {
    let script = BuildScript::new();
    let clone = script.path("clone");
    let first = commit(&clone, "first");
    git(&clone, "worktree add ../tree -b topic");
    let second = commit(&script.path("tree"), "second");
    assert_eq!(script.run("clone/node", &[OPTIMIZED]).commit, first);

    let tree = script.run("tree/node", &[OPTIMIZED]);
    assert_eq!(tree.commit, second);
    let files = [".git/worktrees/tree/HEAD", ".git/refs/heads/topic"];
    assert_eq!(tree.watched, files.map(|file| clone.join(file)));

    git(&clone, "pack-refs --all");
    let packed = script.run("tree/node", &[OPTIMIZED]);
    assert_eq!(packed.watched[1], clone.join(".git/refs/heads"));
}

#[test]
fn other_builds_do_not_depend_on_git() {
    let script = BuildScript::new();
    commit(&script.path("clone"), "first");
    let given = |commit| ("PENNON_COMMIT", commit);
    for (package, variables, expected) in [
        ("clone/node", vec![("PROFILE", "debug")], ""),
        ("clone/node", vec![OPTIMIZED, given("abc1234")], "abc1234"),
        ("clone/node", vec![OPTIMIZED, given("")], ""),
        // A source archive and a packaged crate, unpacked in an unrelated repository.
        ("clone/archive/node", vec![OPTIMIZED], ""),
        ("clone/pennon-node-1.0.0", vec![OPTIMIZED], ""),
    ] {
        let told = script.run(package, &variables);
        assert_eq!(told.commit, expected, "{package} {variables:?}");
        assert!(told.watched.is_empty(), "{package} {variables:?}");
    }
}
