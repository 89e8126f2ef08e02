//! Reports evicted events and stalled sinks.

use pennon_client::api::ops;
use pennon_raft_store::command::Kind;

use super::finding::{Checked, Finding, State, checked};
use crate::remote::connection::Asking;

const CHECK: &str = "events";

pub(super) async fn check(asking: &Asking, environment: Option<&str>) -> Vec<Finding> {
    let unknown = "event storage was not checked: it needs a quorum and a writer or admin token";
    checked(asking, CHECK, unknown, findings(asking, environment)).await
}

async fn findings(asking: &Asking, environment: Option<&str>) -> Checked {
    let (mut found, mut retained, mut evicted) = (Vec::new(), 0, 0);
    let all = asking.list(Kind::Environment, None).await?;
    let keys = all.items.iter().map(|one| one.key.as_str());
    for key in keys.filter(|key| environment.is_none_or(|wanted| wanted == *key)) {
        let status = asking.call(ops::GetEventStatus::new(key)).await?;
        (retained, evicted) = (retained + status.retained, evicted + status.evicted);
        for text in &status.warnings {
            let text = format!("{key}: {text}");
            found.push(Finding::new(State::Warning, CHECK, text));
        }
    }
    let good = format!("events: {retained} stored, {evicted} expired");
    Ok((found, Some(good)))
}
