//! Clients: what their requests say about them, and the lists of those that are connected or gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::header::USER_AGENT;
use pennon_client::api;
use pennon_cluster::auth::Caller;
use pennon_editing::stored;
use pennon_evaluator::wire::HEADER_USAGE;
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_fleet::protocol::compat::ClientKey;
use pennon_fleet::roster::{ClientState, Credential, Listed, Profile};
use pennon_fleet::streams::delivery::{Delivery, Findings, Lag};
use pennon_fleet::usage::shortened;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use percent_encoding::percent_decode;

use super::objects::time;
use super::receipts::{LOOK_TIME, NAMED_MAX};
use crate::core::Core;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::{Call, LIMIT_MAX};
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency};

pub(crate) const SERVICE: &str = "Pennon-Service";
pub(crate) const HOST: &str = "Pennon-Host";

/// What a client reports about its evaluations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reports {
    Nothing,
    /// It is a tool that evaluates no flag, and no application.
    NoEvaluations,
    Keys,
    Counts,
}

impl Reports {
    /// The most that both the client and the cluster can do.
    pub(super) fn agreed(call: &Call) -> Result<Self, Problem> {
        Ok(match call.header(HEADER_USAGE)?.map(str::parse::<u8>) {
            None => Self::Nothing,
            Some(Ok(0)) => Self::NoEvaluations,
            Some(Ok(2..)) if call.plane()?.usage.keeps_counts() => Self::Counts,
            Some(_) => Self::Keys,
        })
    }

    /// The value of the response header.
    pub(super) fn number(self) -> u8 {
        if self == Self::Counts { 2 } else { 1 }
    }

    /// A client that reports keys leaves out its bulk reads.
    pub(super) fn may_hide_reads(self) -> bool {
        matches!(self, Self::Nothing | Self::Keys)
    }
}

/// Headers that only describe a client never fail its request.
fn text(call: &Call, header: &str) -> Option<String> {
    let value = call
        .headers()
        .get(header)
        .filter(|value| !value.is_empty())?;
    Some(shortened(
        percent_decode(value.as_bytes())
            .decode_utf8_lossy()
            .into_owned(),
    ))
}

pub(super) fn profile(call: &Call, reports: Reports) -> Profile {
    // A browser's text is anybody's.
    let told = |header| text(call, header).filter(|_| call.caller.may_see_rules());
    let credential = match &call.caller {
        Caller::Anybody => Credential::None,
        Caller::Operator => Credential::Operator,
        Caller::Holder(token) => Credential::Token {
            id: token.id.to_string(),
            name: token.name().map(Into::into),
        },
    };
    Profile {
        credential,
        agent: told(USER_AGENT.as_str()),
        service: told(SERVICE),
        host: told(HOST),
        reports_counts: reports == Reports::Counts,
    }
}

/// The name that a caller's reads are counted under.
pub(super) fn service(profile: &Profile) -> String {
    match (&profile.service, &profile.credential) {
        (Some(service), _) => service.clone(),
        (None, Credential::Token { id, name }) => format!("token {}", name.as_ref().unwrap_or(id)),
        (None, Credential::Operator) => "operator token".into(),
        (None, Credential::None) => "unnamed caller".into(),
    }
}

/// Names a client in a message.
pub(super) fn described(client: Option<&ClientKey>, profile: &Profile) -> String {
    let id = client.map_or("without an id", ClientKey::id);
    format!("client {id} ({})", service(profile))
}

/// Adds the clients that are gone and lack the version to a receipt, and takes out those that said goodbye.
pub(super) async fn add_absent(
    core: &Core,
    environments: &[EnvironmentKey],
    found: &mut Findings,
    version: Version,
) -> api::AbsentClients {
    let (reached, delivery) = (found.reached(), &mut found.delivery);
    // A node that passed the write on may not even know the environments yet.
    let has_version = core.view().version() >= version;
    let is_complete = core.roster.refresh(&reached).await && has_version;
    let mut absent = api::AbsentClients::default();
    absent.incomplete = (!is_complete).then_some(true);
    let lagging = delivery.laggards.iter();
    let lagging = BTreeSet::from_iter(lagging.map(|one| (&one.environment, one.id.as_str())));
    let view = core.view();
    let mut goodbyes = Goodbyes::default();
    core.roster.list(&reached, |client| {
        if !environments.contains(client.environment) {
            return;
        }
        let is_named = lagging.contains(&(client.environment, client.id));
        if is_named {
            goodbyes.note(&client);
        }
        let count = match client.contact {
            _ if client.version >= version => return,
            ClientState::Rejected => &mut absent.rejected,
            _ if is_named => return,
            // A poller that is no laggard has been silent for the staleness bound.
            ClientState::OutOfContact | ClientState::Polling => &mut absent.out_of_contact,
            ClientState::ProbablyExited => &mut absent.probably_exited,
            ClientState::Remote | ClientState::Streaming | ClientState::Left => return,
        };
        *count += 1;
        if client.contact != ClientState::ProbablyExited && absent.clients.len() < NAMED_MAX {
            let contact = client.contact.min(ClientState::OutOfContact);
            let client = Listed { contact, ..client };
            absent.clients.push(shown(&view, &client, version));
        }
    });
    goodbyes.remove_from(delivery);
    absent
}

/// By environment and client id: whether every process that is not connected said goodbye.
#[derive(Default)]
struct Goodbyes(BTreeMap<(EnvironmentKey, String), bool>);

impl Goodbyes {
    fn note(&mut self, client: &Listed<'_>) {
        if client.contact != ClientState::Streaming {
            let key = (client.environment.clone(), client.id.into());
            *self.0.entry(key).or_insert(true) &= client.contact == ClientState::Left;
        }
    }

    fn remove_from(&self, delivery: &mut Delivery) {
        delivery.laggards.retain(|one| {
            let key = (one.environment.clone(), one.id.clone());
            one.lag != Lag::Disconnected || self.0.get(&key) != Some(&true)
        });
    }
}

fn shown(view: &Machine, client: &Listed<'_>, changed_at: Version) -> api::ClientStatus {
    let Profile {
        credential,
        agent,
        service,
        host,
        reports_counts,
    } = client.profile;
    let (token, token_name) = match credential {
        Credential::Token { id, name } => (Some(id.clone()), name.clone()),
        Credential::Operator => (None, Some("operator".into())),
        Credential::None => (None, None),
    };
    let stored = token
        .as_deref()
        .filter(|id| view.token(id).is_some_and(|token| token.expires()));
    let stored = stored.map(|id| stored::value(view, &ObjectId::token(id)));
    let library = agent
        .as_deref()
        .and_then(|agent| agent.strip_prefix("pennon-")?.split_once('/'));
    build!(api::ClientStatus {
        id: client.id.into(),
        node: client.node.into(),
        state: client.contact.as_str().into(),
        version: client.version.get(),
        lag: changed_at.get().saturating_sub(client.version.get()),
        environment: Some(client.environment.to_string()),
        last_seen_at: (client.contact != ClientState::Streaming).then(|| time(client.seen_ms)),
        service: service.clone(),
        host: host.clone().filter(|_| client.contact.is_live()),
        language: library.map(|(language, _)| language.into()),
        library_version: library.map(|(_, version)| version.into()),
        reports_counts: Some(*reports_counts),
        token,
        token_name,
        token_expires_at: stored.and_then(|token| Some(token["expires_at"].as_str()?.into()))
    })
}

pub(crate) async fn list(call: Call) -> Result<Answer, Problem> {
    let core = call.core()?;
    let read = read::environment(&call, Consistency::Stale, None).await?;
    let scope = std::slice::from_ref(&read.key);
    let compiled = read.view.compiled(&read.key);
    let changed_at = compiled.map_or(Version::ZERO, |here| here.changed_at());
    // The first call asks for current receipts. The second names every client, since all lag behind that version.
    core.delivery(scope, changed_at, LOOK_TIME).await;
    let found = core
        .tracker
        .delivery(scope, Version::MAX, Duration::ZERO)
        .await;
    let (reached, mut delivery) = (found.reached(), found.delivery);
    let is_complete = core.roster.refresh(&reached).await;
    let present = BTreeSet::from_iter(delivery.laggards.iter().map(|one| one.id.as_str()));
    let mut details = BTreeMap::new();
    let (mut others, mut relayed, mut floors) = (Vec::new(), Vec::new(), BTreeMap::new());
    for one in delivery
        .laggards
        .iter()
        .filter(|one| one.lag == Lag::Connected)
    {
        let floor = floors.entry(one.node.as_str()).or_insert(one.version);
        *floor = one.version.max(*floor);
    }
    let mut goodbyes = Goodbyes::default();
    core.roster.list(&reached, |client| {
        if *client.environment != read.key {
            return;
        }
        goodbyes.note(&client);
        let status = || shown(&read.view, &client, changed_at);
        let is_present = present.contains(client.id)
            && (client.may_be_fresh || !reached.members.contains(client.node));
        match client.contact {
            ClientState::Left => {}
            ClientState::Rejected | ClientState::Remote => others.push((client.contact, status())),
            ClientState::Streaming if client.is_relayed && !present.contains(client.id) => {
                // A relay names the clients that lag most, so this one has at least their version.
                let version = client
                    .version
                    .max(floors.get(client.node).copied().unwrap_or(Version::ZERO));
                relayed.push(shown(&read.view, &Listed { version, ..client }, changed_at));
            }
            ClientState::Streaming | ClientState::Polling => {
                drop(details.insert(client.id.to_owned(), status()))
            }
            _ if is_present => drop(details.entry(client.id.to_owned()).or_insert_with(status)),
            contact => others.push((contact, status())),
        }
    });
    goodbyes.remove_from(&mut delivery);
    let mut all = delivery.laggards;
    all.sort_by_key(|one| one.version.min(changed_at));
    others.sort_by_key(|(contact, _)| *contact);
    let total = all.len() + relayed.len();
    let items = all.into_iter().take(LIMIT_MAX).map(|one| {
        let mut status = details.get(&one.id).cloned().unwrap_or_default();
        status.id = one.id;
        status.node = one.node;
        status.state = one.lag.as_str().into();
        // Of a lost node's clients, only the roster has the versions.
        if one.lag != Lag::NodeUnreachable || one.version > Version::ZERO {
            status.version = one.version.get();
        }
        status.lag = changed_at.get().saturating_sub(status.version);
        status
    });
    let body = build!(api::ClientList {
        items: items.chain(relayed).take(LIMIT_MAX).collect(),
        total,
        changed_at: changed_at.get(),
        others_total: others.len(),
        others_incomplete: (!is_complete).then_some(true),
        others: Vec::from_iter(others.into_iter().take(LIMIT_MAX).map(|(_, one)| one))
    });
    Ok(Answer::json(read.decided, json::text(&body)))
}
