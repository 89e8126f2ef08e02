//! OFREP's event stream: tells a web provider when to evaluate again. It carries versions only.
//!
//! A caller is not told of changes that concern only flags that are hidden from it. (I12)

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::StreamExt;
use http::StatusCode;
use http::header::{CACHE_CONTROL, HeaderValue};
use pennon_client::api;
use pennon_cluster::auth::{Caller, is_expired};
use pennon_evaluator::wire::MEDIA_TYPE_EVENTS;
use pennon_evaluator::{EnvironmentKey, StateKey, StateKind, Version};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::{Machine, MachineView, Since};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::core::Core;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency};
use crate::plane::DataPlane;

/// The least time between two events. Providers wait for a pause of 50 ms before they fetch.
const GAP: Duration = Duration::from_millis(200);
/// How often a comment keeps proxies from closing the stream, and the node's freshness is checked.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// The longest time between two events. Providers do not retry a failed fetch, and rules on `$now` change by themselves.
const REPEAT: Duration = Duration::from_secs(60);

/// Describes the stream for a bulk response. A caller with the node's admin token file gets none.
pub(super) fn advertised(call: &Call) -> Option<Vec<api::OpenFeatureEventStream>> {
    let environment = call.environment().ok()?;
    let query = match call.caller {
        Caller::Anybody => String::new(),
        _ => format!("?channel={}", call.caller.channel(environment.as_str())?),
    };
    let prefix = call.header("X-Forwarded-Prefix").ok().flatten();
    let prefix = prefix.filter(|prefix| prefix.starts_with('/') && !prefix.starts_with("//"));
    let request_uri = format!(
        "{}/v1/environments/{}/ofrep/v1/stream{query}",
        prefix.unwrap_or_default().trim_end_matches('/'),
        environment.as_str().replace('/', "%2F"),
    );
    Some(vec![build!(api::OpenFeatureEventStream {
        kind: "sse".into(),
        endpoint: build!(api::OpenFeatureEndpoint { request_uri })
    })])
}

/// Opens the stream. The first event comes at once, for changes since the provider's last fetch.
pub(crate) async fn open(call: Call) -> Result<Answer, Problem> {
    let read = read::environment(&call, Consistency::LastGood, None).await?;
    let plane = call.plane()?.clone();
    let notifier = Notifier {
        views: plane.read_index.views(),
        plane,
        caller: call.caller.clone(),
        environment: read.key,
        compared: None,
        announced: None,
        sent: Instant::now(),
    };
    let events = futures_util::stream::unfold(notifier, |mut notifier| async move {
        Some((Ok::<_, Infallible>(notifier.next().await?), notifier))
    });
    let displaced = call.place.map(|place| place.displaced.clone());
    let events = events.take_until(displaced.unwrap_or_default().cancelled_owned());
    let answer = Answer::new(StatusCode::OK, MEDIA_TYPE_EVENTS, Body::from_stream(events));
    Ok(answer
        .decided(read.decided)
        .header(CACHE_CONTROL, HeaderValue::from_static("no-store"))
        .named("x-accel-buffering", "no"))
}

struct Notifier {
    plane: Arc<DataPlane>,
    views: watch::Receiver<MachineView>,
    caller: Caller,
    environment: EnvironmentKey,
    /// For a caller with hidden flags, the view in which changes were last looked for.
    compared: Option<MachineView>,
    /// The version in the last event, and when that was sent.
    announced: Option<(Version, Instant)>,
    /// When anything was sent last.
    sent: Instant,
}

/// Whether the changes between two views can alter what a caller gets from a bulk evaluation.
fn concerns(caller: &Caller, environment: &EnvironmentKey, views: [&Machine; 2]) -> bool {
    let [before, now] = views;
    let application = caller.application().map(ObjectId::application);
    let [was, is] = views.map(|view| Some(view.object(application.as_ref()?)?.version));
    if was != is {
        return true;
    }
    let delta = match now.since(environment, before.version()) {
        Since::Nothing => return false,
        Since::Changes(delta) => delta,
        _ => return true,
    };
    let upserted = delta.upserts.iter().map(|state| state.state_key());
    let changed = Vec::from_iter(upserted.chain(&delta.removals));
    // A flag that has just been hidden is visible only in the first view.
    let reaches = |view| reaches_visible_flag(caller, view, environment, changed.clone());
    views.into_iter().any(reaches)
}

/// Whether a flag that is visible to the caller is among these states, or depends on one.
fn reaches_visible_flag<'a>(
    caller: &Caller,
    view: &'a Machine,
    environment: &'a EnvironmentKey,
    mut next: Vec<&'a StateKey>,
) -> bool {
    let is_visible = caller.visible_flags(view);
    let here = view.compiled(environment);
    let mut seen = BTreeSet::new();
    while let Some(key) = next.pop() {
        let exists = here.is_some_and(|here| here.state(key).is_some());
        if exists && key.kind() == StateKind::Flag && is_visible(key.key()) {
            return true;
        }
        if seen.insert(key) {
            next.extend(view.users_of(environment, key));
        }
    }
    false
}

impl Notifier {
    /// A version at or after the last change that concerns the caller. `None` if the environment is gone.
    fn version_to_announce(&mut self, view: &MachineView) -> Option<Version> {
        let changed_at = view.compiled(&self.environment)?.changed_at();
        if !self.caller.has_hidden_flags() {
            return Some(changed_at);
        }
        match (self.compared.replace(view.clone()), self.announced) {
            (Some(before), Some((last, _)))
                if !concerns(&self.caller, &self.environment, [&*before, &**view]) =>
            {
                Some(last)
            }
            // Every response has the cluster's version, whereas `changed_at` could be that of a hidden flag.
            _ => Some(view.version()),
        }
    }

    /// The next event or comment; `None` ends the stream, and the browser reconnects.
    async fn next(&mut self) -> Option<String> {
        loop {
            if let Some((_, at)) = self.announced {
                sleep_until(at + GAP).await;
            }
            let view = self.views.borrow_and_update().clone();
            let version = self.version_to_announce(&view)?;
            let bound = Core::environment(&view, &self.environment)?.staleness_bound();
            let clock = &*self.plane.clock;
            if !self.caller.stands(&view) || is_expired(&self.caller, clock) {
                return None; // I12
            }
            drop(view);
            let now = Instant::now();
            if self
                .announced
                .is_none_or(|(last, at)| last != version || now >= at + REPEAT)
            {
                (self.announced, self.sent) = (Some((version, now)), now);
                return Some(format!(
                    "retry: 1000\ndata: {{\"type\":\"refetchEvaluation\",\"etag\":\"{version}\"}}\n\n"
                ));
            }
            if now >= self.sent + KEEP_ALIVE {
                self.sent = now;
                // A stale node hears of no changes, so the browser should try another.
                let is_fresh = self.plane.staleness().is_some_and(|age| age <= bound);
                return is_fresh.then(|| ":\n\n".to_owned());
            }
            tokio::select! {
                changed = self.views.changed() => changed.ok()?,
                () = sleep_until(self.sent + KEEP_ALIVE) => {}
                () = self.plane.draining.cancelled() => return None,
            }
        }
    }
}
