//! What a node does for relays.

use std::collections::BTreeSet;
use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzEncoder;
use http::StatusCode;
use pennon_client::api;
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_events::exposures::recorder::EventSink;
use pennon_fleet::protocol::relays::{
    Follow, ISSUER_KEYS, Record, Report, UPDATE_FORMAT, Update, Wanted,
};
use pennon_fleet::protocol::reviews::OFFERS;
use pennon_fleet::protocol::sessions::{Changes, RelayRun};
use pennon_fleet::streams::hub::heartbeat_of;
use pennon_fleet::usage::{ReadOrigin, shortened};
use pennon_raft_store::codec;
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::tail::Tail;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use super::clients::{self, Reports};
use super::objects::time;
use super::preview::invalid;
use crate::core::Core;
use crate::http::framework::access;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;

pub(crate) const MEDIA_TYPE: &str = "application/octet-stream";
const PIECE_LEN: u64 = 128 << 10;
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

fn request<T: DeserializeOwned>(call: &Call) -> Result<T, Problem> {
    serde_json::from_slice(&call.body).map_err(invalid)
}

fn covers(call: &Call, environment: &str) -> bool {
    call.caller
        .token()
        .is_none_or(|token| token.covers(environment))
}

fn environments<'a>(
    call: &'a Call,
    view: &'a MachineView,
) -> impl Iterator<Item = &'a EnvironmentKey> {
    view.environments().filter(|key| covers(call, key.as_str()))
}

/// The calling relay, in every environment that it may serve, with nothing known of its clients.
fn relay_run(call: &Call, view: &MachineView, version: Version) -> RelayRun {
    RelayRun {
        profile: clients::profile(call, Reports::Counts),
        floors: environments(call, view)
            .map(|key| (key.clone(), Version::ZERO))
            .collect(),
        version,
        has_stopped: false,
    }
}

/// Answers when the relay lacks something, or after a heartbeat.
pub(crate) async fn follow(call: Call) -> Result<Answer, Problem> {
    let (
        Follow {
            name,
            run,
            base,
            wanted,
            confirms,
            level: _,
            proposals,
            issuer_keys,
        },
        core,
    ) = (request(&call)?, call.core()?);
    let base = base.filter(|base| base.cluster == core.cluster());
    let have = base.map_or(Version::ZERO, |base| base.version);
    let view = match confirms {
        true => core.confirmed(CATCH_UP_MAX).await,
        false => core.at_least(have, CATCH_UP_MAX).await, // I6
    };
    let view = view.map_err(|why| Problem::read(&why))?;
    let token = call.caller.token().cloned();
    let lacks = |view: &MachineView| {
        let is_changed = |key| {
            view.compiled(key)
                .is_some_and(|here| here.changed_at() > have)
        };
        environments(&call, view).any(is_changed)
            || base.is_none_or(|base| !base.has_objects_of(&view.excerpt_base(token.as_ref())))
    };
    let is_news = |now: &Wanted| {
        now.iter()
            .any(|(key, version)| covers(&call, key.as_str()) && wanted.get(key) < Some(version))
    };
    if !confirms {
        let bounds = environments(&call, &view)
            .filter_map(|key| Some(Core::environment(&view, key)?.staleness_bound()));
        let deadline = Instant::now() + heartbeat_of(bounds.min().unwrap_or(Duration::MAX)) / 2;
        let (mut views, mut wants) = (core.views(), core.tracker.relays.wanted.subscribe());
        let mut reviews = core.plane.hub.leases.started.subscribe();
        tokio::select! {
            biased;
            _ = reviews.changed() => {}
            _ = async { views.wait_for(lacks).await.is_ok() } => {}
            _ = async { wants.wait_for(is_news).await.is_ok() } => {}
            () = core.draining().cancelled() => {}
            // The relay learns at once that this node lags, and turns to another.
            () = core.plane.hub.next_dismissal() => {}
            () = sleep_until(deadline) => {}
        }
    }
    let mut wanted = core.tracker.relays.wanted.borrow().clone();
    wanted.retain(|key, _| covers(&call, key.as_str()));
    // The proof before the view that it covers. (I5)
    let (fresh_at, view) = (core.fresh_at(), core.view());
    if !call.caller.stands(&view) {
        return Err(access::fallen(&call.caller)); // I12
    }
    let name = shortened(name);
    // It may serve these environments, and be cut off, before its next report.
    let served = relay_run(&call, &view, have);
    if !core.plane.sessions.knows_relay(run, &served) {
        core.plane
            .sessions
            .note_relay((run, 0), &name, served, Changes::default());
    }
    core.tracker
        .relays
        .serve(run, &name, environments(&call, &view).cloned(), core.now());
    let millis = |time: Duration| time.as_millis() as i64;
    // Rounded toward the past.
    let fresh_ms = fresh_at.map(|at| millis(at) - millis(call.started()) - 1);
    let rollouts = view.unfinished().filter(|(_, change)| {
        change
            .rollout
            .as_ref()
            .is_some_and(|ramp| ramp.canary.is_some())
    });
    let policies = rollouts.filter_map(|(_, change)| change.objects().next());
    let canaries = policies
        .filter_map(|policy| Some((policy.environment()?.clone(), policy.key().to_owned())));
    let canaries = BTreeSet::from_iter(canaries.filter(|(key, _)| covers(&call, key.as_str())));
    let offers = Vec::from_iter(
        environments(&call, &view).flat_map(|key| core.plane.hub.leases.offers(key, &proposals)),
    );
    let body = core.compute(move || {
        let mut tail = Tail::default();
        if !offers.is_empty() {
            tail.set(&OFFERS, &offers);
        }
        let revision = view.issuer_keys_revision();
        if issuer_keys.is_some_and(|known| known != revision) {
            tail.set(&ISSUER_KEYS, &(revision, view.issuer_keys()));
        }
        let mut excerpt = view.excerpt(token.as_ref(), base);
        excerpt.pack(&view, have);
        let update = Update {
            excerpt,
            fresh_ms,
            wanted,
            canaries,
        };
        codec::encode_with_tail(UPDATE_FORMAT, &update, &tail)
    });
    let body = body
        .await
        .map_err(|why| Problem::internal(&why))?
        .map_err(|why| Problem::internal(&why.to_string()))?;
    Ok(Answer::new(
        StatusCode::OK,
        MEDIA_TYPE,
        compressed(core.clone(), body),
    ))
}

/// Compresses while it sends, because a relay gives up on a node that is silent.
fn compressed(core: Arc<Core>, bytes: Bytes) -> Body {
    let gzip = GzEncoder::new(Cursor::new(bytes), Compression::fast());
    let pieces = futures_util::stream::try_unfold(Some((core, gzip)), |rest| async move {
        let Some((core, mut gzip)) = rest else {
            return io::Result::Ok(None);
        };
        let read = core.compute(move || {
            let mut piece = Vec::new();
            gzip.by_ref().take(PIECE_LEN).read_to_end(&mut piece)?;
            io::Result::Ok((piece, gzip))
        });
        let (piece, gzip) = read.await.map_err(io::Error::other)??;
        let has_more = piece.len() as u64 == PIECE_LEN;
        Ok(Some((piece, has_more.then_some((core, gzip)))))
    });
    Body::from_stream(pieces)
}

/// Takes the receipts, sessions and counts of a relay's clients.
pub(crate) async fn report(call: Call) -> Result<Answer, Problem> {
    let (mut report, core): (Report, _) = (request(&call)?, call.core()?);
    let view = core.view();
    let is_own = |key: &EnvironmentKey| covers(&call, key.as_str()) && view.compiled(key).is_some();
    report.name = shortened(report.name);
    report.receipts.retain(|key, _| is_own(key));
    core.tracker.relays.report(&report, core.now());
    let floors = report.receipts.iter().map(|(environment, summary)| {
        let least = summary.connected.iter().map(|(version, _)| *version).min();
        (
            environment.clone(),
            least
                .filter(|_| !report.has_more_sessions)
                .unwrap_or(Version::ZERO),
        )
    });
    let mut relay = relay_run(&call, &view, report.version);
    relay.floors.extend(floors);
    relay.has_stopped = report.has_stopped;
    let changes = Changes {
        sessions: report.sessions,
        ..Changes::default()
    };
    let changes = changes.with_tail(&report.sessions_tail);
    core.plane
        .sessions
        .note_relay((report.run, report.sequence), &report.name, relay, changes);
    for lease in core
        .plane
        .hub
        .leases
        .all()
        .iter()
        .filter(|lease| is_own(&lease.proposal.environment))
    {
        lease.add(
            report
                .proposals
                .remove(&lease.proposal.id)
                .unwrap_or_default(),
        );
    }
    for (environment, reads) in report.usage.into_iter().filter(|(key, _)| is_own(key)) {
        core.plane
            .usage
            .note(&environment, &Vec::from_iter(reads.flags));
        let mut processes = reads.processes.into_iter();
        for ((service, host), counts) in reads.counts {
            let process = processes.next().flatten();
            let host = host.map(|host| ReadOrigin { host, process });
            core.plane.usage.count(&environment, &service, host, counts);
        }
        if let Some(client) = reads.unreported {
            core.plane.usage.note_unreported(&environment, client);
        }
    }
    Ok(Answer::empty(StatusCode::NO_CONTENT))
}

/// Stores the exposures of a relay's evaluations, and says how many it rejected.
pub(crate) async fn record(call: Call) -> Result<Answer, Problem> {
    let (
        Record {
            mut events,
            tried_ms,
        },
        core,
    ) = (request(&call)?, call.core()?);
    let (sent, view) = (events.len(), core.view());
    events.retain(|event| environments(&call, &view).any(|key| key.as_str() == event.environment));
    let foreign = sent - events.len();
    let rejected =
        EventSink::store(&*core.sharing, events, tried_ms.map(Duration::from_millis)).await;
    let rejected =
        rejected.ok_or_else(|| Problem::unheld("a majority did not store the events"))?;
    Ok(Answer::text(
        StatusCode::OK,
        "text/plain; charset=utf-8",
        (foreign + rejected).to_string(),
    ))
}

pub(crate) async fn list(call: Call) -> Result<Answer, Problem> {
    let core = call.core()?;
    let census = core.roster.read().await;
    let streams = census.relayed_streams();
    let items = census.relays().map(|relay| {
        let state = if relay.state.is_live() {
            "connected"
        } else {
            "out-of-contact"
        };
        build!(api::RelayStatus {
            name: relay.name().into(),
            state: state.into(),
            version: relay.version.get(),
            streams: streams.get(&relay.id).copied().unwrap_or(0),
            last_seen_at: time(relay.seen_ms()),
            excused: relay.is_excused.then_some(true)
        })
    });
    let body = build!(api::RelayList {
        items: items.collect(),
        missing_members: Some(census.missing.clone()).filter(|names| !names.is_empty())
    });
    Ok(Answer::text(
        StatusCode::OK,
        "application/json",
        json::text(&body),
    ))
}
