//! What an operator does during a lasting fault: kill switches to all URLs, through the real admin client.

use std::sync::Arc;
use std::time::Duration;

use pennon_client::TcpConnector;
use pennon_client::admin::{Admin, Change, Resource};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::fleet::Fleet;
use crate::failure::{Failure, Result};
use crate::history::KillSwitchSent;

/// No workload uses this environment.
const ENVIRONMENT: &str = "lasting";
/// Flags are disabled in turn, so that each has time to be enabled again.
const FLAGS: usize = 8;
/// Between two kill switches, and before one that failed is sent again.
const PAUSE: Duration = Duration::from_millis(250);

/// Sends requests to all nodes, through the proxies of a client.
pub(super) struct Operator<'a> {
    fleet: &'a Fleet,
    urls: Vec<String>,
}

impl<'a> Operator<'a> {
    /// Lists the node `first` first, and creates the flags as enabled.
    pub(super) async fn new(fleet: &'a Fleet, first: usize) -> Result<Operator<'a>> {
        let mut urls = Vec::from_iter(fleet.ways(0).iter().map(|way| format!("http://{way}")));
        urls.rotate_left(first);
        let operator = Operator { fleet, urls };
        let config = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
        let mut changes = vec![Change::put(Resource::environment(ENVIRONMENT), json!({}))];
        for number in 0..FLAGS {
            changes.push(Change::put(Resource::flag(flag(number)), config.clone()));
        }
        let admin = operator.admin()?;
        admin.changes(&changes).await.map_err(Failure::new)?;
        for number in 0..FLAGS {
            let enabled = admin.enable(ENVIRONMENT, &flag(number)).await;
            enabled.map_err(Failure::new)?;
        }
        Ok(operator)
    }

    /// A client with default settings. Like a new run of the CLI, it does not know which node answered last.
    pub(super) fn admin(&self) -> Result<Admin> {
        let token = self.fleet.layout().token.as_deref();
        Admin::new(&self.urls, token, Arc::new(TcpConnector)).map_err(Failure::new)
    }

    /// Sends one kill switch after another until it is dropped, and adds each to `sent`.
    pub(super) async fn send_kill_switches(&self, sent: &mut Vec<KillSwitchSent>) -> Result<()> {
        let recorder = self.fleet.recorder();
        let mut enabling = JoinSet::new();
        loop {
            let number = sent.len();
            let flag = flag(number % FLAGS);
            sent.push(KillSwitchSent {
                sent: recorder.now(),
                acknowledged: None,
            });
            while self.admin()?.disable(ENVIRONMENT, &flag).await.is_err() {
                sleep(PAUSE).await;
            }
            sent[number].acknowledged = Some(recorder.now());
            // Waiting for this write would leave a time without a kill switch. If it fails, the flag is disabled twice.
            let admin = self.admin()?;
            enabling.spawn(async move { admin.enable(ENVIRONMENT, &flag).await });
            sleep(PAUSE).await;
        }
    }

    /// Writes until the log has grown by this many entries.
    pub(super) async fn write_entries(&self, count: u64) -> Result<()> {
        let admin = self.admin()?;
        let mut first = None;
        for number in 0_u64.. {
            let segment = Resource::segment(ENVIRONMENT, "filler");
            let change = Change::put(segment, json!({"included": [number.to_string()]}));
            let written = admin.changes(&[change]).await.map_err(Failure::new)?;
            // Each entry has one version, so the writes of other clients count too.
            let version = written.version.get();
            if version >= *first.get_or_insert(version) + count {
                break;
            }
        }
        Ok(())
    }
}

fn flag(number: usize) -> String {
    format!("kill-switch-{number}")
}
