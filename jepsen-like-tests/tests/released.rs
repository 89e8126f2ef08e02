//! What commit 51d35dc stored opens whole. `compat/record` wrote the archive with that release.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{binary, until};
use pennon_client::{Client, Subject};
use serde_json::Value;
use tempfile::TempDir;

const WITHIN: Duration = Duration::from_secs(30);

/// The unpacked archive, and a node of this tree that runs in it.
struct Released {
    dir: TempDir,
    node: Option<Child>,
    address: String,
}

impl Drop for Released {
    fn drop(&mut self) {
        if let Some(node) = &mut self.node {
            let _ = node.kill().and_then(|()| node.wait());
        }
    }
}

impl Released {
    fn unpack() -> Released {
        let frozen = concat!(env!("CARGO_MANIFEST_DIR"), "/compat/51d35dc.tar.gz");
        let archive = std::env::var("PENNON_RELEASED").unwrap_or(frozen.into());
        let dir = TempDir::new().unwrap();
        assert!(
            Command::new("tar")
                .args(["-xzf", &archive])
                .current_dir(&dir)
                .status()
                .unwrap()
                .success()
        );
        Released {
            dir,
            node: None,
            address: "127.0.0.1:1".into(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap().trim().into()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary::pennon().unwrap());
        command
            .args(line.split(' '))
            .current_dir(&self.dir)
            .env("PENNON_TOKEN_FILE", "token")
            .env("PENNON_URL", format!("http://{}", self.address));
        command
    }

    fn run(&self, line: &str) {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }

    async fn serve(&mut self, data: &str) {
        let line = format!("serve --data {data} --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0");
        self.node = Some(
            self.command(&line)
                .stderr(fs::File::create(self.path("log")).unwrap())
                .spawn()
                .unwrap(),
        );
        self.address = until("a ready node", WITHIN, async || {
            let log = self.text("log");
            let rest = log
                .split_once("http://")
                .filter(|_| log.contains("is ready"));
            rest.and_then(|(_, rest)| rest.split(',').next())
                .map(str::to_owned)
                .ok_or(log.clone())
        })
        .await
        .unwrap();
    }

    async fn assert_items(&self, path: &str, file: &str) {
        assert_eq!(
            Call::get(path)
                .to(&self.address, WITHIN)
                .await
                .unwrap()
                .status,
            401
        );
        let call =
            Call::get(path).header("authorization", &format!("Bearer {}", self.text("token")));
        let recorded: Value = serde_json::from_str(&self.text(file)).unwrap();
        assert!(recorded["items"].as_array().unwrap().len() > 10);
        let served = call.to(&self.address, WITHIN).await.unwrap().json();
        // Exposure cursors name the start of the node that issued them.
        let [served, recorded] = [served, recorded].map(|mut page| {
            for item in page["items"].as_array_mut().unwrap() {
                item["cursor"] = Value::Null;
            }
            page["items"].take()
        });
        assert_eq!(served, recorded);
    }

    async fn assert_assignments(&self, cache: &str) {
        let builder = Client::builder([format!("http://{}", self.address)])
            .environment("compat")
            .token(self.text("token"));
        let client = builder
            .cache_file(self.path(cache))
            .connect()
            .await
            .unwrap();
        let on = |n| u8::from(client.is_enabled("split", &Subject::new(format!("user-{n}"))));
        let assignments: String = (0..20).map(|n| on(n).to_string()).collect();
        assert_eq!(
            self.text("assignments").rsplit(' ').next(),
            Some(&*assignments)
        );
    }
}

#[tokio::test]
async fn its_data_directory_opens_with_tokens_history_and_exposures() {
    let mut released = Released::unpack();
    released.serve("data").await;
    released.assert_items("/v1/audit", "audit.json").await;
    released
        .assert_items("/v1/environments/compat/exposures", "exposures.json")
        .await;
    released.run("diff --prune -f export");
    released.assert_assignments("new-cache").await;
}

#[tokio::test]
async fn its_backup_recovers_a_cluster() {
    let mut released = Released::unpack();
    released.run("recover --backup backup --data recovered");
    released.serve("recovered").await;
    released.assert_items("/v1/audit", "audit.json").await;
    released.run("diff -f export");
}

#[tokio::test]
async fn its_backup_and_its_export_fill_an_empty_cluster() {
    for command in ["restore backup --yes", "apply -f export --yes"] {
        let mut released = Released::unpack();
        released.serve("empty").await;
        released.run(command);
        released.run("diff -f export");
        released.assert_assignments("new-cache").await;
    }
}

#[tokio::test]
async fn its_client_cache_serves_without_a_node() {
    Released::unpack().assert_assignments("cache").await;
}
