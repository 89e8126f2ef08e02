//! Whether every client of a service runs a version of its program. Pure.
//!
//! A flag that is enabled too early meets code that cannot handle it. So whatever is not known counts against the
//! deployment, and an excuse, which is only a guess, does not end an absence here.

mod succession;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pennon_editing::present::words::{counted, cut, nearest, some_of};
use pennon_editing::shell::argument;
use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{Deployment, ProgramAge};

use super::RECENT_MS;
use super::census::{Census, Client, ClientState};
use crate::protocol::sessions::{Presence, Session};

/// How long nothing must have held a deployment. A client that changes nodes, or a process that restarts, shows up by then.
pub const STEADY_TIME: Duration = Duration::from_mins(1);
const NAMED_MAX: usize = 5;
const NAME_CHARS_MAX: usize = 60;

/// The deployments that open changes wait for, by environment.
#[derive(Default)]
pub(super) struct Awaited(pub(super) Vec<(String, Deployment)>);

impl Awaited {
    pub(super) fn of(view: &Machine) -> Self {
        let mut all = Vec::new();
        for (_, change) in view.unfinished() {
            if let Some(deployment) = change.required_deployment() {
                let environments = change.environments.iter();
                all.extend(environments.map(|name| (name.clone(), deployment.clone())));
            }
        }
        Self(all)
    }

    /// Whether a session must outlast the retention. Its expiry could complete a deployment, because it holds that, or because it
    /// has used up a replacement.
    pub(super) fn keeps(&self, environment: &EnvironmentKey, session: &Session) -> bool {
        self.of_session(environment, session).next().is_some()
    }

    /// Whether an absent client must stay in the list, so that it can be forgotten.
    pub(super) fn lists(&self, environment: &EnvironmentKey, session: &Session) -> bool {
        let version = session.profile.service_version.as_deref();
        self.of_session(environment, session)
            .any(|deployment| deployment.age_of(version) != ProgramAge::NewEnough)
    }

    fn of_session<'a>(
        &'a self,
        environment: &'a EnvironmentKey,
        session: &'a Session,
    ) -> impl Iterator<Item = &'a Deployment> {
        let own = self.0.iter().filter(|(name, deployment)| {
            name == environment.as_str()
                && session.presence != Presence::Remote
                && session.profile.service_name() == deployment.service
        });
        own.map(|(_, deployment)| deployment)
    }
}

/// How far a deployment has come in one environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// What holds it, for people.
    pub holds: Vec<String>,
    /// Whether one of those does not end when the next version is deployed.
    pub is_stuck: bool,
    /// The number of running clients by version.
    versions: BTreeMap<Option<String>, usize>,
    /// When a client that is not new enough was last heard, even if it has said goodbye since.
    old_heard_ms: Option<u64>,
}

impl Progress {
    /// `2 on 2.3.9, 1 on 2.4.0`, or nothing without a client.
    pub fn versions(&self) -> Option<String> {
        let parts = self.versions.iter().map(|(version, count)| match version {
            Some(version) => format!("{count} on {}", cut(version, NAME_CHARS_MAX)),
            None => format!("{count} without a version"),
        });
        let parts = Vec::from_iter(parts);
        (!parts.is_empty()).then(|| some_of(&parts, NAMED_MAX))
    }
}

/// Measures for how long nothing has held a deployment.
#[derive(Debug, Default)]
pub struct Steadiness {
    since: Option<Duration>,
    old_heard_ms: Option<u64>,
}

impl Steadiness {
    /// Takes a look at a monotonic time, and returns whether the deployment is complete.
    pub fn look(&mut self, progress: &Progress, now: Duration) -> bool {
        // An old process can start and end between two looks.
        let has_met_old = progress.old_heard_ms > self.old_heard_ms;
        self.old_heard_ms = progress.old_heard_ms;
        if !progress.holds.is_empty() {
            self.since = None;
            return false;
        }
        if has_met_old {
            self.since = None;
        }
        let since = *self.since.get_or_insert(now);
        now >= since + STEADY_TIME
    }
}

/// The old processes that have not said goodbye, and so may still run.
#[derive(Default)]
struct AbsentOld<'a> {
    unreplaced: Vec<&'a Client>,
    replaced_lately: Vec<&'a Client>,
}

impl Census {
    pub fn progress(&self, environment: &EnvironmentKey, deployment: &Deployment) -> Progress {
        let Deployment { service, .. } = deployment;
        let clients = self.clients_of(environment, service);
        let age = |client: &Client| deployment.age_of(version_of(client));
        let mut progress = Progress::default();
        let mut by_age = BTreeMap::<_, Vec<_>>::new();
        for client in clients.iter().copied().filter(|one| is_running(one)) {
            let version = version_of(client).map(String::from);
            *progress.versions.entry(version).or_default() += 1;
            by_age.entry(age(client)).or_default().push(client);
        }
        let old = clients
            .iter()
            .filter(|one| age(one) != ProgramAge::NewEnough);
        progress.old_heard_ms = old.map(|one| one.heard_ms()).max();

        let mut lasting = Vec::from_iter(self.without_processes(environment, service));
        if by_age.is_empty() && lasting.is_empty() {
            lasting.push(self.no_client(environment, service));
        }
        for (age, clients) in by_age {
            let names = names(&clients);
            progress.holds.push(match age {
                ProgramAge::NewEnough => continue,
                ProgramAge::Older => format!("still older: {names}"),
                ProgramAge::Unreadable => {
                    format!("cannot be compared with {}: {names}", deployment.version)
                }
                ProgramAge::Missing => format!(
                    "no version from {names}; \
                     set service_version or OpenTelemetry's service.version"
                ),
            });
        }
        let absent = self.absent_old(environment, deployment);
        if !absent.replaced_lately.is_empty() {
            progress.holds.push(format!(
                "replaced without a goodbye less than ten minutes ago: {}",
                names(&absent.replaced_lately)
            ));
        }
        if !absent.unreplaced.is_empty() {
            lasting.push(format!(
                "gone without a goodbye, and may still run: {}; \
                 if they have ended, run pennon clients forget --service {} --env {environment}",
                names(&absent.unreplaced),
                argument(service)
            ));
        }
        lasting.extend(self.blind_spots(environment));
        progress.is_stuck = !lasting.is_empty();
        progress.holds.extend(lasting);
        progress
    }

    fn no_client(&self, environment: &EnvironmentKey, service: &str) -> String {
        let running = self.clients_in(environment).filter(|one| is_running(one));
        let others = BTreeSet::from_iter(running.map(Client::service));
        let hint = nearest(service, others.iter().map(|name| &**name));
        let hint = hint.map_or(String::new(), |name| format!("; did you mean {name}?"));
        format!("no client of {service} is connected{hint}")
    }

    /// Why the versions of a service cannot be known: nodes list some of its callers only as a whole.
    pub fn without_processes(&self, environment: &EnvironmentKey, service: &str) -> Option<String> {
        let clients = self.clients_of(environment, service);
        clients.iter().find_map(|client| match client.state {
            ClientState::Remote => Some(format!(
                "{service} has remote clients, whose versions no node knows"
            )),
            ClientState::OnDemand => Some(format!(
                "{service} has on-demand clients, whose versions no node knows"
            )),
            _ => None,
        })
    }

    /// Names the running clients that are older than a deployment, or may be.
    pub fn not_deployed(
        &self,
        environment: &EnvironmentKey,
        deployment: &Deployment,
    ) -> Option<String> {
        let mut clients = self.clients_of(environment, &deployment.service);
        clients.retain(|one| {
            is_running(one) && deployment.age_of(version_of(one)) != ProgramAge::NewEnough
        });
        (!clients.is_empty()).then(|| names(&clients))
    }

    fn clients_of<'a>(&'a self, environment: &'a EnvironmentKey, service: &str) -> Vec<&'a Client> {
        let clients = self.clients_in(environment);
        Vec::from_iter(clients.filter(|one| !one.is_relay && one.service() == service))
    }

    fn absent_old<'a>(
        &'a self,
        environment: &'a EnvironmentKey,
        deployment: &Deployment,
    ) -> AbsentOld<'a> {
        let processes = self.processes_in(environment).filter(|one| {
            one.session.presence != Presence::Remote && one.service() == deployment.service
        });
        let processes = Vec::from_iter(processes);
        let holds = |client: &Client| {
            client.state.is_absent()
                && !client.is_forgotten
                && deployment.age_of(version_of(client)) != ProgramAge::NewEnough
        };
        // An old replacement holds the deployment in its turn, so a crash loop leaves only its last process.
        let mut absent = AbsentOld::default();
        for (at, replaced_ms) in succession::replacements(&processes, holds) {
            let client = processes[at];
            match replaced_ms {
                None => absent.unreplaced.push(client),
                Some(ms) if self.now_ms <= ms.max(client.heard_ms()) + RECENT_MS => {
                    absent.replaced_lately.push(client);
                }
                Some(_) => {}
            }
        }
        absent
    }

    /// Where there can be clients that this census lacks.
    fn blind_spots(&self, environment: &EnvironmentKey) -> Vec<String> {
        let mut holds = Vec::new();
        if !self.missing.is_empty() {
            let nodes = self.missing.join(", ");
            holds.push(format!("no list of clients from node {nodes}"));
        } else if self.may_omit_absent() {
            holds.push(
                "the list of clients was lost, so older ones may be unknown for up to a day".into(),
            );
        }
        let is_unreachable = |one: &&Client| {
            let is_replaced = one.is_excused && !one.is_recent;
            one.is_relay && one.state.is_absent() && !one.is_forgotten && !is_replaced
        };
        let relays = self.clients_in(environment).filter(is_unreachable);
        let relays = Vec::from_iter(relays.map(|relay| relay.id().to_owned()));
        if !relays.is_empty() {
            holds.push(format!(
                "{} out of contact: {}; if gone for good, \
                 run pennon clients forget --relay NAME --env {environment}",
                counted(relays.len(), "relay"),
                some_of(&relays, NAMED_MAX)
            ));
        }
        holds
    }
}

fn is_running(client: &Client) -> bool {
    matches!(client.state, ClientState::Streaming | ClientState::Polling)
}

fn version_of(client: &Client) -> Option<&str> {
    client.profile().service_version.as_deref()
}

/// `shop-1 (2.3.9), shop-2 (2.3.9)`.
fn names(clients: &[&Client]) -> String {
    let named = clients.iter().map(|client| {
        let id = cut(client.id(), NAME_CHARS_MAX);
        match version_of(client) {
            Some(version) => format!("{id} ({})", cut(version, NAME_CHARS_MAX)),
            None => id,
        }
    });
    let mut named = Vec::from_iter(named);
    // The processes of a crash loop often share an id.
    named.dedup();
    some_of(&named, NAMED_MAX)
}
