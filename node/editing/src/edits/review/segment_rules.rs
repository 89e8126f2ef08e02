//! Typed edits of a segment's rules, which have conditions but no name and no result.

use pennon_client::api::{self, TargetingEdit};
use pennon_evaluator::document::{Document, Segment, SegmentRule};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::Kind;
use serde_json::Value;

use super::Editor;
use crate::edits::conditions::{self, Conditions};
use crate::edits::positions::NamedRules;
use crate::edits::targeting::{already_has, insert};
use crate::edits::typed::{check_all_taken, required};
use crate::edits::{EditError, Edited, invalid, note};
use crate::stored;

impl Editor {
    /// Adding a rule creates a missing segment.
    pub fn segment_rule(&self, edit: api::SegmentRuleEdit) -> Result<api::Preview, EditError> {
        let object = self.object(Kind::Segment, Some(&edit.environment), &edit.segment)?;
        let written = stored::value(&self.view, &object);
        let mut notes = Vec::new();
        let mut segment = match &written {
            Value::Null if edit.edit.op != "add_rule" => return Err(EditError::Missing(object)),
            Value::Null => {
                notes.push(note(format!("this creates the {object}")));
                Segment::default()
            }
            written => Segment::from_json(written)?,
        };
        let named = named_by_position(&edit.edit, &segment.rules);
        apply(edit.edit, &mut segment.rules, &mut notes)?;
        let values = vec![(object, segment.to_json_like(&written))];
        let mut preview = self.review(Edited { values, notes })?;
        preview.named_rules = named.fingerprint();
        Ok(preview)
    }
}

/// The order of a segment's rules decides nothing, so only the rule that is edited counts.
fn named_by_position(given: &TargetingEdit, rules: &[SegmentRule]) -> NamedRules {
    let mut named = NamedRules::default();
    if let Some(Ok(position @ 1..)) = given.rule.as_deref().map(str::parse::<usize>)
        && let Some(rule) = rules.get(position - 1)
    {
        named.add(None, &rule.when);
    }
    named
}

fn apply(
    mut given: TargetingEdit,
    rules: &mut Vec<SegmentRule>,
    notes: &mut Vec<Warning>,
) -> Result<(), EditError> {
    let count = rules.len();
    let mut named = || {
        let rule = required(&mut given.rule, "rule")?;
        (0..count)
            .find(|at| rule.parse() == Ok(at + 1))
            .ok_or(EditError::UnknownRule(rule))
    };
    match given.op.as_str() {
        "add_rule" => {
            let when = conditions::read_new(required(&mut given.when, "when")?, notes)?;
            let position = given.position.take().unwrap_or(count + 1);
            let is_equal = |rule: &SegmentRule| {
                rule.rollout.is_none() && conditions::are_same(&rule.when, &when)
            };
            match rules.iter().position(is_equal) {
                Some(at) => notes.push(already_has(at)),
                None => insert(rules, build!(SegmentRule { when }), position)?,
            }
        }
        "change_rule" => {
            let rule = &mut rules[named()?];
            let conditions = required(&mut Conditions::take(&mut given, notes)?, "when")?;
            notes.extend(conditions.apply(&mut rule.when)?);
        }
        "move_rule" => {
            let rule = rules.remove(named()?);
            insert(rules, rule, required(&mut given.position, "position")?)?;
        }
        "remove_rule" => _ = rules.remove(named()?),
        op => {
            return Err(invalid(format!(
                "unknown op {op:?}; allowed: add_rule, change_rule, move_rule, remove_rule"
            )));
        }
    }
    check_all_taken(&given)
}
