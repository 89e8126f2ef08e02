//! One kill switch after another, each followed until the last streaming client has it (I16).
//!
//! Every other one goes to the URLs of all nodes, and the rest to one URL of a load balancer. Clients stream in both ways.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pennon_client::admin::{Admin, Change, Resource};
use pennon_client::{Client, ClientBuilder, Connector};
use pennon_evaluator::Version;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::failure::{Failure, Result};
use crate::harness::balancer::{self, Balancer};
use crate::history::KillSwitchSent;
use crate::http1::Dial;

/// No other workload uses this environment.
pub const ENVIRONMENT: &str = "lasting";
/// So long that no client leaves a node because of it.
const STALENESS_BOUND_MS: u64 = 600_000;
/// Flags are disabled in turn, so that each has time to be enabled again.
const FLAGS: usize = 8;
/// Between two kill switches, and before one that failed is sent again.
const PAUSE: Duration = Duration::from_millis(400);

/// What became of each kill switch.
#[derive(Clone, Default)]
pub struct Record(Arc<Mutex<Vec<KillSwitchSent>>>);

impl Record {
    /// All so far, oldest first.
    pub fn all(&self) -> MutexGuard<'_, Vec<KillSwitchSent>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The person on call, and the applications that must obey.
pub struct Responder {
    /// Where the nodes are reached. Requests try the first one first.
    pub addresses: Vec<String>,
    /// How connections are opened.
    pub connector: Arc<dyn Connector>,
    /// An admin's token, if the cluster needs one.
    pub token: Option<String>,
    /// Decides idempotency keys, and where clients start.
    pub seed: u64,
    /// The time of the history, in nanoseconds.
    pub now: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Where the times go.
    pub record: Record,
}

/// The streaming clients, and their load balancer.
pub struct Applications {
    balancer: Balancer,
    versions: Vec<watch::Receiver<Version>>,
    _clients: Vec<Client>,
}

impl Responder {
    fn urls(&self) -> impl Iterator<Item = String> {
        self.addresses.iter().map(|one| format!("http://{one}"))
    }

    /// A client with default settings. Like a new run of the CLI, it does not know which node answered last.
    ///
    /// # Errors
    /// When an address or the token is invalid.
    pub fn admin(&self, seed: u64) -> Result<Admin> {
        let admin = Admin::new(self.urls(), self.token.as_deref(), self.connector.clone());
        Ok(admin.map_err(Failure::new)?.with_seed(self.seed ^ seed))
    }

    /// Creates the flags as enabled, and connects two clients for each node. `adapt` can give them a simulated clock.
    ///
    /// # Errors
    /// When the cluster does not work before the fault.
    pub async fn prepare(
        &self,
        adapt: impl Fn(ClientBuilder) -> ClientBuilder,
    ) -> Result<Applications> {
        let config = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
        let settings = json!({"staleness_bound_ms": STALENESS_BOUND_MS});
        let mut changes = vec![Change::put(Resource::environment(ENVIRONMENT), settings)];
        for number in 0..FLAGS {
            changes.push(Change::put(Resource::flag(flag(number)), config.clone()));
        }
        let admin = self.admin(u64::MAX)?;
        let created = admin.changes(&changes).await.map_err(Failure::new)?;

        let balancer = Balancer::new(&self.addresses, self.connector.clone())?;
        let mut builders = Vec::new();
        for node in 0..self.addresses.len() {
            builders.push(Client::builder(self.urls()).connector(self.connector.clone()));
            builders.push(Client::builder([balancer::URL]).connector(balancer.starting_at(node)));
        }
        let mut clients = Vec::new();
        let mut versions = Vec::new();
        for (number, mut builder) in (0..).zip(builders) {
            let (has, version) = watch::channel(Version::ZERO);
            if let Some(token) = &self.token {
                builder = builder.token(token);
            }
            let builder = adapt(builder)
                .environment(ENVIRONMENT)
                .client_id(format!("responder-{number}"))
                .seed(self.seed.wrapping_add(number))
                .on_version(move |version| _ = has.send_replace(version));
            clients.push(builder.start().map_err(Failure::new)?);
            versions.push(version);
        }
        for number in 0..FLAGS {
            let enabled = admin.enable(ENVIRONMENT, &flag(number)).await;
            enabled.map_err(Failure::new)?;
        }
        delivery(versions.clone(), created.version).await;
        Ok(Applications {
            balancer,
            versions,
            _clients: clients,
        })
    }

    /// Sends kill switches until it is dropped.
    ///
    /// # Errors
    /// When an address or the token is invalid.
    pub async fn run(&self, applications: &Applications) -> Result<()> {
        let dial = Dial::by(self.connector.clone());
        tokio::select! {
            biased;
            () = applications.balancer.check_health(&dial) => Ok(()),
            failed = self.send_kill_switches(applications) => failed,
        }
    }

    async fn send_kill_switches(&self, applications: &Applications) -> Result<()> {
        let mut background = JoinSet::new();
        let mut commands = 0;
        for number in 0.. {
            let flag = flag(number % FLAGS);
            self.record.all().push(KillSwitchSent {
                sent: (self.now)(),
                ..KillSwitchSent::default()
            });
            // With slow disks, the bound is longer than the client's timeout.
            let (admin, version) = loop {
                commands += 1;
                let admin = match number % 2 {
                    0 => self.admin(commands)?,
                    _ => self.balanced(applications, commands)?,
                };
                match admin.disable(ENVIRONMENT, &flag).await {
                    Ok(written) => break (admin, written.version),
                    Err(_) => sleep(PAUSE).await,
                }
            };
            self.record.all()[number].acknowledged = Some((self.now)());

            let delivered = delivery(applications.versions.clone(), version);
            let (record, now) = (self.record.clone(), self.now.clone());
            background.spawn(async move {
                delivered.await;
                record.all()[number].delivered = Some(now());
            });
            // Waiting for this write would leave a time without a kill switch. If it fails, the flag is disabled twice.
            background.spawn(async move { drop(admin.enable(ENVIRONMENT, &flag).await) });
            sleep(PAUSE).await;
        }
        Ok(())
    }

    fn balanced(&self, applications: &Applications, command: u64) -> Result<Admin> {
        let balancer = Arc::new(applications.balancer.starting_at(command as usize / 2));
        let admin = Admin::new([balancer::URL], self.token.as_deref(), balancer);
        Ok(admin.map_err(Failure::new)?.with_seed(self.seed ^ command))
    }
}

/// Waits until every client has a version.
async fn delivery(clients: Vec<watch::Receiver<Version>>, version: Version) {
    for mut client in clients {
        if client.wait_for(|has| *has >= version).await.is_err() {
            // A client that has ended never gets it.
            std::future::pending::<()>().await;
        }
    }
}

fn flag(number: usize) -> String {
    format!("kill-switch-{number}")
}
