//! Opening a stream: what has to be so before the first byte (D5, I6, I8).
//!
//! A client that asks to have the connection switched to frames gets them without HTTP around them
//! (`bare.rs`); proxies that do not know that leave it an ordinary answer without end.
//!
//! Order: choose the encoding; let a node that has just started catch up; find the environment,
//! and do not deny one that this node may only not have seen yet; wait until this node has what
//! the client already has, or refuse so that the client tries another node. Everything after the
//! first byte is the hub's.
//!
//! A node beyond the staleness bound, or restarted without a quorum, still opens streams: every message says how old it may be,
//! and a client that knows nothing yet is served better by something marked stale than by nothing.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::StreamExt;
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONNECTION, HeaderName, HeaderValue, UPGRADE};
use pennon_evaluator::Version;
use pennon_evaluator::wire::{
    HEADER_CLIENT_INSTANCE, HEADER_ENCODINGS, HEADER_NEEDS_UPGRADE, HEADER_USAGE,
    MEDIA_TYPE_EVENTS, MEDIA_TYPE_FRAMES, PROTOCOL_FRAMES,
};
use pennon_fleet::protocol::clients::ClientKey;
use pennon_fleet::streams::hub::{Encoding, Participant, Reads, Scope, Subscription};
use pennon_fleet::streams::json::JsonEncodings;
use pennon_raft_store::command::ObjectId;
use tokio::time::Instant;

use super::clients::{self, Reports};
use super::health::lag;
use crate::http::framework::answer::{Answer, Decided};
use crate::http::framework::call::Call;
use crate::http::framework::parse;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read;
use crate::plane::DataPlane;

/// The longest id of a client, in bytes.
pub(crate) const CLIENT_LEN_MAX: usize = 256;

/// Opens a stream.
pub(crate) async fn open(call: Call) -> Result<Answer, Problem> {
    let environment = call.environment()?;
    let Some(encoding) = parse::stream_encoding(call.header("Accept")?) else {
        let detail = format!("set Accept to {MEDIA_TYPE_EVENTS} or {MEDIA_TYPE_FRAMES}");
        return Err(Problem::new(Slug::NotAcceptable, detail));
    };
    let client = client(&call)?;
    let is_on_demand = client.is_none() && clients::is_on_demand(&call);
    let plane = call.plane()?;
    let since = since(&call, plane)?;
    let deadline = Instant::now() + call.wait()?;
    let left = || deadline.saturating_duration_since(Instant::now());
    plane.catch_up_briefly(left()).await;
    let object = ObjectId::environment_object(environment.shared());
    if plane.view().object(&object).is_none() {
        let view = plane
            .confirmed(left())
            .await
            .map_err(|why| Problem::read(&why))?;
        if view.object(&object).is_none() {
            let decided = Decided::at(view.version(), plane.fresh_at());
            return Err(Problem::missing(&object).decided(decided));
        }
    }
    let application = call
        .param("app")
        .or(call.caller.application())
        .map(str::to_owned);
    if let Some(application) = &application {
        read::application(plane, application, left()).await?;
    }
    if let Some(since) = since {
        reach(&call, since, left()).await?;
    }
    let fresh_at = plane.fresh_at();
    let decided = Decided::at(plane.view().version(), fresh_at);
    let reports = Reports::agreed(&call)?;
    let profile = clients::profile(&call, reports);
    let unreported = reports.may_hide_reads().then(|| {
        let name = clients::described(client.as_ref(), &profile);
        plane.usage.note_unreported(&environment, name)
    });
    let subscription = Subscription {
        scope: Scope {
            environment: environment.clone(),
            application: application.as_deref().map(Arc::from),
        },
        since,
        encoding,
        caller: call.caller.clone(),
    };
    let mut streaming = plane.open_stream(subscription, client.as_ref(), call.started());
    let is_frames = encoding == Encoding::Frames;
    let json = match is_frames {
        true => JsonEncodings::default(),
        false => json_encodings(&call)?,
    };
    streaming.reads = Reads {
        patch: is_frames && reads(&call, "patch")?,
        deflate: is_frames && reads(&call, "deflate")?,
        json,
    };
    streaming.wants_visibility = reads(&call, "visibility")?;
    streaming.propagation = Some(call.app.metrics().propagation.clone());
    streaming.unreported = unreported;
    if reads(&call, "proposals")? {
        let process = client_key(&call, call.param("client").unwrap_or_default())?;
        streaming.participant =
            Some(Participant::new(profile.service_name().into(), process).into());
    }
    if is_on_demand {
        streaming.set_on_demand();
        let key = plane.sessions.note_service(&environment, profile, true);
        plane.sessions.note_application(key, application.as_deref());
    } else if let Some(client) = client {
        let key = (environment, client);
        let version = since.unwrap_or(Version::ZERO);
        let breakage = call.breakage.clone().unwrap_or_default();
        streaming.set_session(plane.sessions.note_stream(
            key.clone(),
            version,
            profile,
            streaming.participant.is_some(),
            breakage,
        ));
        plane
            .sessions
            .note_application(key.clone(), application.as_deref());
        if refuses_cluster(&call, decided.version)? {
            plane.sessions.note_foreign(key);
        }
    }
    if let (Some(switch), Encoding::Frames) = (&call.switch, encoding) {
        switch.to(streaming);
        let switching = Answer::empty(StatusCode::SWITCHING_PROTOCOLS)
            .decided(decided)
            .named(HEADER_USAGE, reports.number());
        return Ok(switching
            .header(CONNECTION, HeaderValue::from_static("upgrade"))
            .header(UPGRADE, HeaderValue::from_static(PROTOCOL_FRAMES)));
    }
    let messages = streaming.into_stream().map(Ok::<_, Infallible>);
    let content_type = match encoding {
        Encoding::Frames => MEDIA_TYPE_FRAMES,
        Encoding::Events => MEDIA_TYPE_EVENTS,
    };
    let answer = Answer::new(StatusCode::OK, content_type, Body::from_stream(messages));
    Ok(with_encodings(answer, json)
        .decided(decided)
        .named(HEADER_USAGE, reports.number())
        .header(CACHE_CONTROL, HeaderValue::from_static("no-store"))
        .header(
            HeaderName::from_static("x-accel-buffering"),
            HeaderValue::from_static("no"),
        ))
}

/// Waits until this node has the version that a client has (I6).
///
/// A node that lags does not let the client wait, because that version shows that another node is ahead (I16).
pub(super) async fn reach(call: &Call, version: Version, within: Duration) -> Result<(), Problem> {
    let plane = call.plane()?;
    if lag::excess(&call.app, plane).is_none() || call.param("wait").is_some() {
        tokio::select! {
            biased;
            reached = plane.at_least(version, within) => {
                return reached.map(drop).map_err(|why| Problem::read(&why));
            }
            () = plane.hub.next_dismissal() => {}
        }
    }
    match plane.at_least(version, Duration::ZERO).await {
        Ok(_) => Ok(()),
        // Behind a load balancer, the same URL may lead to another node.
        Err(why) => Err(Problem::read(&why).retry_at_once()),
    }
}

/// Whether the client lists an optional encoding.
pub(super) fn reads(call: &Call, encoding: &str) -> Result<bool, Problem> {
    let list = call.header(HEADER_ENCODINGS)?.unwrap_or_default();
    Ok(list.split(',').any(|one| one.trim() == encoding))
}

/// The optional JSON encodings that the client gets.
pub(super) fn json_encodings(call: &Call) -> Result<JsonEncodings, Problem> {
    Ok(JsonEncodings {
        tables: reads(call, "tables")?,
        edits: reads(call, "edits")?,
    })
}

/// Tells the client which of them it gets.
pub(super) fn with_encodings(answer: Answer, encodings: JsonEncodings) -> Answer {
    match encodings.header() {
        Some(list) => answer.named(HEADER_ENCODINGS, list),
        None => answer,
    }
}

/// Notes the version that the client says it has applied but cannot fully evaluate, if any.
pub(super) fn note_needs_upgrade(call: &Call, client: &ClientKey) -> Result<(), Problem> {
    if let Some(version) = call.version_header(HEADER_NEEDS_UPGRADE)? {
        let plane = call.plane()?;
        let version = version.min(plane.view().version());
        plane
            .hub
            .receipts()
            .needs_upgrade(&call.environment()?, client, version);
    }
    Ok(())
}

/// The version the client has of this cluster. A reconnecting EventSource repeats the query it
/// began with and adds the id it saw last, which is the newer one.
fn since(call: &Call, plane: &DataPlane) -> Result<Option<Version>, Problem> {
    let since = call
        .version("since")?
        .max(call.version_header("Last-Event-ID")?);
    // Versions of another cluster say nothing here: the client gets everything, and decides.
    Ok(since.filter(|_| !is_foreign(call, plane)))
}

/// Whether the caller speaks of versions of another cluster.
pub(super) fn is_foreign(call: &Call, plane: &DataPlane) -> bool {
    let cluster = call.param("cluster");
    cluster.is_some_and(|cluster| cluster != plane.cluster().to_string())
}

/// Whether the caller has another cluster's state at this version or above. Its versions never decrease (I6).
pub(super) fn refuses_cluster(call: &Call, version: Version) -> Result<bool, Problem> {
    Ok(is_foreign(call, call.plane()?) && call.version("since")? >= Some(version))
}

/// The key of the client that the query names, unless it runs on demand. The route has checked the length of the id.
pub(super) fn client(call: &Call) -> Result<Option<ClientKey>, Problem> {
    call.param("client")
        .filter(|_| !clients::is_on_demand(call))
        .map(|id| client_key(call, id))
        .transpose()
}

/// The key that the caller's receipts are kept under.
pub(super) fn client_key(call: &Call, id: &str) -> Result<ClientKey, Problem> {
    match call.header(HEADER_CLIENT_INSTANCE)? {
        Some(instance) if !(1..=64).contains(&instance.len()) => Err(Problem::in_header(
            HEADER_CLIENT_INSTANCE,
            "must have 1 to 64 bytes",
        )),
        instance => Ok(ClientKey::new(id, instance)),
    }
}
