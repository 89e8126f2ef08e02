//! Reads the API's edits of a flag's targeting, and applies them to a state of the cluster.

use std::collections::BTreeMap;

use pennon_client::api::TargetingEdit;
use pennon_evaluator::Code;
use pennon_evaluator::document::{Document, Flag, Policy, Prerequisite, Segment};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{RuleShare, awaits_split, expected_at};
use serde_json::{Value, json};

use super::buckets::Layout;
use super::conditions::{self, Conditions};
use super::percentages::Split;
use super::positions::NamedRules;
use super::review::Editor;
use super::targeting::{Choice, Edit, Targeting, initial_policy};
use super::{EditError, copies, invalid, note, notes};
use crate::managed::Owners;
use crate::present::words::meant;
use crate::rollouts::Running;
use crate::stored;

const EDITS_MAX: usize = 100;

/// Edits of one policy.
pub struct PolicyEdits {
    pub(super) edits: Vec<Edit>,
    pub(super) notes: Vec<Warning>,
}

/// What the edits make of the stored objects.
pub struct Applied {
    /// The new values: of the policy, and of the segments in which an import keeps its percentages.
    pub values: BTreeMap<ObjectId, Value>,
    /// The policy that was edited, if scheduled changes lead to it.
    pub base: Option<Value>,
    pub notes: Vec<Warning>,
    pub named: NamedRules,
}

/// The warning about a scheduled edit without an effect.
pub fn nothing_scheduled() -> Warning {
    let message = "nothing was scheduled: the edit does not change the value at that time";
    Code::NothingScheduled.warning(message.into())
}

pub(super) fn required<T>(field: &mut Option<T>, name: &str) -> Result<T, EditError> {
    field
        .take()
        .ok_or_else(|| invalid(format!("the field {name:?} is required")))
}

pub(super) fn check_all_taken(given: &TargetingEdit) -> Result<(), EditError> {
    let left = json!(given);
    match left
        .as_object()
        .into_iter()
        .flatten()
        .find(|(name, _)| *name != "op")
    {
        Some((name, _)) => Err(invalid(format!(
            "{} does not take the field {name:?}",
            given.op
        ))),
        None => Ok(()),
    }
}

impl PolicyEdits {
    /// Reads the edits of the policy `object`.
    pub fn read(
        editor: &Editor,
        object: &ObjectId,
        given: &[TargetingEdit],
    ) -> Result<Self, EditError> {
        if !(1..=EDITS_MAX).contains(&given.len()) {
            return Err(invalid(format!("give 1 to {EDITS_MAX} edits")));
        }
        let mut read = Self {
            edits: Vec::new(),
            notes: Vec::new(),
        };
        for (edit, number) in given.iter().zip(1..) {
            match read.take(editor, object, edit.clone()) {
                Err(why) if given.len() > 1 => {
                    return Err(invalid(format!("edit {number}: {why}")));
                }
                edit => read.edits.push(edit?),
            }
        }
        Ok(read)
    }

    /// Each operation takes its fields out, so that any that is left was a mistake.
    fn take(
        &mut self,
        editor: &Editor,
        object: &ObjectId,
        mut given: TargetingEdit,
    ) -> Result<Edit, EditError> {
        let view: &Machine = &editor.view;
        let op = given.op.clone();
        let edit = match op.as_str() {
            "add_rule" => Edit::AddRule {
                id: given.id.take(),
                when: conditions::read_new(required(&mut given.when, "when")?, &mut self.notes)?,
                serve: self
                    .choice(&mut given)?
                    .ok_or_else(|| invalid("give a variant or percentages"))?,
                position: given.position.take(),
            },
            "change_rule" => Edit::ChangeRule {
                rule: required(&mut given.rule, "rule")?,
                id: given.id.take(),
                when: Conditions::take(&mut given, &mut self.notes)?,
                serve: self.choice(&mut given)?,
            },
            "move_rule" => Edit::MoveRule {
                rule: required(&mut given.rule, "rule")?,
                position: required(&mut given.position, "position")?,
            },
            "remove_rule" => Edit::RemoveRule(required(&mut given.rule, "rule")?),
            "copy_rule" => {
                let from = required(&mut given.from, "from")?
                    .parse()
                    .map_err(invalid)?;
                let source = ObjectId::policy(from, object.key());
                if !editor.caller.may_see(&source) {
                    return Err(EditError::Unreadable(source)); // I12
                }
                Edit::CopyRule(copies::source(
                    view,
                    source,
                    &required(&mut given.rule, "rule")?,
                )?)
            }
            "restore_default" => {
                let today: Option<Policy> = stored::policy(view, object);
                Edit::RestoreDefault(
                    today
                        .ok_or_else(|| EditError::Missing(object.clone()))?
                        .default,
                )
            }
            "set_percentages" => Edit::Rollout {
                rule: given.rule.take(),
                split: Split {
                    percentages: required(&mut given.percentages, "percentages")?,
                    bucket_by: given.bucket_by.take(),
                },
            },
            "target" | "remove_targets" => Edit::Target {
                subjects: required(&mut given.subjects, "subjects")?,
                variant: (op == "target")
                    .then(|| required(&mut given.variant, "variant"))
                    .transpose()?,
            },
            "require" => Edit::Require(prerequisite(view, &mut given)?),
            "remove_prerequisite" => Edit::RemovePrerequisite(required(&mut given.flag, "flag")?),
            _ => {
                return Err(invalid(format!(
                    "unknown op {op:?}; allowed: add_rule, change_rule, move_rule, remove_rule, copy_rule, \
                     set_percentages, restore_default, target, remove_targets, require, \
                     remove_prerequisite"
                )));
            }
        };
        check_all_taken(&given)?;
        Ok(edit)
    }

    fn choice(&mut self, given: &mut TargetingEdit) -> Result<Option<Choice>, EditError> {
        match (
            given.variant.take(),
            given.percentages.take(),
            given.bucket_by.take(),
        ) {
            (None, None, None) => Ok(None),
            (Some(_), Some(_), _) => Err(invalid("give either a variant or percentages")),
            (Some(variant), None, bucket_by) => {
                let unused = |by| {
                    note(format!(
                        "bucketing by {by} has no effect, because the rule serves one variant"
                    ))
                };
                self.notes.extend(bucket_by.map(unused));
                Ok(Some(Choice::Variant(variant)))
            }
            (None, percentages, bucket_by) => {
                let percentages = percentages.unwrap_or_default();
                Ok(Some(Choice::Split(Split {
                    percentages,
                    bucket_by,
                })))
            }
        }
    }

    /// Edits the policy `object` as it is now, or as the scheduled changes up to `at_ms` will leave it.
    pub fn apply(
        self,
        view: &Machine,
        object: &ObjectId,
        is_placeholder: bool,
        at_ms: Option<u64>,
    ) -> Result<Applied, EditError> {
        let Self { edits, mut notes } = self;
        // A leader of the previous release would take the edit, and end the rollout at its step.
        if let Some((key, _)) = view
            .running_rollout(object)
            .filter(|_| view.has_step_in(object))
        {
            return Err(EditError::Refused(awaits_split(object, key).into()));
        }
        let definition = object.sibling(Kind::Flag);
        let flag: Flag =
            stored::document(view, &definition).ok_or(EditError::Missing(definition))?;
        let current = if is_placeholder {
            Value::Null
        } else {
            stored::value(view, object)
        };
        let base = match at_ms.map(|at_ms| expected_at(view, object, at_ms)) {
            // Scheduled disables make a placeholder too.
            Some((_, true)) if current.is_null() => None,
            expected => expected
                .map(|(value, _)| value)
                .filter(|value| *value != current && !value.is_null()),
        };
        let written = base.as_ref().unwrap_or(&current);
        let policy = match written {
            Value::Null => initial_policy(&flag),
            written => Policy::from_json(written)?,
        };
        let flag = flag.under(Some(&policy));
        let mut targeting = Targeting {
            rollout: Running::of(view, object),
            key: object.key().into(),
            flag: flag.clone(),
            owners: Owners::of(view, object, &policy.rules),
            policy,
            shares_salt: view.object(&object.sibling(Kind::Segment)).is_some(),
            new_split: None,
        };
        let layout = Layout {
            view,
            object,
            flag: &flag,
        };
        let start = targeting.policy.clone();
        let mut values = BTreeMap::new();
        let mut named = NamedRules::default();
        for edit in edits {
            named.extend(&targeting.named_by_position(&edit));
            let shares = RuleShare::stored(view, object, &targeting.policy);
            if let Some((edited, environment)) = targeting
                .edit_share(&shares, &edit)?
                .zip(object.environment())
            {
                let segment = ObjectId::segment(environment.clone(), edited.key);
                let value = Segment::to_json_like(&edited.segment, &stored::value(view, &segment));
                values.insert(segment, value);
                notes.extend(edited.notes);
                continue;
            }
            // Subjects still have their buckets after an earlier edit of the list has removed the last split.
            let before = match targeting.policy.rollouts().next() {
                Some(_) => targeting.policy.clone(),
                None => start.clone(),
            };
            // Only `Split::apply` fails without naming its cause.
            notes.extend(
                targeting
                    .apply(edit)
                    .map_err(|why| why.in_field("percentages"))?,
            );
            if let Some(place) = targeting.new_split.take() {
                notes.extend(layout.inherit(&before, &mut targeting.policy, place));
            }
            values.insert(object.clone(), targeting.policy.to_json_like(written));
        }
        // A change of all its conditions can make the rule of a rollout another rule.
        if let Some(rollout) = &targeting.rollout
            && base.is_none()
            && rollout.lapses_with(Some(&targeting.policy))
        {
            return Err(rollout.manages("a rule that this would replace"));
        }
        if is_placeholder && base.is_none() {
            notes.extend(notes::of_placeholder(&flag, &targeting.policy));
        }
        let base = if values.contains_key(object) {
            base
        } else {
            None
        };
        Ok(Applied {
            values,
            base,
            notes,
            named,
        })
    }
}

fn prerequisite(view: &Machine, given: &mut TargetingEdit) -> Result<Prerequisite, EditError> {
    let key = required(&mut given.flag, "flag")?;
    let flag = key
        .parse()
        .map_err(|why| invalid(format!("invalid prerequisite: {why}")))?;
    let mut variants = given.variants.take().unwrap_or(vec!["on".into()]);
    // The planner refuses a flag that does not exist.
    if let Some(definition) = stored::document::<Flag>(view, &ObjectId::flag(key)) {
        variants = variants
            .iter()
            .map(|text| meant(&definition, text).into())
            .collect();
    }
    Ok(Prerequisite::new(
        flag,
        variants,
        given.negate.take() == Some(true),
    ))
}
