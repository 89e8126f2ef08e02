//! Reports the kill switches that a recovery has lost, as far as returning members have named them.

use pennon_client::api::ObjectName;
use pennon_evaluator::document::Policy;
use pennon_raft_store::command::Kind;
use pennon_raft_store::values::{KillSwitch, Predecessor};

use super::finding::{Checked, Finding, State, checked};
use crate::commands::edit::document;
use crate::failure::Exit;
use crate::remote::connection::{Asking, decode};

const CHECK: &str = "recovery";

pub(super) async fn check(asking: &Asking, environment: Option<&str>) -> Vec<Finding> {
    let unknown = "kill switches of replaced clusters were not checked: that needs a quorum";
    checked(asking, CHECK, unknown, findings(asking, environment)).await
}

async fn findings(asking: &Asking, wanted: Option<&str>) -> Checked {
    let predecessors = match asking.list(Kind::Predecessor, None).await {
        // Only admins know of recoveries.
        Err(failure) if failure.exit() == Exit::Denied => return Ok((Vec::new(), None)),
        listed => listed?,
    };
    let mut found = Vec::new();
    for object in &predecessors.items {
        for lost in decode::<Predecessor>(&object.value)?.lost_kill_switches {
            let environment = lost.environment.as_str();
            let flag = &lost.flag;
            let name = ObjectName::new(Kind::Policy.as_str(), Some(environment), flag);
            let Some(policy) = asking.find(&name).await? else {
                continue;
            };
            let is_unchanged = policy.version.get() <= lost.reported_at;
            let is_wanted = wanted.is_none_or(|wanted| wanted == environment);
            if !is_wanted || !is_unchanged {
                continue;
            }
            let name = ObjectName::new(Kind::KillSwitch.as_str(), Some(environment), flag);
            let record = asking
                .find(&name)
                .await?
                .map(|record| decode::<KillSwitch>(&record.value))
                .transpose()?;
            let state = if document::<Policy>(&policy.value)?.enabled {
                "on"
            } else if lost.hold && record.is_none_or(|record| !record.hold) {
                "not held"
            } else {
                continue;
            };
            let text = format!(
                "{flag} is {state} in {environment}, but in the replaced cluster it was {}",
                lost.record
            );
            let hold = if lost.hold { " --hold" } else { "" };
            let todo = format!(
                "Repeat it: pennon flag disable {flag} --env {environment}{hold} --reason TEXT"
            );
            found.push(Finding::new(State::Warning, CHECK, text).todo(todo));
        }
    }
    Ok((found, None))
}
