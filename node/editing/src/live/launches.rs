//! New rules that wait for `$now`. They move nobody yet, so a review of the present would pass them.

use std::collections::BTreeMap;

use pennon_evaluator::document::{Clause, Document, Rule, Segment};
use pennon_evaluator::{NOW, Op};
use pennon_raft_store::command::{CompiledChange, Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use serde_json::Value;

use super::objects_of;
use crate::lint::Objects;
use crate::movers::bound_ms;
use crate::stored;

/// A changed policy or segment with such rules.
pub(super) struct Launch<'c> {
    pub(super) change: &'c CompiledChange,
    /// When the first of them begins to match.
    pub(super) starts_ms: u64,
    /// Its value without the conditions for which they wait.
    pub(super) started: Value,
}

pub(super) fn find<'c>(
    [before, after]: [&Machine; 2],
    compiled: &'c [CompiledChange],
    now_ms: u64,
) -> BTreeMap<ObjectId, Launch<'c>> {
    let mut launches = BTreeMap::new();
    for change in compiled {
        let mut objects = objects_of(&change.environment, &change.key);
        // A long list of keys is parsed only if a rule may test the time.
        objects.retain(|object| {
            let may_wait = |text: &str| text.contains(NOW) || text.contains("\\u0024");
            object.kind() != Kind::Flag && after.text(object).is_some_and(may_wait)
        });
        for object in objects {
            let found = match object.kind() {
                Kind::Policy => of_policy([before, after], &object, now_ms),
                _ => of_segment([before, after], &object, now_ms),
            };
            if let Some((starts_ms, started)) = found {
                launches.insert(
                    object,
                    Launch {
                        change,
                        starts_ms,
                        started,
                    },
                );
            }
        }
    }
    launches
}

fn of_policy(
    [before, after]: [&Machine; 2],
    object: &ObjectId,
    now_ms: u64,
) -> Option<(u64, Value)> {
    let mut policy = stored::served_policy(after, object)?;
    // Enabling a flag launches all of its rules.
    let served = stored::served_policy(before, object).filter(|old| old.enabled);
    let served = served.map_or(Vec::new(), |old| old.rules);
    let is_served = |rule: &Rule| {
        served
            .iter()
            .any(|old| old.when == rule.when && old.serve == rule.serve)
    };
    let new = policy.rules.iter_mut().filter(|rule| !is_served(rule));
    let starts_ms = new.filter_map(|rule| start(&mut rule.when, now_ms)).min()?;
    Some((starts_ms, policy.to_json()))
}

fn of_segment(
    [before, after]: [&Machine; 2],
    object: &ObjectId,
    now_ms: u64,
) -> Option<(u64, Value)> {
    let mut segment: Segment = stored::document(after, object)?;
    let served = before
        .text(object)
        .and_then(stored::segment_rules)
        .map_or(Vec::new(), |old| old.rules);
    let new = segment
        .rules
        .iter_mut()
        .filter(|rule| !served.contains(rule));
    let starts_ms = new.filter_map(|rule| start(&mut rule.when, now_ms)).min()?;
    Some((
        starts_ms,
        segment.to_json_like(&stored::value(after, object)),
    ))
}

/// Removes the conditions for which a rule waits, and returns when the last of them holds.
fn start(when: &mut Vec<Clause>, now_ms: u64) -> Option<u64> {
    let start_ms = when
        .iter()
        .filter_map(|clause| awaited_ms(clause, now_ms))
        .max()?;
    when.retain(|clause| awaited_ms(clause, now_ms).is_none());
    Some(start_ms)
}

/// The future time from which a condition holds.
fn awaited_ms(clause: &Clause, now_ms: u64) -> Option<u64> {
    if !clause.is_on_clock() {
        return None;
    }
    let bounds = clause.values.iter().filter_map(bound_ms);
    let start_ms = match (clause.op, clause.negate) {
        (Op::After | Op::Gt | Op::Gte, false) => bounds.min(),
        (Op::Before | Op::Lt | Op::Lte, true) => bounds.max(),
        _ => None,
    };
    u64::try_from(start_ms?).ok().filter(|ms| *ms > now_ms)
}
