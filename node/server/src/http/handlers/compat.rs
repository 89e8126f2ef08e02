//! Responses for the CLIs of earlier releases.

use http::header::USER_AGENT;
use pennon_raft_store::command::Kind;
use pennon_raft_store::level::{APPLIED_FILES, KILL_SWITCHES, PROJECTS, SERVICES};
use pennon_raft_store::machine::{Machine, Object};
use serde_json::Value;

use crate::http::framework::call::Call;

/// The fields of a rollout in release 0.2.0, and those that 0.3.0 and 0.4.0 added. 0.5.0 added none.
const ROLLOUT_FIELDS: [&str; 3] = [
    "steps every_seconds variant metric min_subjects query max control",
    "guards failures hold_max_seconds bucket_by rule from_percent",
    "canary",
];

/// The fields of an experiment in release 0.4.0, and those that 0.5.0 added.
const EXPERIMENT_FIELDS: [&str; 2] = [
    "flag control metrics min_subjects description cuped_seconds target_effect late_seconds one_time \
     per_unit until_ms excludes_history stopped_version shipped phases removed_rules",
    "stop_early auto_end auto_ends_ms",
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
    // These lack only watermarks, which describe events that no backup has, and the records of applied files.
    match agent {
        "pennon-client/0.6.0" => return Some(APPLIED_FILES - 1),
        "pennon-client/0.4.0" => return Some(KILL_SWITCHES),
        "pennon-client/0.5.0" => return Some(SERVICES),
        _ => {}
    }
    if agent != "pennon-client/0.3.0" || view.level() <= PROJECTS {
        return None;
    }
    tracing::warn!(
        "a backup for the CLI of 0.3.0 lacks the data of later releases; upgrade that CLI"
    );
    Some(PROJECTS)
}

/// The fields that the caller can read, if it is a CLI up to release 0.5.0. Later ones skip unknown fields.
#[derive(Clone, Copy)]
pub(super) struct KnownFields {
    /// Where they are in the value.
    pointer: &'static str,
    names: &'static [&'static str],
}

impl KnownFields {
    pub(super) fn of(call: &Call, kind: Kind) -> Option<Self> {
        let agent = call.header(USER_AGENT.as_str()).ok()??;
        let (pointer, names) = match (kind, agent.strip_prefix("pennon-client/")?) {
            (Kind::Pending, _) if is_release_0_2(call) => ("/rollout", &ROLLOUT_FIELDS[..1]),
            (Kind::Pending, "0.3.0") => ("/rollout", &ROLLOUT_FIELDS[..2]),
            (Kind::Pending, "0.4.0" | "0.5.0") => ("/rollout", &ROLLOUT_FIELDS[..]),
            (Kind::Experiment, "0.4.0") => ("", &EXPERIMENT_FIELDS[..1]),
            (Kind::Experiment, "0.5.0") => ("", &EXPERIMENT_FIELDS[..]),
            _ => return None,
        };
        Some(Self { pointer, names })
    }

    /// Removes the later fields; that CLI refuses or misreads a whole value for one of them.
    ///
    /// This is for lists and the results of actions. An approver reads the single change, and must not be shown a part of it.
    pub(super) fn trim(self, value: &mut Value) {
        if let Some(Value::Object(fields)) = value.pointer_mut(self.pointer) {
            let known = || self.names.iter().flat_map(|names| names.split(' '));
            fields.retain(|name, _| known().any(|known| known == name));
        }
    }

    /// An object as that CLI can list it; `None` if it cannot be parsed, and is listed as it is stored.
    pub(super) fn listed(self, object: &Object) -> Option<Object> {
        let mut value: Value = serde_json::from_str(&object.value).ok()?;
        self.trim(&mut value);
        Some(Object {
            value: value.to_string().into(),
            ..object.clone()
        })
    }
}
