//! The edit that marks an attribute as optional, without changing any result.

use pennon_evaluator::document::{Clause, Segment};
use pennon_evaluator::{EnvironmentKey, Op};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;

use crate::shell::argument;
use crate::stored;

/// The command for the first rule of a flag or of its segments that misses the attribute. A split has none.
///
/// Only a rule that compares the attribute is safe, because that already skips every subject without it.
pub fn command(
    view: &Machine,
    environment: &EnvironmentKey,
    flag: &str,
    attribute: &str,
) -> Option<String> {
    let object = ObjectId::policy(environment.clone(), flag);
    let policy = stored::policy(view, &object)?;
    let mut rules = policy.rules.iter().enumerate();
    let in_flag = rules.find(|(_, rule)| misses(&rule.when, attribute));
    let in_flag = in_flag.map(|(at, rule)| {
        let name = rule.id.clone().unwrap_or((at + 1).to_string());
        format!("{} {}", argument(flag), argument(&name))
    });
    let in_segment = |key: String| {
        let id = ObjectId::segment(environment.clone(), key.as_str());
        let segment: Segment = stored::document(view, &id)?;
        let mut rules = segment.rules.iter();
        let at = rules.position(|rule| misses(&rule.when, attribute))?;
        Some(format!("--segment {} {}", argument(&key), at + 1))
    };
    let segments = || stored::segments_below(view, &object).into_iter();
    let rule = in_flag.or_else(|| segments().find_map(in_segment))?;
    let condition = format!("{attribute} exists");
    Some(format!(
        "pennon rule edit {rule} --env {environment} --and {}",
        argument(&condition)
    ))
}

/// Whether the first condition on the attribute compares it, and does not match without it.
fn misses(when: &[Clause], attribute: &str) -> bool {
    let mut own = when.iter();
    let first = own.find(|clause| clause.attribute.as_deref() == Some(attribute));
    first.is_some_and(|clause| clause.op != Op::Exists && !clause.if_missing)
}
