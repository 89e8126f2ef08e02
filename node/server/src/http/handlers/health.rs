//! Whether the process lives, and whether it should get traffic.
//!
//! Live means that the process answers. Ready means that a load balancer may send what it asks
//! about: writes need a leader, and disk space; evaluations and streams need a proof of freshness, and go on
//! without either until that proof is older than the staleness bound and a grace (I5). OFREP goes on at
//! any age. A node that [lags](lag) is ready for nothing while another is fresh.

pub(crate) mod fresh_nodes;
pub(super) mod lag;

use std::sync::Arc;
use std::time::Duration;

use pennon_client::api;
use pennon_cluster::cluster::health::Shortfall;
use pennon_cluster::peer::messages::EventCopy;
use pennon_evaluator::wire::HEADER_CLUSTER;
use pennon_evaluator::{Code, Environment, Freshness, judge};
use pennon_raft_store::machine::MachineView;

use crate::core::Core;
use crate::http::App;
use crate::http::framework::answer::{Answer, Decided, millis_up};
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::metrics::CONTENT_TYPE;
use crate::plane::DataPlane;

/// How far past the staleness bound a node still calls itself ready: readiness that flickers with
/// every election moves clients about for nothing.
const GRACE: Duration = Duration::from_secs(5);

/// What is said of a complaint to those who show no token.
const COMPLAINT: &str = "this node has a health error; see its log or GET /v1/cluster";

/// What readiness can be asked about.
pub(crate) const PURPOSES: [&str; 5] = ["write", "evaluate", "stream", "ofrep", "startup"];

/// After so long without a leader, a node with state has started: it serves that state as stale.
const OUTAGE_MIN: Duration = Duration::from_secs(30);

/// Says that the process lives.
pub(crate) async fn live(call: Call) -> Result<Answer, Problem> {
    let body = build!(api::Alive {
        status: "alive".into(),
        node: call.app.name().into(),
        release: env!("CARGO_PKG_VERSION").into()
    });
    Ok(Answer::text(
        http::StatusCode::OK,
        "application/json",
        json::text(&body),
    ))
}

/// What was found when somebody asked whether the node should get traffic.
pub(crate) struct Looked {
    /// Why it should not; nothing when it should.
    pub(crate) reasons: Vec<String>,
    /// What that was decided on, once the node belongs to a cluster.
    on: Option<(Arc<Core>, MachineView, Option<Duration>)>,
}

/// Looks whether the node should get traffic for a purpose.
pub(crate) fn look(app: &App, purpose: &str) -> Looked {
    if app.upstream.is_some() {
        return Looked {
            reasons: super::relayed::obstacles(app, purpose),
            on: None,
        };
    }
    let mut reasons = Vec::new();
    if app.draining().is_cancelled() || app.leaving.is_cancelled() {
        reasons.push("the node is draining".to_owned());
    }
    let Some(core) = app.core() else {
        reasons.push(app.waits_for());
        return Looked { reasons, on: None };
    };
    let fresh_at = core.fresh_at();
    let view = core.view();
    let purpose = match purpose {
        "startup" if is_in_outage(app, &core) => "ofrep",
        "startup" => "everything",
        other => other,
    };
    if core.status().leader.is_none() && !matches!(purpose, "evaluate" | "stream" | "ofrep") {
        reasons.push("no leader is known".to_owned());
    }
    if purpose == "everything" && core.membership.awaits_vote() {
        reasons.push(match core.membership.events.copied() {
            EventCopy::Percent(percent) => format!(
                "this node awaits its vote, and {}",
                Shortfall::Copying(percent)
            ),
            EventCopy::Complete => "this node awaits its vote".to_owned(),
        });
    }
    if purpose == "write" {
        reasons.extend(core.shortage().map(|shortage| shortage.to_string()));
    }
    if purpose != "ofrep" || view.environments().next().is_none() {
        reasons.extend(stale(&core.plane, fresh_at, &view));
    }
    // An old state is better than none, but not better than the current one from another node.
    reasons.extend(lag::behind(app, &core.plane));
    let on = Some((core, view, fresh_at));
    Looked { reasons, on }
}

/// A node that hears a leader and is still catching up is in no outage, and neither is one whose peers have a quorum.
fn is_in_outage(app: &App, core: &Core) -> bool {
    let unproved = core
        .now()
        .saturating_sub(core.fresh_at().unwrap_or(core.plane.started));
    let is_unheard = core
        .raft
        .heard()
        .is_none_or(|at| at.elapsed() >= OUTAGE_MIN);
    unproved >= OUTAGE_MIN && is_unheard && app.fresh_node.name().is_none()
}

/// Says whether the node should get traffic, and why not.
pub(crate) async fn ready(call: Call) -> Result<Answer, Problem> {
    let purpose = call.param("for").unwrap_or("everything");
    let Looked { reasons, on } = look(&call.app, purpose);
    let Some((core, view, fresh_at)) = on else {
        return Err(Problem::not_ready(purpose, reasons));
    };
    let decided = Decided::at(view.version(), fresh_at);
    if !reasons.is_empty() {
        return Err(Problem::not_ready(purpose, reasons).decided(decided));
    }
    let closed = call.app.admin_tokens().are_given() || view.has_tokens();
    let complaint = || match core.complaint() {
        // It may name a flag, and anybody may ask here. (I12)
        Some(_) if closed => Some(COMPLAINT.to_owned()),
        complaint => complaint,
    };
    let warning = match core.shortage() {
        Some(shortage) => Some(Code::LowDiskSpace.warning(shortage.to_string())),
        None => complaint().map(|why| Code::NodeUnhealthy.warning(why)),
    };
    let body = build!(api::Ready {
        status: "ready".into(),
        r#for: purpose.into(),
        node: call.app.name().into(),
        version: view.version(),
        warning_code: warning.as_ref().map(|one| one.code.clone()),
        warning: warning.map(|one| one.message)
    });
    Ok(Answer::json(decided, json::text(&body)).named(HEADER_CLUSTER, core.cluster()))
}

/// Gives the numbers of this node to Prometheus.
pub(crate) async fn metrics(call: Call) -> Result<Answer, Problem> {
    let text = call.app.metrics().text(&call.app);
    let text = text.map_err(|why| Problem::internal(&why.to_string()))?;
    Ok(Answer::text(http::StatusCode::OK, CONTENT_TYPE, text))
}

pub(super) fn stale(
    plane: &DataPlane,
    fresh_at: Option<Duration>,
    view: &MachineView,
) -> Option<String> {
    let Some(age) = fresh_at.map(|at| plane.now().saturating_sub(at)) else {
        return Some("this node has not synchronized with a leader since it started".into());
    };
    let bounds = view
        .environments()
        .filter_map(|key| Core::environment(view, key))
        .map(|found| found.staleness_bound());
    let bound = bounds
        .min()
        .unwrap_or_else(|| Environment::default().staleness_bound());
    let stale = judge(age, bound + GRACE) == Freshness::Stale; // I5
    stale.then(|| {
        format!(
            "this node may lag behind by {} ms; the staleness bound is {} ms",
            millis_up(Some(age)),
            bound.as_millis()
        )
    })
}
