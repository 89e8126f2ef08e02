//! Plays the workflow of `docs/guides/gitops.md` against a git repository and a node.
//!
//! The runner here checks out what a job's step names, fills in its variables, and runs its script.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::{POLICY, Pipeline, rule};
use crate::manual::lacks;
use crate::support::{Said, eventually};

const OTHER: &str = "main/environments/prod/policies/b.json";

fn workflow() -> Value {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/guides/gitops.md");
    let page = std::fs::read_to_string(page).unwrap();
    let (_, block) = page.split_once("```yaml\n").unwrap();
    serde_saphyr::from_str(block.split_once("```").unwrap().0).unwrap()
}

struct Repository {
    pipeline: Pipeline,
    admin: String,
    gate: String,
    editor: String,
}

impl Repository {
    /// The flag `a` of project shop is on, and `b` is at 0%. `None` without git.
    fn new() -> Option<Self> {
        if lacks("git") || lacks("bash") {
            return None;
        }
        let pipeline = Pipeline::new();
        pipeline.all(&[
            "env create staging",
            "flag rollout b on=0 -e prod",
            "export -f DIR/main",
        ]);
        let admin = pipeline.run("token create --kind admin").exits(0).out;
        let [gate, editor] = ["gate", "editor"].map(|role| {
            let line = format!("token create --role {role} --env * --token {admin}");
            pipeline.run(&line).exits(0).out.trim().to_owned()
        });
        let repository = Self {
            pipeline,
            admin,
            gate,
            editor,
        };
        repository.shell("git init -q -b main origin", &[]).exits(0);
        let first = repository.merge();
        repository.job("sync", &first, "").exits(0);
        Some(repository)
    }

    fn shell(&self, script: &str, variables: &[(&str, &str)]) -> Said {
        let binaries = Path::new(env!("CARGO_BIN_EXE_pennon")).parent().unwrap();
        let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap());
        let output = Command::new("bash")
            .args(["-eo", "pipefail", "-c", script])
            .current_dir(self.pipeline.path(""))
            .env_clear()
            .env("PATH", path)
            .envs(["AUTHOR", "COMMITTER"].map(|who| (format!("GIT_{who}_NAME"), "test")))
            .env("EMAIL", "test@example.com")
            .envs(variables.iter().copied())
            .output()
            .unwrap();
        Said {
            code: output.status.code(),
            out: String::from_utf8(output.stdout).unwrap(),
            err: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// Commits the edited files on a branch, and returns the commit.
    fn commit_on(&self, branch: &str) -> String {
        let script = format!(
            "cd origin; git checkout -q -B {branch} $(git rev-parse -q --verify main || true)
            rm -rf flags; cp -R ../main flags
            git add -A; git commit -q -m edit; git rev-parse HEAD"
        );
        self.shell(&script, &[]).exits(0).out.trim().to_owned()
    }

    fn merge(&self) -> String {
        self.commit_on("main")
    }

    fn revert(&self, commit: &str) -> String {
        let script = format!(
            "cd origin; git checkout -q main; git revert --no-edit {commit} >&2
            rm -rf ../main; cp -R flags ../main; git rev-parse HEAD"
        );
        self.shell(&script, &[]).exits(0).out.trim().to_owned()
    }

    /// Runs a job for the commit of its event. The review's summary is in `out`.
    fn job(&self, name: &str, commit: &str, labels: &str) -> Said {
        let workflow = workflow();
        let job = &workflow["jobs"][name];
        let [checkout, step] = &job["steps"].as_array().unwrap()[..] else {
            panic!("expected a checkout and a script");
        };
        let mut variables = vec![("GITHUB_STEP_SUMMARY", "../summary.md")];
        for scope in [&workflow["env"], &step["env"]] {
            for (name, expression) in scope.as_object().unwrap() {
                let value = match expression.as_str().unwrap() {
                    "${{ vars.PENNON_URL }}" => &self.pipeline.node.url,
                    "${{ secrets.PENNON_GATE_TOKEN }}" => &self.gate,
                    // Only the environment has this secret.
                    "${{ secrets.PENNON_SYNC_TOKEN }}" if job["environment"] == "flags" => {
                        &self.editor
                    }
                    "${{ join(github.event.pull_request.labels.*.name, ',') }}" => labels,
                    other => panic!("unknown expression {other}"),
                };
                variables.push((name, value));
            }
        }
        let target = checkout["with"]["ref"]
            .as_str()
            .map_or(commit.into(), |name| format!("origin/{name}"));
        let script = format!(
            "rm -rf runner; : > summary.md; git clone -q origin runner; cd runner
            git checkout -q --detach {target}; trap 'cat ../summary.md' EXIT
            {}",
            step["run"].as_str().unwrap()
        );
        self.shell(&script, &variables)
    }

    fn admin(&self, line: &str) -> Said {
        self.pipeline
            .run(&format!("{line} --token {}", self.admin))
            .exits(0)
    }

    fn policy(&self, flag: &str) -> Value {
        self.admin(&format!("policy get {flag} -e prod -o json"))
            .json()["value"]
            .take()
    }

    fn requests(&self) -> Vec<String> {
        let open = self.admin("pending list -o json").json();
        let items = open["items"].as_array().unwrap().iter();
        items
            .map(|one| one["key"].as_str().unwrap().to_owned())
            .collect()
    }

    fn launch(&self) {
        self.pipeline
            .commit(OTHER, "default", json!({"variant": "on"}));
    }

    fn is_launched(&self) -> bool {
        self.policy("b")["default"] == json!({"variant": "on"})
    }
}

#[test]
fn reruns_and_late_jobs_revert_nothing() {
    let Some(repository) = Repository::new() else {
        return;
    };
    repository
        .pipeline
        .commit(POLICY, "rules", json!([rule("staff")]));
    let older = repository.merge();
    repository.pipeline.commit(POLICY, "enabled", json!(false));
    let newer = repository.merge();
    for commit in [&newer, &older, &older] {
        repository.job("sync", commit, "").exits(0);
        let policy = repository.policy("a");
        assert_eq!(policy["enabled"], false);
        assert_eq!(policy["rules"], json!([rule("staff")]));
    }
    repository.admin("audit").prints(&newer[..12]);
}

#[test]
fn the_gate_stops_a_pull_request_without_its_label_and_no_merged_revert() {
    let Some(repository) = Repository::new() else {
        return;
    };
    repository.launch();
    let proposed = repository.commit_on("launch");
    repository
        .job("review", &proposed, "bug")
        .exits(7)
        .prints("## Pennon");
    let labels = "needs review,max-moved: 100%,rare-attribute:auditor";
    repository.job("review", &proposed, labels).exits(0);
    assert!(!repository.is_launched());
    let line = format!("sync -f DIR/main --yes --token {}", repository.gate);
    repository.pipeline.run(&line).exits(6);

    let launch = repository.merge();
    repository.job("sync", &launch, "").exits(0);
    assert!(repository.is_launched());
    let revert = repository.revert(&launch);
    repository.job("sync", &revert, "").exits(0);
    assert!(!repository.is_launched());
}

#[test]
fn a_waiting_launch_holds_up_neither_a_disable_nor_its_pull_request() {
    let Some(repository) = Repository::new() else {
        return;
    };
    repository.admin("env edit prod --require-approval true");
    repository.launch();
    let proposed = repository.commit_on("launch");
    // The gate has live counts, although nothing is requested yet.
    let review = repository
        .job("review", &proposed, "max-moved:100%")
        .exits(0);
    assert!(
        !review.out.contains("not judged") && !review.out.contains("role"),
        "{}",
        review.out
    );
    let launch = repository.merge();
    for _ in 0..2 {
        repository.job("sync", &launch, "").exits(0);
        assert_eq!(repository.requests().len(), 1);
    }

    repository.pipeline.commit(POLICY, "enabled", json!(false));
    let proposed = repository.commit_on("disable");
    repository.job("review", &proposed, "").exits(0);
    let disable = repository.merge();
    repository.job("sync", &disable, "").exits(0);
    assert_eq!(repository.policy("a")["enabled"], false);
    assert!(!repository.is_launched());

    let [request] = &repository.requests()[..] else {
        panic!("expected one request");
    };
    repository.admin(&format!("pending approve {request} --yes"));
    eventually("the launch", || repository.is_launched().then_some(()));
}

#[test]
fn only_a_guarded_project_is_requested_and_a_revert_cancels_that() {
    let Some(repository) = Repository::new() else {
        return;
    };
    repository.admin("env edit prod --require-approval-for shop");
    repository.launch();
    repository.job("sync", &repository.merge(), "").exits(0);
    assert!(repository.is_launched() && repository.requests().is_empty());

    repository
        .pipeline
        .commit(POLICY, "rules", json!([rule("staff")]));
    let edit = repository.merge();
    repository.job("sync", &edit, "").exits(0);
    assert_eq!(repository.requests().len(), 1);
    assert!(repository.policy("a")["rules"].is_null());
    repository
        .job("sync", &repository.revert(&edit), "")
        .exits(0);
    assert!(repository.requests().is_empty());
}
