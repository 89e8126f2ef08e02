//! Responses for the CLIs of earlier releases.

use http::header::USER_AGENT;
use pennon_raft_store::level::{KILL_SWITCHES, PROJECTS};
use pennon_raft_store::machine::{Machine, Object};
use serde_json::Value;

use crate::http::framework::call::Call;

/// The fields of a rollout in release 0.2.0, and those that 0.3.0 added.
const ROLLOUT_FIELDS: [&str; 2] = [
    "steps every_seconds variant metric min_subjects query max control",
    "guards failures hold_max_seconds bucket_by rule from_percent",
];

/// Release 0.2.0 reports the version 0.1.0.
pub(super) fn is_release_0_2(call: &Call) -> bool {
    matches!(
        call.header(USER_AGENT.as_str()),
        Ok(Some("pennon-client/0.1.0"))
    )
}

/// The feature level of a backup, if not the cluster's. An earlier CLI keeps only a file that it can load.
pub(super) fn backup_level(call: &Call, view: &Machine) -> Option<u32> {
    let agent = call.header(USER_AGENT.as_str()).ok()??;
    if agent == "pennon-client/0.4.0" {
        // Later levels have no further kinds, so it lacks no object.
        return Some(KILL_SWITCHES);
    }
    if agent != "pennon-client/0.3.0" || view.level() <= PROJECTS {
        return None;
    }
    tracing::warn!(
        "a backup for the CLI of 0.3.0 lacks the data of later releases; upgrade that CLI"
    );
    Some(PROJECTS)
}

/// The fields of a rollout that the caller can read, if it is the CLI of an earlier release.
#[derive(Clone, Copy)]
pub(super) struct RolloutFields(&'static [&'static str]);

impl RolloutFields {
    pub(super) fn of(call: &Call) -> Option<Self> {
        match call.header(USER_AGENT.as_str()).ok()?? {
            "pennon-client/0.3.0" => Some(Self(&ROLLOUT_FIELDS)),
            _ => is_release_0_2(call).then(|| Self(&ROLLOUT_FIELDS[..1])),
        }
    }

    /// Removes the later fields from the rollout of a pending change; that CLI refuses a whole response for one of them.
    ///
    /// This is for lists and the results of actions. An approver reads the single change, and must not be shown a part of it.
    pub(super) fn trim(self, change: &mut Value) {
        if let Some(Value::Object(rollout)) = change.get_mut("rollout") {
            let known = || self.0.iter().flat_map(|names| names.split(' '));
            rollout.retain(|name, _| known().any(|known| known == name));
        }
    }

    /// A pending change as that CLI can list it; `None` if it cannot be parsed, and is listed as it is stored.
    pub(super) fn listed(self, change: &Object) -> Option<Object> {
        let mut value: Value = serde_json::from_str(&change.value).ok()?;
        self.trim(&mut value);
        Some(Object {
            value: value.to_string().into(),
            ..change.clone()
        })
    }
}
