//! What an operator does during a lasting fault.

use std::sync::Arc;

use pennon_client::TcpConnector;
use pennon_client::admin::{Admin, Change, Resource};
use serde_json::json;

use super::fleet::Fleet;
use crate::failure::{Failure, Result};
use crate::history::KillSwitchSent;
use crate::workloads::kill_switches::{Applications, ENVIRONMENT, Record, Responder};

/// Sends requests to all nodes, through the proxies of a client.
pub(super) struct Operator {
    responder: Responder,
    applications: Applications,
}

impl Operator {
    /// Lists the node `first` first, creates the flags as enabled, and connects the clients.
    pub(super) async fn new(fleet: &Fleet, first: usize) -> Result<Operator> {
        let mut addresses = Vec::from_iter(fleet.ways(0).iter().map(ToString::to_string));
        addresses.rotate_left(first);
        let recorder = fleet.recorder().clone();
        let responder = Responder {
            addresses,
            connector: Arc::new(TcpConnector),
            token: fleet.layout().token.as_deref().map(str::to_owned),
            // Each operator of a run needs idempotency keys of its own.
            seed: recorder.now() << 20,
            now: Arc::new(move || recorder.now()),
            record: Record::default(),
        };
        let applications = responder.prepare(|builder| builder).await?;
        Ok(Operator {
            responder,
            applications,
        })
    }

    fn admin(&self) -> Result<Admin> {
        self.responder.admin(u64::MAX - 1)
    }

    /// Sends one kill switch after another until it is dropped.
    pub(super) async fn send_kill_switches(&self) -> Result<()> {
        self.responder.run(&self.applications).await
    }

    /// What became of them.
    pub(super) fn sent(&self) -> Vec<KillSwitchSent> {
        self.responder.record.all().clone()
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
