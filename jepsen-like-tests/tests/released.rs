//! What each release stored opens whole. Each archive in `compat/` was written by the release that it names.

mod common;
mod digests;
mod mid_life;
mod mock;
mod rollouts;
mod since_0_3;
mod since_0_4;
mod since_0_5;
mod since_0_6;
mod three_nodes;
mod transcript;
mod trimmed;
mod unfinished;
mod v0_1;
mod v0_2;
mod v0_3;
mod v0_4;
mod v0_5;
mod v0_6;
mod v0_7;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, SystemTime};

use jepsen_like_tests::http1::{Answer, Call};
use jepsen_like_tests::shim::{Control, Library};
use jepsen_like_tests::{DEADLINE, binary, until};
use pennon_client::Client;
use serde_json::Value;
use tempfile::TempDir;

/// The feature level of release 0.7.0.
const LAST_LEVEL: u64 = 15;

/// An unpacked archive, and a node or relay of this tree that runs in it.
struct Released {
    commit: &'static str,
    dir: TempDir,
    node: Option<Child>,
    address: String,
    /// The node's wall clock, if the archive says when it was recorded.
    clock: Option<Control>,
}

impl Drop for Released {
    fn drop(&mut self) {
        if let Some(node) = &mut self.node {
            let _ = node.kill().and_then(|()| node.wait());
        }
    }
}

impl Released {
    fn unpack(commit: &'static str) -> Released {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("compat");
        let dir = TempDir::new().unwrap();
        let tar = Command::new("tar")
            .arg("-xzf")
            .arg(folder.join(format!("{commit}.tar.gz")))
            .current_dir(&dir)
            .status();
        assert!(tar.unwrap().success());
        Released {
            commit,
            dir,
            node: None,
            address: "127.0.0.1:1".into(),
            clock: None,
        }
    }

    /// Unpacks an archive for the cluster in this folder of it, which has its own token and time of recording.
    fn unpack_cluster(commit: &'static str, folder: &str) -> Released {
        let mut released = Released::unpack(commit);
        for name in ["token", "recorded-at"] {
            fs::copy(released.path(folder).join(name), released.path(name)).unwrap();
        }
        released.set_clock(Duration::ZERO);
        released
    }

    /// Sets the node's wall clock to this long after the recording, so that tokens, schedules and
    /// rollouts are the same on any date. The first call must come before the node starts.
    fn set_clock(&mut self, after: Duration) {
        let recorded_at: i64 = self.text("recorded-at").parse().unwrap();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64;
        // Both times are rounded down, and the clock must not be before the last recorded event.
        let offset = recorded_at + 1 + after.as_secs() as i64 - now;
        let folder = self.dir.path();
        let clock = self.clock.get_or_insert_with(|| {
            let library = Library::find(folder).unwrap();
            Control::new(&library, &folder.join("clock"), false).unwrap()
        });
        clock.move_clock(offset, 1.0).unwrap();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap().trim().into()
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary::pennon().unwrap());
        command
            .args(line.split(' '))
            .current_dir(&self.dir)
            .env("PENNON_TOKEN_FILE", "token")
            .env("PENNON_URL", self.url())
            .envs(self.clock.iter().flat_map(Control::environment));
        command
    }

    fn run(&self, line: &str) {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }

    /// `data` is the data directory, and any further options.
    async fn serve(&mut self, data: &str) {
        let line = format!("serve --data {data} --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0");
        self.start(&line, "is ready").await;
    }

    /// The same at the level of 0.7.0. The raise moves the step of each running rollout out of its policy, in a new version.
    async fn serve_as_stored(&mut self, data: &str) {
        self.serve(&format!("{data} --max-feature-level {LAST_LEVEL}"))
            .await;
    }

    /// Starts the node again without that hold.
    async fn finish_upgrade(&mut self, data: &str) {
        let mut node = self.node.take().unwrap();
        node.kill().and_then(|()| node.wait()).unwrap();
        self.serve(data).await;
        self.await_raise().await;
    }

    /// Starts a relay on the archive's directory, in place of a node.
    async fn relay(&mut self, upstream: &str) {
        let options = "--data relay --token-file tokens/relay --listen 127.0.0.1:0";
        self.start(&format!("relay --url {upstream} {options}"), "is listening")
            .await;
    }

    /// Runs a server, and takes its address from the log line that has the text `ready`.
    async fn start(&mut self, line: &str, ready: &str) {
        let log = fs::File::create(self.path("log")).unwrap();
        self.node = Some(self.command(line).stderr(log).spawn().unwrap());
        self.address = until("a ready server", DEADLINE, async || {
            let log = self.text("log");
            let port = log
                .split_once(ready)
                .and_then(|(_, rest)| rest.split_once("127.0.0.1:"))
                .and_then(|(_, rest)| rest.split_once([',', ';']));
            port.map(|(port, _)| format!("127.0.0.1:{port}"))
                .ok_or(log.clone())
        })
        .await
        .unwrap();
    }

    /// Sends a request with the token in this file. Waits for the event store, which opens after the node is ready.
    async fn send(&self, token: &str, call: Call) -> Answer {
        let call = call.header("authorization", &format!("Bearer {}", self.text(token)));
        let answer = until("an open event store", DEADLINE, async || {
            let answer = call.to(&self.address, DEADLINE).await.unwrap();
            match answer.slug().as_str() {
                "not-ready" => Err(answer.shown()),
                _ => Ok(answer),
            }
        });
        answer.await.unwrap()
    }

    /// The body of a successful GET by the admin.
    async fn get(&self, path: &str) -> Value {
        let answer = self.send("token", Call::get(path)).await;
        assert!(answer.status.is_success(), "{path}: {}", answer.shown());
        answer.json()
    }

    /// Repeats a GET until its response meets a condition.
    async fn get_when(&self, path: &str, is_met: impl Fn(&Value) -> bool) -> Value {
        let response = until(path, DEADLINE, async || match self.get(path).await {
            body if is_met(&body) => Ok(body),
            body => Err(body.to_string()),
        });
        response.await.unwrap()
    }

    /// Waits for the node's own feature level and for the overlays of its rollouts, so that the commands of a test never race with the raise.
    async fn await_raise(&self) {
        self.get_when("/v1/cluster", |cluster| {
            let members = cluster["members"].as_array().unwrap().iter();
            let highest = members.filter_map(|member| member["feature_level"].as_u64());
            cluster["feature_level"].as_u64() == highest.max()
        })
        .await;
        if self.get("/v1/cluster").await["feature_level"] == LAST_LEVEL {
            return;
        }
        self.get_when("/v1/pending-changes?limit=1000", |page| {
            let changes = page["items"].as_array().unwrap().iter();
            changes.map(|item| &item["value"]).all(|change| {
                let is_open = ["active", "paused", "suspended", "awaiting_approval"]
                    .map(Value::from)
                    .contains(&change["state"]);
                let is_running = is_open && change["rollout"].is_object() && change["step"] != 0;
                !is_running || change["overlaid_since"].is_u64()
            })
        })
        .await;
    }

    /// A node does not report that its self-check has passed. `backup verify` runs the same check on the same state.
    async fn assert_self_check_passes(&self) {
        self.await_raise().await;
        self.run("backup --force raised");
        self.run("backup verify raised");
    }

    /// A client of this tree. Without a node, it has only what is in the cache file.
    async fn client(&self, cache: &str) -> Client {
        let builder = Client::builder([self.url()])
            .environment("compat")
            .token(self.text("token"))
            .connect_deadline(DEADLINE)
            .cache_file(self.path(cache));
        builder.connect().await.unwrap()
    }
}
