//! The list of an environment's clients, and the dismissal of absent ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::StatusCode;
use pennon_client::api;
use pennon_editing::stored;
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_fleet::roster::{Client, ClientState, Credential, ForgetTarget, Profile};
use pennon_fleet::streams::delivery::Lag;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;

use super::objects::time;
use super::preview::invalid;
use super::receipts::LOOK_TIME;
use crate::core::Core;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::{Call, LIMIT_MAX};
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read::{self, Consistency};
use crate::http::framework::{access, json};

pub(super) fn shown(view: &Machine, client: &Client, changed_at: Version) -> api::ClientStatus {
    let Profile {
        credential,
        agent,
        service,
        host,
        reports_counts,
        service_version,
    } = client.profile();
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
        id: client.id().into(),
        node: client.node().into(),
        state: client.state.as_str().into(),
        version: client.version.get(),
        lag: changed_at.get().saturating_sub(client.version.get()),
        environment: Some(client.environment().to_string()),
        last_seen_at: (client.state != ClientState::Streaming).then(|| time(client.seen_ms)),
        service: service.clone(),
        service_version: service_version.clone(),
        host: host.clone().filter(|_| client.state.is_live()),
        language: library.map(|(language, _)| language.into()),
        library_version: library.map(|(_, version)| version.into()),
        reports_counts: Some(*reports_counts),
        cause: match client.state {
            _ if client.refuses_cluster() => Some("other-cluster".into()),
            ClientState::Rejected => Some("token".into()),
            _ => None,
        },
        excused: (client.is_excused && client.state != ClientState::Closed).then_some(true),
        token,
        token_name,
        token_expires_at: stored.and_then(|token| Some(token["expires_at"].as_str()?.into()))
    })
}

pub(crate) async fn list(call: Call) -> Result<Answer, Problem> {
    let core = call.core()?;
    let read = read::environment(&call, Consistency::Stale, None).await?;
    Ok(Answer::json(
        read.decided,
        json::text(&clients(core, &read.view, &read.key).await),
    ))
}

pub(super) async fn clients(
    core: &Core,
    view: &Machine,
    environment: &EnvironmentKey,
) -> api::ClientList {
    let scope = std::slice::from_ref(environment);
    let compiled = view.compiled(environment);
    let changed_at = compiled.map_or(Version::ZERO, |here| here.changed_at());
    // The first call asks for current receipts. The second names every client, since all lag behind that version.
    core.delivery(scope, changed_at, LOOK_TIME).await;
    let mut found = core
        .tracker
        .delivery(scope, Version::MAX, Duration::ZERO)
        .await;
    let census = core.roster.read_after(&found.tallied).await;
    found.remove_goodbyes(&census);
    let mut tallied = found.delivery.laggards;
    tallied.sort_by_key(|one| one.version);
    let ids = BTreeSet::from_iter(tallied.iter().map(|one| one.id.as_str()));
    let mut details = BTreeMap::new();
    let mut untallied = Vec::new();
    let mut others = Vec::new();
    for client in census
        .clients_in(environment)
        .filter(|client| !client.is_forgotten)
    {
        let is_tallied = ids.contains(client.id());
        let is_node_lost = census.missing.iter().any(|name| name == client.node());
        match client.state {
            ClientState::Left => {}
            ClientState::Closed if !client.is_recent => {}
            ClientState::Streaming | ClientState::Polling if !is_tallied => untallied.push(client),
            ClientState::Streaming | ClientState::Polling => {
                details.insert(client.id(), client);
            }
            ClientState::OutOfContact | ClientState::Closed
                if is_tallied && (client.may_be_fresh || is_node_lost) =>
            {
                details.entry(client.id()).or_insert(client);
            }
            _ => others.push(client),
        }
    }
    others.sort_by_key(|client| (!client.warns(), client.state));
    let show = |client: &&Client| shown(view, client, changed_at);
    let with_version = |mut status: api::ClientStatus, version: u64| {
        status.version = version;
        status.lag = changed_at.get().saturating_sub(version);
        status
    };
    let items = tallied.iter().map(|one| {
        let mut status = details.get(one.id.as_str()).map(show).unwrap_or_default();
        status.id = one.id.clone();
        status.node = one.node.clone();
        status.state = one.lag.as_str().into();
        // Of a lost node's clients, only the roster has the versions.
        let is_unknown = one.lag == Lag::NodeUnreachable && one.version == Version::ZERO;
        let version = if is_unknown {
            status.version
        } else {
            one.version.get()
        };
        with_version(status, version)
    });
    // A relay names the clients that lag most, so its other streams have at least the last one's version.
    let connected = tallied.iter().filter(|one| one.lag == Lag::Connected);
    let floors = BTreeMap::from_iter(connected.map(|one| (one.node.as_str(), one.version)));
    let more = untallied.iter().map(|client| {
        let mut status = show(client);
        if client.state == ClientState::Polling {
            status.state = Lag::Disconnected.as_str().into();
            return status;
        }
        let floor = floors.get(client.node()).filter(|_| client.is_relayed());
        with_version(
            status,
            floor
                .map_or(client.version, |floor| client.version.max(*floor))
                .get(),
        )
    });
    let unknown = census.unknown_clients(environment) + census.unknown_relays();
    build!(api::ClientList {
        items: items.chain(more).take(LIMIT_MAX).collect(),
        total: tallied.len() + untallied.len(),
        changed_at: changed_at.get(),
        others: others.iter().take(LIMIT_MAX).map(show).collect(),
        others_total: others.len(),
        others_incomplete: census.may_omit_absent().then_some(true),
        missing_members: Some(census.missing.clone()).filter(|names| !names.is_empty()),
        unknown_refused: (unknown > 0).then_some(unknown)
    })
}

pub(crate) async fn forget(call: Call) -> Result<Answer, Problem> {
    let asked: api::ForgetTarget =
        serde_json::from_value(json::parse(&call.body)?).map_err(invalid)?;
    let (target, described) = match (&asked.client, &asked.service, &asked.relay) {
        (Some(id), None, None) => (ForgetTarget::Client(id), format!("client {id:?}")),
        (None, Some(name), None) => (
            ForgetTarget::Service(name),
            format!("client of the service {name:?}"),
        ),
        (None, None, Some(name)) => (ForgetTarget::Relay(name), format!("relay {name:?}")),
        _ => {
            return Err(invalid(
                "must have exactly one of client, service and relay",
            ));
        }
    };
    let read = read::environment(&call, Consistency::Stale, None).await?;
    let roster = &call.core()?.roster;
    let census = roster.read().await;
    if census.is_incomplete {
        let why = format!(
            "cannot tell who is absent without {}",
            census.missing.join(", ")
        );
        return Err(Problem::new(Slug::NoQuorum, why));
    }
    let Some(dismissal) = census.dismissal(&read.key, target) else {
        let why = format!(
            "{} has no absent {described}; one that is in contact cannot be forgotten",
            read.key
        );
        return Err(Problem::new(Slug::NotFound, why));
    };
    let may_forget = |client: &&Client| call.caller.is_editor(client.environment().as_str());
    if !dismissal.clients().iter().all(may_forget) {
        let caller = access::described(&call.caller);
        let why =
            format!("{caller}, and this needs the editor role in every environment of the relay");
        return Err(Problem::forbidden(why)); // I12
    }
    let clients = dismissal
        .clients()
        .iter()
        .filter(|one| !one.is_relay)
        .count() as u64;
    if !call.is_dry_run() {
        roster.forget(dismissal).await;
        tracing::info!(environment = %read.key, what = ?target, clients, by = call.caller.name(), "forgot absent clients");
    }
    let body = json::text(&build!(api::Forgotten { clients }));
    Ok(Answer::text(StatusCode::OK, "application/json", body))
}
