//! Reads the history for one webhook, and notices what its retention has removed.

use std::collections::BTreeMap;
use std::io;

use pennon_editing::present::diff;
use pennon_evaluator::{Version, document};
use pennon_raft_store::changes::{Changes, Line};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::Webhook;
use serde_json::Value;

use super::events::{self, Entry, Format};
use super::projects;
use crate::core::served_history;

/// Versions read at a time.
const WINDOW: u64 = 64;

pub(super) struct Page {
    /// Oldest first, and in the same order on every node.
    pub(super) lines: Vec<Entry>,
    /// The last version that it covers.
    pub(super) until: u64,
    /// Whether the history now begins after the versions that were asked for.
    pub(super) is_trimmed: bool,
}

/// Reads the next versions after `after`.
pub(super) fn page(
    view: &Machine,
    changes: &Changes,
    after: u64,
    latest: u64,
    webhook: &Webhook,
) -> io::Result<Page> {
    let mut until = latest.min(after + WINDOW);
    let lines = read(view, changes, after, until, webhook)?;
    if lines.is_empty() && until < latest {
        until = end_of_gap(changes, until, latest)?;
    }
    // Some versions have no lines. So a loss needs that nothing older is left, and more than one such version after
    // the whole history has expired.
    let older = changes.lines(None, Version::new(after + 2), 1)?;
    Ok(Page {
        lines,
        until,
        is_trimmed: older.is_empty() && latest > after + 1,
    })
}

/// The last version before the first line after `after`. A recovery skips billions of versions.
fn end_of_gap(changes: &Changes, after: u64, latest: u64) -> io::Result<u64> {
    let (mut empty, mut end) = (after, latest + 1);
    while end - empty > 1 {
        let middle = empty.midpoint(end);
        match changes.lines(None, Version::new(middle + 1), 1)?.first() {
            Some(line) if line.change.version.get() > after => end = middle,
            _ => empty = middle,
        }
    }
    Ok(empty)
}

/// The lines of the versions after `after` up to `until`.
pub(super) fn read(
    view: &Machine,
    changes: &Changes,
    after: u64,
    until: u64,
    webhook: &Webhook,
) -> io::Result<Vec<Entry>> {
    let (mut lines, mut before) = (Vec::new(), Version::new(until + 1));
    while before.is_some_and(|before| before.get() > after + 1) {
        let page = changes.lines(None, before, (until - after) as usize)?;
        before = page.last().map(|line| line.change.version);
        lines.extend(
            page.into_iter()
                .filter(|line| line.change.version.get() > after),
        );
    }
    lines.sort_by(|a, b| {
        (a.change.version, &a.change.object).cmp(&(b.change.version, &b.change.object))
    });
    let format = Format::of(webhook);
    // A large value is rebuilt from the next one, so the newest comes first.
    let entries = lines.into_iter().rev().map(|line| {
        let kind = line.change.object.kind();
        // The end of a rollout changes its policy, and does not delete that.
        let is_deleted = line.change.value.is_none() && !line.omits_value && kind != Kind::Overlay;
        let is_enabled = match kind {
            Kind::Overlay => {
                let policy = line.change.object.sibling(Kind::Policy);
                let then = changes.as_of(&policy, line.change.version)?;
                let now = || Some(view.object(&policy)?.value.clone());
                then.map_or_else(now, |then| then.value)
            }
            // The line omits a large value, and such a flag has the most customers.
            Kind::Policy => changes.resolve(line.clone())?.value,
            _ => None,
        };
        let is_enabled = is_enabled.and_then(|text| document::is_enabled(&text));
        let diff = match is_enabled {
            _ if format == Format::Json || is_deleted || !events::is_change(kind) => Vec::new(),
            Some(is_on) => diff_of(view, changes, &line)?.unwrap_or_else(|| {
                let state = if is_on { "on" } else { "off" };
                vec![format!(
                    "It is {state}. Its differences are too large or too old to list"
                )]
            }),
            None => diff_of(view, changes, &line)?.unwrap_or_default(),
        };
        let mut change = match kind {
            Kind::Pending | Kind::Token => changes.resolve(line)?,
            _ => line.change,
        };
        if is_deleted && kind == Kind::Token {
            change.value = changes.replaced_by(&change)?.and_then(|last| last.value);
        }
        Ok(Entry {
            is_selected: projects::selects(webhook, view, changes, &change)?,
            change,
            is_deleted,
            is_enabled,
            diff,
        })
    });
    let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
    entries.reverse();
    Ok(entries)
}

/// `None` if a value is large or no longer retained. Of new objects, only a policy or a segment says who is affected.
fn diff_of(view: &Machine, changes: &Changes, line: &Line) -> io::Result<Option<Vec<String>>> {
    let change = &line.change;
    if !line.is_large()
        && let Some([before, after]) = served_history::around(view, changes, change)?
    {
        let policy = change.object.sibling(Kind::Policy);
        return Ok(Some(diff::in_view(view, &policy, &before, &after).lines));
    }
    if change.object.kind() == Kind::Overlay {
        return Ok(None);
    }
    let value = |line: &Line| {
        serde_json::from_str::<Value>(line.change.value.as_deref().filter(|_| !line.is_large())?)
            .ok()
    };
    let before = match change.previous {
        None => matches!(
            change.object.kind(),
            Kind::Policy | Kind::Segment | Kind::PartialKillSwitch
        )
        .then_some(Value::Null),
        Some(previous) => {
            let older = changes.line_before(&change.object, Some(change.version))?;
            older
                .as_ref()
                .filter(|one| one.change.version == previous)
                .and_then(value)
        }
    };
    let values = before.zip(value(line));
    Ok(values.map(|(before, after)| diff::in_view(view, &change.object, &before, &after).lines))
}

/// Finds the changes that the limit per object has removed: a line then follows a version that was never read.
pub(super) struct Continuity {
    /// It knows every line after this version.
    since: u64,
    latest: BTreeMap<ObjectId, Version>,
}

impl Continuity {
    pub(super) fn after(since: u64) -> Self {
        Self {
            since,
            latest: BTreeMap::new(),
        }
    }

    /// Takes the lines of the next version, and returns the earliest version that they may reveal as missing. A line names
    /// only the change before it, so any version since the last one that was read can be.
    pub(super) fn missing(&mut self, lines: &[Entry], webhook: &Webhook) -> Option<u64> {
        let missing = lines
            .iter()
            .filter(|line| events::may_concern(&line.change.object, webhook))
            .filter_map(|line| {
                let change = &line.change;
                let read = self.latest.insert(change.object.clone(), change.version);
                let previous = change.previous.filter(|one| Some(*one) != read)?;
                let is_missing = previous.get() > self.since && previous < change.version;
                (is_missing && line.is_selected).then(|| read.map_or(self.since, Version::get) + 1)
            });
        missing.min()
    }
}
