//! Reads from the history what an environment was at a time. What may have been trimmed is refused, never guessed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use pennon_client::api;
use pennon_editing::earlier::{Earlier, EarlierPolicy, concerns, is_only_named};
use pennon_editing::edits::files::is_applied;
use pennon_evaluator::document::is_enabled;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey, Version};
use pennon_raft_store::changes::Changes;
use pennon_raft_store::command::{Change, Kind, ObjectId};
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::values::KillSwitch;

use super::history::{self, AsOf, is_whole};
use super::preview::{invalid, visible_environment};
use crate::http::framework::call::Call;
use crate::http::framework::parse;
use crate::http::framework::problem::Problem;

/// Lines of the history that are read at a time.
const CHUNK: usize = 1_000;

/// A point in the history.
#[derive(Clone, Copy, Debug)]
pub(super) enum Point {
    /// In Unix milliseconds, by the leader's clock.
    Time(u64),
    Version(Version),
}

impl Point {
    /// Whether a change had happened by then.
    fn includes(self, version: Version, time_ms: u64) -> bool {
        match self {
            Self::Time(ms) => time_ms <= ms,
            Self::Version(last) => version <= last,
        }
    }
}

/// The environment before the period that is to be undone, and what a partial undo leaves out.
pub(super) async fn before_period(
    call: &Call,
    view: &MachineView,
    since: &api::UndoSinceEdit,
) -> Result<(Earlier, Vec<Warning>), Problem> {
    let environment = EnvironmentKey::try_from(since.environment.as_str()).map_err(invalid)?;
    let settings = ObjectId::environment_object(environment.shared());
    if !call.caller.may_see(&settings) {
        return Err(Problem::forbidden(format!(
            "the token does not cover {environment}"
        ))); // I12
    }
    view.object(&settings)
        .ok_or_else(|| Problem::missing(&settings))?;
    let point = match (&since.time, since.version.and_then(Version::new)) {
        (Some(time), None) => Point::Time(parse::moment(time).map_err(invalid)?),
        (None, Some(version)) => Point::Version(version),
        _ => return Err(invalid("give either a time or a version")),
    };
    let (earlier, losses) = as_far_as_retained(call, view, environment, point).await?;
    match since.partial {
        Some(true) => Ok((
            earlier,
            losses
                .into_iter()
                .map(|loss| Code::NotRetained.warning(loss.text))
                .collect(),
        )),
        _ => Ok((whole(earlier, losses)?, Vec::new())),
    }
}

/// A part of the period that the history no longer has.
struct Loss {
    problem: Problem,
    text: String,
}

fn whole(earlier: Earlier, losses: Vec<Loss>) -> Result<Earlier, Problem> {
    losses
        .into_iter()
        .next()
        .map_or(Ok(earlier), |loss| Err(loss.problem))
}

/// The policy or the definition to go back to.
pub(super) async fn policy(
    call: &Call,
    view: &MachineView,
    edit: &api::UndoToEdit,
) -> Result<EarlierPolicy, Problem> {
    let object = match edit.environment.as_str() {
        "" => ObjectId::new(Kind::Flag, None, &edit.flag),
        name => ObjectId::new(
            Kind::Policy,
            Some(visible_environment(call, view, name)?),
            &edit.flag,
        ),
    };
    let object = object.map_err(invalid)?;
    let version = Version::new(edit.version).filter(|version| *version <= view.version());
    let version = version.ok_or_else(|| invalid("that version is in the future"))?;
    let view = view.clone();
    let found = call.core()?.consult(move |changes| {
        let then = match AsOf::find(changes, &view, &object, version)? {
            AsOf::There(_, then) => then,
            missing => return Ok(Err(missing.problem(&object, version))),
        };
        let mut kill_switch = None;
        // Most policies never had a record, which a trimmed history cannot tell from one that is gone.
        if object.kind() == Kind::Policy
            && let AsOf::There(_, record) =
                AsOf::find(changes, &view, &object.sibling(Kind::KillSwitch), version)?
        {
            kill_switch = Some(record.value);
        }
        Ok(Ok(EarlierPolicy {
            value: then.value,
            written_at: then.version,
            kill_switch,
        }))
    });
    found.await.map_err(|why| Problem::unread(&why))?
}

/// The environment at a point.
pub(super) async fn at(
    call: &Call,
    view: &MachineView,
    environment: EnvironmentKey,
    point: Point,
) -> Result<Earlier, Problem> {
    let (earlier, losses) = as_far_as_retained(call, view, environment, point).await?;
    whole(earlier, losses)
}

async fn as_far_as_retained(
    call: &Call,
    view: &MachineView,
    environment: EnvironmentKey,
    point: Point,
) -> Result<(Earlier, Vec<Loss>), Problem> {
    let core = call.core()?;
    let is_future = match point {
        Point::Time(ms) => ms > core.sharing.time_ms() + super::pending::SKEW_MAX_MS,
        Point::Version(version) => version > view.version(),
    };
    if is_future {
        return Err(invalid(
            "that time or version is in the future; the flag's pending changes show what is scheduled",
        ));
    }
    let view = view.clone();
    let found = core.consult(move |changes| read(changes, &view, environment, point));
    found.await.map_err(|why| Problem::unread(&why))
}

fn read(
    changes: &Changes,
    view: &MachineView,
    environment: EnvironmentKey,
    point: Point,
) -> io::Result<(Earlier, Vec<Loss>)> {
    let mut written = BTreeSet::new();
    let (mut disables, mut was_on) = (BTreeMap::new(), BTreeSet::new());
    let reached = walk_back(changes, view, point, |change| {
        let object = &change.object;
        if object.kind() == Kind::Policy
            && concerns(object, &environment)
            && !was_on.contains(object)
        {
            match change.value.as_deref().and_then(is_enabled) {
                Some(false) => drop(disables.insert(object.clone(), as_record(change))),
                _ => drop(was_on.insert(object.clone())),
            }
        }
        written.extend(concerns(&change.object, &environment).then(|| change.object.clone()));
    })?;
    let horizon = changes
        .horizon()?
        .filter(|horizon| point.includes(horizon.version, horizon.time_ms));
    let reached = reached.max(horizon.map(|horizon| horizon.version));
    let mut losses = Vec::new();
    let settings = ObjectId::environment_object(environment.shared());
    let mut version = match (point, reached) {
        (Point::Version(version), _) | (_, Some(version)) => version,
        (Point::Time(_), None) => Version::ZERO,
    };
    if reached.is_none() && !is_whole(changes, view, &changes.extent(&settings)?, version)? {
        let refused = AsOf::NotRetained(None).problem(&settings, version);
        let why = "the history does not reach back that far";
        losses.push(Loss {
            problem: refused.reworded(format!("{why}; the setting `history` controls retention")),
            text: format!("{why}, so what was deleted before it begins does not come back"),
        });
        // The objects themselves say whether they have changed since.
        for (object, now) in view
            .all_objects()
            .filter(|(object, _)| concerns(object, &environment))
        {
            if point.includes(now.version, now.updated_ms) {
                version = version.max(now.version);
                continue;
            }
            written.insert(object.clone());
            let last = changes.spared(object)?.lines.pop().map(|line| line.change);
            if let Some(last) = last.filter(|last| point.includes(last.version, last.time_ms)) {
                version = version.max(last.version);
            }
        }
    }
    let mut changed = BTreeMap::new();
    let mut trimmed = Vec::new();
    for object in written {
        let then = match AsOf::find(changes, view, &object, version)? {
            AsOf::There(written_at, then) => Some((written_at, then.value.to_string().into())),
            AsOf::Deleted(_) | AsOf::Never => None,
            AsOf::NotRetained(oldest) if is_only_named(&object) => {
                let above = oldest.and_then(|oldest| oldest.checked_add(1));
                let first = changes.lines(Some(&object), above, 1)?.pop();
                // If it was created in the period, an earlier one of its name had been deleted, and served nobody.
                if first.is_none_or(|line| line.change.previous.is_some()) {
                    trimmed.push(object);
                    continue;
                }
                None
            }
            missing @ AsOf::NotRetained(_) => {
                losses.push(Loss {
                    problem: missing.problem(&object, version),
                    text: format!("the {object} is left alone: its earlier value is gone"),
                });
                continue;
            }
        };
        changed.insert(object, then);
    }
    let earlier = Earlier {
        environment,
        version,
        changed,
        trimmed,
        disables: disables
            .into_iter()
            .filter_map(|(policy, record)| Some((policy, record?)))
            .collect(),
    };
    Ok((earlier, losses))
}

/// `None` for a change from files.
fn as_record(change: &Change) -> Option<KillSwitch> {
    let origin = history::origin(change);
    (!is_applied(&origin)).then(|| {
        build!(KillSwitch {
            by: origin.updated_by,
            at_ms: change.time_ms,
            reason: origin.reason,
            version: change.version.get()
        })
    })
}

/// Visits the changes after a point. Returns the version of the last one before it, if that is retained.
fn walk_back(
    changes: &Changes,
    view: &MachineView,
    point: Point,
    mut visit: impl FnMut(&Change),
) -> io::Result<Option<Version>> {
    let mut below = view.version().checked_add(1);
    loop {
        let lines = changes.lines(None, below, CHUNK)?;
        if lines.is_empty() {
            return Ok(None);
        }
        for change in lines.iter().map(|line| &line.change) {
            if point.includes(change.version, change.time_ms) {
                return Ok(Some(change.version));
            }
            visit(change);
            below = Some(change.version);
        }
    }
}
