//! Says what is wrong and what to do. A node runs these checks for `pennon doctor` and the console.

pub mod clients;
pub mod optional_attributes;
mod webhooks;

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::{EventStatus, Finding, PrecedingChange};
use pennon_evaluator::document::Policy;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_raft_store::command::{Change, Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{LostKillSwitch, Obstacle, PendingChange, PendingState};

pub use self::webhooks::{webhook_problems, webhooks};
use crate::kinds::KINDS;
use crate::lapses;
use crate::lint::{Objects, Write};
use crate::present::flag::timestamp;
use crate::present::title;
use crate::present::words::counted;
use crate::time::in_words;

const CHANGES_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Good,
    /// The check could not be made.
    Unknown,
    Warning,
    /// It makes `pennon doctor` fail, so a new finding is at most a warning.
    Bad,
}

impl Severity {
    pub fn word(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Bad => "bad",
        }
    }

    pub fn of(finding: &Finding) -> Self {
        let mut known = [Self::Good, Self::Warning, Self::Bad].into_iter();
        known
            .find(|one| one.word() == finding.severity)
            .unwrap_or(Self::Unknown)
    }

    pub fn finding(self, check: &str, text: impl Into<String>) -> Finding {
        build!(Finding {
            check: check.into(),
            severity: self.word().into(),
            text: text.into()
        })
    }
}

fn or_good(found: Vec<Finding>, check: &str, text: String) -> Vec<Finding> {
    if found.is_empty() {
        vec![Severity::Good.finding(check, text)]
    } else {
        found
    }
}

/// The probable mistakes in a stored object.
fn of_object(stored: &dyn Objects, object: &ObjectId) -> Vec<Finding> {
    let write = stored.text(object).map(|value| Write {
        object,
        value,
        previous: Some(value),
    });
    let warnings = write.iter().flat_map(|write| write.warnings(stored));
    let findings = warnings.map(
        |Warning {
             code,
             pointer,
             message,
             ..
         }| {
            let separator = if pointer.is_empty() { "" } else { ": " };
            let mut finding = Severity::Warning.finding(
                "policies",
                format!("{object} {pointer}{separator}{message} [{code}]"),
            );
            finding.environment = object.environment().map(ToString::to_string);
            finding.flag =
                matches!(object.kind(), Kind::Flag | Kind::Policy).then(|| object.key().into());
            finding
        },
    );
    findings.collect()
}

/// Completes the results of [`StoredWarnings::of`].
pub fn policies(found: Vec<Finding>) -> Vec<Finding> {
    or_good(found, "policies", "no warnings in stored policies".into())
}

/// The probable mistakes in stored objects. Those of an environment are kept until it or a shared object changes.
#[derive(Default)]
pub struct StoredWarnings {
    /// Each with the revisions of the shared objects and of its own.
    by_scope: BTreeMap<Option<EnvironmentKey>, ([Revision; 2], Vec<Finding>)>,
    /// That of the shared objects, which every scope needs, at one version.
    shared: (Version, Revision),
}

/// Changes with every write of some objects: a put raises the version, and a deletion lowers the count.
#[derive(Clone, Copy, Default, PartialEq)]
struct Revision {
    count: usize,
    version: Version,
}

impl Revision {
    fn of(view: &Machine, scope: Option<&EnvironmentKey>) -> Self {
        let mut revision = Self::default();
        for kind in checked_kinds(scope) {
            for (_, object) in view.objects(kind, scope, None) {
                revision.count += 1;
                revision.version = revision.version.max(object.version);
            }
        }
        revision
    }
}

fn checked_kinds(scope: Option<&EnvironmentKey>) -> impl Iterator<Item = Kind> {
    let checked = KINDS.iter().filter(move |spec| {
        spec.exported && !spec.is_admin_only() && spec.kind.is_scoped() == scope.is_some()
    });
    checked.map(|spec| spec.kind)
}

impl StoredWarnings {
    /// Those of an environment's objects, or of the shared ones that every writer may see.
    pub fn of(&mut self, view: &Machine, scope: Option<EnvironmentKey>) -> &[Finding] {
        if self.shared.0 != view.version() {
            self.shared = (view.version(), Revision::of(view, None));
            self.by_scope.retain(|scope, _| {
                scope
                    .as_ref()
                    .is_none_or(|key| view.compiled(key).is_some())
            });
        }
        let own = scope.as_ref().map(|key| Revision::of(view, Some(key)));
        let revisions = [self.shared.1, own.unwrap_or_default()];
        let (known, findings) = self.by_scope.entry(scope.clone()).or_default();
        if *known != revisions {
            *known = revisions;
            *findings = of_scope(view, scope.as_ref());
        }
        findings
    }
}

fn of_scope(view: &Machine, scope: Option<&EnvironmentKey>) -> Vec<Finding> {
    let objects = checked_kinds(scope).flat_map(|kind| view.objects(kind, scope, None));
    let own = scope.map(|key| ObjectId::environment_object(key.shared()));
    let ids = objects
        .map(|(id, _)| id)
        .filter(|id| id.kind() != Kind::Environment);
    ids.chain(&own).flat_map(|id| of_object(view, id)).collect()
}

/// Evicted events and stalled sinks, by environment.
pub fn events(all: &[(&str, EventStatus)]) -> Vec<Finding> {
    let mut found = Vec::new();
    for (environment, status) in all {
        for text in &status.warnings {
            let mut finding = Severity::Warning.finding("events", format!("{environment}: {text}"));
            finding.environment = Some(environment.to_string());
            found.push(finding);
        }
    }
    let retained: u64 = all.iter().map(|(_, status)| status.retained).sum();
    let evicted: u64 = all.iter().map(|(_, status)| status.evicted).sum();
    or_good(
        found,
        "events",
        format!("events: {retained} stored, {evicted} expired"),
    )
}

/// The step of a rollout that subjects get now.
fn served_step(view: &Machine, change: &PendingChange) -> Option<String> {
    change.started_rollout()?;
    let policy = crate::stored::policy(view, &change.objects().next()?)?;
    if !policy.enabled {
        return None;
    }
    change.step_name()
}

/// The pending changes that do not go ahead by themselves. A lapsed one gets the command that repeats it.
pub fn releases(
    view: &Machine,
    mut all: Vec<(&str, &PendingChange)>,
    environment: Option<&str>,
    now_ms: u64,
) -> Vec<Finding> {
    if let Some(wanted) = environment {
        all.retain(|(_, one)| {
            one.environments.is_empty() || one.environments.iter().any(|name| name == wanted)
        });
    }
    let found = all.iter().filter_map(|(key, change)| {
        let (obstacle, why) = change.obstacle(now_ms)?;
        let (severity, remedy) = match obstacle {
            Obstacle::Blind => (
                Severity::Bad,
                format!("Repair the guard's source, or: pennon pending cancel {key}"),
            ),
            Obstacle::Suspended if change.suspended_by_recovery => (
                Severity::Warning,
                "Cancel the changes that were cancelled since the backup. \
                 Then, as an admin: pennon pending resume --recovered"
                    .into(),
            ),
            Obstacle::Suspended if let Some(step) = served_step(view, change) => (
                Severity::Warning,
                format!(
                    "It stays at {step}, and its flag is on. Cancel it, or: \
                     pennon pending resume {key}"
                ),
            ),
            Obstacle::Suspended => (
                Severity::Warning,
                format!(
                    "Cancel it, or resume it once its flag has no kill switch: \
                     pennon pending resume {key}"
                ),
            ),
            Obstacle::Lapsed => {
                let remedy = lapses::remedy(view, key, change, now_ms);
                (
                    Severity::Warning,
                    format!("{remedy}. To dismiss this: pennon pending cancel {key}"),
                )
            }
            _ => (Severity::Warning, format!("See: pennon pending get {key}")),
        };
        let mut text = format!(
            "{key} ({}) is {}: {why}",
            change.summary(),
            obstacle.as_str()
        );
        if matches!(obstacle, Obstacle::Lapsed) {
            text += &format!(". {}", lapses::consequence(view, change));
        }
        let mut finding = severity.finding("releases", text).with_remedy(remedy);
        finding.pending = Some(key.to_string());
        sum_up(&mut finding, view, change, obstacle);
        Some(finding)
    });
    let open = all
        .iter()
        .filter(|(_, change)| change.state.is_open())
        .count();
    or_good(
        found.collect(),
        "releases",
        format!("pending changes: {open} open, none stuck"),
    )
}

/// Adds what the console shows first: the flag, one sentence, who and when.
fn sum_up(finding: &mut Finding, view: &Machine, change: &PendingChange, obstacle: Obstacle) {
    let objects = Vec::from_iter(change.objects());
    if let [policy] = &objects[..]
        && policy.kind() == Kind::Policy
    {
        finding.flag = Some(policy.key().into());
        finding.environment = policy.environment().map(ToString::to_string);
    }
    let what = match change.rollout {
        Some(_) => "The rollout".into(),
        None => format!("The change \"{}\"", title::short(view, change)),
    };
    let state = match obstacle {
        Obstacle::Blind => "waits, because its guard has no data",
        Obstacle::Held => "waits for its guard",
        Obstacle::Suspended => "is suspended until someone resumes it",
        Obstacle::Lapsed => "has lapsed, and will not go ahead",
        _ if change.state == PendingState::Paused => "is overdue, and still paused",
        _ => "is overdue, and still awaits approval",
    };
    finding.summary = Some(format!("{what} {state}."));
    let mut events = change.timeline.iter();
    let cause = events.rfind(|one| one.event == obstacle.as_str());
    if let Some(event) = cause.or(change.timeline.first()) {
        finding.by = Some(event.by.clone());
        finding.at = Some(timestamp(event.at_ms).to_string());
    }
}

/// A kill switch that a recovery has lost, unless its policy was written since.
pub fn lost_kill_switch(
    lost: &LostKillSwitch,
    policy: &Policy,
    version: Version,
) -> Option<Finding> {
    let LostKillSwitch {
        environment,
        flag,
        record,
        ..
    } = lost;
    if version.get() > lost.reported_at || !policy.enabled {
        return None;
    }
    let text =
        format!("{flag} is on in {environment}, but in the replaced cluster it was {record}");
    let mut finding = Severity::Warning.finding("recovery", text);
    finding.environment = Some(environment.clone());
    finding.flag = Some(flag.clone());
    finding.summary = Some("It was turned off before the recovery, and is on now.".into());
    Some(finding.with_remedy(format!(
        "Repeat it: pennon flag disable {flag} --env {environment} --reason TEXT"
    )))
}

/// Exits cannot tell a bad flag from a bad deploy, so this blames none of the changes.
pub fn restarting(
    view: &Machine,
    environment: &EnvironmentKey,
    service: &str,
    since_ms: u64,
    changes: &[Change],
) -> Finding {
    let text = format!(
        "environment {environment}: {service} keeps restarting since {}, after {} to what it reads",
        in_words(since_ms),
        counted(changes.len(), "change")
    );
    let listed = changes.iter().map(|change| {
        let reason = change
            .origin
            .reason
            .as_deref()
            .map_or(String::new(), |text| format!(" ({text})"));
        let later = view
            .object(&change.object)
            .filter(|now| now.version > change.version);
        let later = later.map_or(String::new(), |now| {
            format!(
                ", changed again by {} at {}",
                now.updated_by,
                in_words(now.updated_ms)
            )
        });
        build!(PrecedingChange {
            version: change.version.get(),
            text: format!(
                "{}, by {} at {}{reason}{later}",
                change.object,
                change.origin.actor,
                in_words(change.time_ms)
            ),
            undo: undo_command(view, change)
        })
    });
    let mut finding = Severity::Warning.finding("restarts", text);
    finding.environment = Some(environment.to_string());
    finding.summary = Some(format!(
        "{service} keeps restarting after a change to what it reads."
    ));
    finding.at = Some(timestamp(since_ms).to_string());
    // One command cancels all steps of a rollout.
    let mut commands = BTreeSet::new();
    finding.changes = Some(
        listed
            .filter(|one| commands.insert(one.undo.clone()))
            .take(CHANGES_MAX)
            .collect(),
    );
    finding.with_remedy(format!(
        "A deploy or a failed dependency looks the same, so check its logs first. \
         If your role cannot undo, use pennon flag disable. All changes: pennon audit --env {environment}"
    ))
}

fn undo_command(view: &Machine, change: &Change) -> String {
    let version = change.version.get();
    let mut rollouts = view
        .pending_on(&change.object)
        .filter(|(_, one)| one.started_rollout().is_some());
    if let Some((key, _)) =
        rollouts.find(|(_, one)| one.timeline.iter().any(|event| event.version == version))
    {
        return format!("pennon pending cancel {key}");
    }
    let scope = change
        .object
        .environment()
        .map_or(String::new(), |key| format!(" --env {key}"));
    format!(
        "pennon undo {version} --key {}{scope}",
        shell_word(change.object.key())
    )
}

fn shell_word(text: &str) -> String {
    match text
        .chars()
        .all(|c| c.is_alphanumeric() || "_-./:@".contains(c))
    {
        true => text.into(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
