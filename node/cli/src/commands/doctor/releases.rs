//! Reports the pending changes that do not go ahead by themselves.

use pennon_raft_store::values::Obstacle;

use super::finding::{Checked, Finding, State, checked};
use crate::commands::pending::{find, now_ms};
use crate::output::terminal::shown;
use crate::remote::connection::Asking;

const CHECK: &str = "releases";

pub(super) async fn check(asking: &Asking, environment: Option<&str>) -> Vec<Finding> {
    let unknown =
        "pending changes were not checked: reading them needs a quorum and a writer or admin token";
    checked(asking, CHECK, unknown, findings(asking, environment)).await
}

async fn findings(asking: &Asking, environment: Option<&str>) -> Checked {
    let is_here = |names: &[String]| {
        names.is_empty() || environment.is_none_or(|wanted| names.iter().any(|name| name == wanted))
    };
    let all = find(asking, |change| is_here(&change.environments)).await?;
    let found = Vec::from_iter(all.iter().filter_map(|(object, change)| {
        let (key, (obstacle, why)) = (&object.key, change.obstacle(now_ms())?);
        let (state, todo) = match obstacle {
            Obstacle::Blind => (
                State::Bad,
                format!("Repair the guard's source, or: pennon pending cancel {key}"),
            ),
            Obstacle::Suspended => (
                State::Warning,
                format!("Resume or cancel it: pennon pending resume {key}"),
            ),
            Obstacle::Lapsed => (
                State::Warning,
                format!("Request it again if it is needed, then: pennon pending cancel {key}"),
            ),
            _ => (State::Warning, format!("See: pennon pending get {key}")),
        };
        let text = format!(
            "{key} ({}) is {}: {why}",
            change.summary(),
            obstacle.as_str()
        );
        Some(Finding::new(state, CHECK, shown(&text)).todo(shown(&todo)))
    }));
    let open = all.iter().filter(|(_, change)| change.state.is_open());
    let good = format!("pending changes: {} open, none stuck", open.count());
    Ok((found, Some(good)))
}
