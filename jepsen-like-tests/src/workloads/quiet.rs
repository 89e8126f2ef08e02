//! The quiet phase after the faults: the cluster must say "to all", and only when that is true.
//!
//! It has its own environment, because a process that was killed keeps receipts from saying so for a day.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::Site;
use crate::failure::{Failure, Result};
use crate::history::{Event, ReceiptSeen};
use crate::http1::{Call, Connection};

const ENVIRONMENT: &str = "quiet";
const PATH: &str = "/v1/environments/quiet";
const CLIENT: &str = "quiet-client";
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// A node that has restarted doubts its receipts for a staleness bound.
pub const WAIT_MAX: Duration = Duration::from_secs(90);

/// How the phase ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuietEnd {
    /// A receipt said "to all".
    ToAll,
    /// Most voters have lost their list of clients, so no receipt may say that for a day.
    ClientsUnknown,
}

/// Streams from one node, and asks another for receipts. The site needs an admin's rights.
///
/// # Errors
/// A receipt says "to all" too early, or never.
pub async fn run(site: &Site, serving: &str, asked: &str) -> Result<QuietEnd> {
    let send = async |call: Call, address: &str| {
        let answer = call.over(&site.dial, address, REQUEST_MAX).await?;
        match answer.status.is_success() {
            true => Ok(answer),
            false => Err(Failure::new(answer.shown())),
        }
    };
    let write = async |call: Call| {
        let version = send(call, serving).await?.json()["version"].as_u64();
        version.ok_or_else(|| Failure::new("a write has no version"))
    };
    let receipt = async |version: u64| -> Result<Value> {
        // After a linearizable read, that node has the version.
        send(Call::get(PATH), asked).await?;
        let call = Call::get(format!("{PATH}/receipts?version={version}"));
        Ok(send(call, asked).await?.json())
    };
    let as_client = |call: Call| call.header("pennon-client-instance", "1");

    let version = write(Call::put(PATH, &json!({"staleness_bound_ms": 2_000})).if_absent()).await?;
    let mut connection = Connection::dial(&site.dial, serving).await?;
    let open = as_client(Call::get(format!("{PATH}/stream?client={CLIENT}")));
    let stream = connection
        .begin(&open)
        .await
        .map_err(|why| Failure::new(format!("{why:?}")))?;
    let acknowledge = Call::post(
        format!("{PATH}/receipts"),
        &json!({"client": CLIENT, "version": version}),
    );
    send(as_client(acknowledge), serving).await?;
    let deadline = Instant::now() + WAIT_MAX;
    let said = loop {
        match receipt(version).await? {
            said if said["to_all"] == true && said["acknowledged"] == 1 => break said,
            said if said["absent"]["recovered"] == true => return Ok(QuietEnd::ClientsUnknown),
            said if Instant::now() > deadline => {
                return Err(Failure::new(format!("no receipt says \"to all\": {said}")));
            }
            _ => sleep(Duration::from_millis(500)).await,
        }
    };
    let seen = ReceiptSeen::read(site.recorder.now(), 0, ENVIRONMENT.into(), version, &said);
    site.recorder.add_event(Event::Receipt(
        seen.ok_or_else(|| Failure::new("an unreadable receipt"))?,
    ));

    // Now only this client can be the reason: it leaves without a goodbye, and becomes too old to be a laggard.
    drop((stream, connection));
    let version =
        write(Call::put(format!("{PATH}/segments/later"), &json!({})).if_absent()).await?;
    sleep(Duration::from_secs(3)).await;
    match receipt(version).await? {
        said if said["to_all"] == false => Ok(QuietEnd::ToAll),
        said => Err(Failure::new(format!(
            "{CLIENT} lacks version {version}, but: {said}"
        ))),
    }
}
