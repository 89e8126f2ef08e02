//! Whom a new rule or target fails to reach.
//!
//! Those subjects do not move, so the comparison of the two versions has no group for them. This compares the new policy
//! with a copy in which the rule comes first.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::{UnreachedGroup, UnreachedSubjects};
use pennon_evaluator::document::{Clause, Document, Flag, Policy, Rule, Serve};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Op, SUBJECT_KEY, StateKey, StateKind};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::values::Ramp;

use super::candidates::VALUES_MAX;
use super::comparison::{Comparison, Group, Place, TestSubject};
use super::example::Example;
use super::rows::{self, Direction};
use super::versions::Versions;
use super::{Examined, search};
use crate::present::{sentence, words};
use crate::shell::{argument, target_command};
use crate::stored;

const RULES_MAX: usize = 8;
const GROUPS_MAX: usize = 5;
/// The work of compiling the copy, in units of one clause.
const COPY_WORK: u64 = 20_000;

/// A comparison as if the flags in `disabled` were on, and what it has found.
pub(super) struct Compared<'c, 'a> {
    pub(super) comparison: &'c Comparison<'a>,
    pub(super) disabled: &'c BTreeSet<StateKey>,
    /// Where the subjects who move end up.
    pub(super) destinations: BTreeSet<Place>,
}

/// A rule of the new policy that may miss some of its subjects.
struct Suspect {
    at: usize,
    /// Whether it serves only the off variant.
    blocks: bool,
    /// If only the members of its segments change: that the subject is one of those.
    changed_members: Option<Clause>,
}

#[derive(Default)]
pub(super) struct Unreached {
    pub(super) subjects: Vec<UnreachedSubjects>,
    pub(super) notes: Vec<String>,
}

impl Examined {
    pub(super) fn unreached(&mut self, compared: &Compared<'_, '_>, work_max: u64) -> Unreached {
        let mut found = Unreached::default();
        let comparison = compared.comparison;
        let (Some(flag), Some(policy)) = (&comparison.flags[1], comparison.policy(1)) else {
            return found;
        };
        found.subjects.extend(compared.idle_targets(policy));
        let suspects = compared.suspects(flag, policy);
        let mut examined = 0;
        for suspect in suspects.iter().take(RULES_MAX) {
            let share = work_max / suspects.len().min(RULES_MAX) as u64;
            let Some(subjects) = self.shadowed(compared, flag, policy, suspect, share) else {
                continue;
            };
            examined += 1;
            if subjects.groups.is_empty() {
                continue;
            }
            if suspect.blocks {
                self.warnings.push(warning(comparison, suspect, &subjects));
            }
            found.subjects.push(subjects);
        }
        if let skipped @ 1.. = suspects.len() - examined {
            let rules = words::counted(skipped, "new rule");
            found
                .notes
                .push(format!("not examined whom {rules} may fail to reach"));
        }
        found
    }

    /// The subjects of a rule for whom a target or an earlier rule decides. `None` if the copy cannot be compiled.
    fn shadowed(
        &mut self,
        compared: &Compared<'_, '_>,
        flag: &Flag,
        policy: &Policy,
        suspect: &Suspect,
        work_max: u64,
    ) -> Option<UnreachedSubjects> {
        let Comparison { versions, key, .. } = *compared.comparison;
        let object = ObjectId::policy(versions.environment.clone(), key.key());
        let copy = suspect.put_first(flag, policy).to_json();
        let (copied, _) =
            stored::with_values(versions.views[1], [(object, copy)], versions.now_ms)?;
        let shadow = Versions::load(
            [versions.views[1], &copied],
            versions.environment,
            vec![key.clone()],
            Some(versions.snapshots[1].clone()),
            versions.now_ms,
        )?;
        let snapshots = [
            shadow.enabled(0, compared.disabled)?,
            shadow.enabled(1, compared.disabled)?,
        ];
        let comparison =
            Comparison::new(&shadow, key, snapshots.each_ref()).with_overlaps(work_max);
        let evaluations_max = comparison.evaluations_within(work_max);
        let mut found = Vec::from_iter(search::groups(&comparison, evaluations_max));
        found.retain(|(group, _)| {
            let comes_first = group[0].place == Place::Target
                || matches!(group[0].place, Place::Rule(at) if at < suspect.at);
            let matters = !suspect.blocks || rows::direction(&comparison, group) == Direction::Loss;
            group[1].place == Place::Rule(0) && comes_first && matters
        });
        // Another order helps only those who would get another variant.
        let helped = found.iter().filter(|(group, _)| comparison.moves(group));
        let move_to = helped
            .filter_map(|(group, _)| match group[0].place {
                Place::Rule(at) => Some(at + 1),
                _ => None,
            })
            .min();
        let rule = &policy.rules[suspect.at];
        let mut subjects = build!(UnreachedSubjects {
            rule: Some(suspect.at + 1),
            title: format!(
                "rule {} ({}) does not reach these subjects",
                suspect.at + 1,
                sentence::of(&rule.when)
            ),
            move_to
        });
        if let more @ 1.. = found.len().saturating_sub(GROUPS_MAX) {
            subjects.title += &format!(", nor {}", words::counted(more, "more group"));
        }
        let name = rule.id.clone().unwrap_or((suspect.at + 1).to_string());
        let mut commands = Vec::from_iter(move_to.map(|to| {
            format!(
                "pennon rule move {} {} --to {to}",
                key.key(),
                argument(&name)
            )
        }));
        for (group, subject) in found.into_iter().take(GROUPS_MAX) {
            let example = Example::of(&comparison, &group, subject, evaluations_max);
            let size = rows::size(
                &comparison,
                &group,
                &example.subject,
                evaluations_max / GROUPS_MAX as u64,
            );
            // Removing a target also affects it where the rule's conditions do not hold, such as in another country.
            let is_key_enough = example.subject.values().next().is_none();
            if group[0].place == Place::Target && comparison.moves(&group) && is_key_enough {
                let keys = Vec::from_iter(size.keys.iter().map(String::as_str));
                commands
                    .extend(target_command(key.key(), &keys, None).filter(|_| !keys.is_empty()));
            }
            let [had, _] = compared.comparison.evaluate(&example.subject);
            subjects.groups.push(build!(UnreachedGroup {
                variant: group[0].variant.map(Into::into),
                result: result(flag, had.variant, group[0].variant),
                share: size.text,
                by: rows::place(&comparison, 0, &group[0]),
                subject: example.subject.request(),
                example: rows::example_in_words(&example)
            }));
        }
        let in_environment = |command| format!("{command} --env {}", versions.environment);
        subjects.commands = commands.into_iter().map(in_environment).collect();
        self.work += COPY_WORK + comparison.work();
        self.skipped_lists.extend(comparison.skipped_lists());
        Some(subjects)
    }
}

impl<'a> Compared<'_, 'a> {
    fn suspects(&self, flag: &Flag, policy: &Policy) -> Vec<Suspect> {
        let old_rules = self.comparison.policy(0).map_or(&[][..], |old| &old.rules);
        let mut suspects = Vec::new();
        for (at, rule) in policy.rules.iter().enumerate() {
            // A rollout or an experiment is meant to take only the subjects who are left.
            let is_managed = rule.experiment().is_some() || Ramp::has_written(rule);
            if is_managed || at == 0 && policy.targets.is_empty() {
                continue;
            }
            let is_new = !old_rules
                .iter()
                .any(|old| old.when == rule.when && old.serve == rule.serve);
            // Taking a rule to 0% ends a promotion. It is not meant to take the feature from those who have it otherwise.
            let is_added = !old_rules.iter().any(|old| old.when == rule.when);
            let blocks = rule.serve.variants().all(|variant| flag.is_off(variant));
            // An edited rule can move subjects away from itself, so only an added one is judged by who arrives.
            let is_idle = self.destinations.is_empty()
                || policy.rules.len() > old_rules.len()
                    && !self.destinations.contains(&Place::Rule(at));
            let changed_members = match self.changed_segments(rule) {
                _ if is_added && blocks || is_new && is_idle && !blocks => None,
                segments if blocks && !segments.is_empty() => self.changed_members(&segments),
                _ => continue,
            };
            suspects.push(Suspect {
                at,
                blocks,
                changed_members,
            });
        }
        suspects.sort_by_key(|suspect| !suspect.blocks);
        suspects
    }

    fn changed_segments(&self, rule: &Rule) -> Vec<StateKey> {
        let keys = rule
            .segments()
            .flat_map(|key| StateKey::new(StateKind::Segment, key));
        keys.filter(|key| self.comparison.versions.changed.contains(key))
            .collect()
    }

    /// Keeps those who were blocked before out of the review. `None` if more than a short list of keys changes.
    fn changed_members(&self, segments: &[StateKey]) -> Option<Clause> {
        let mut keys = Vec::new();
        for input in segments
            .iter()
            .map(|key| self.comparison.versions.input(key))
        {
            if input.has_changed_rules {
                return None;
            }
            keys.extend(
                input
                    .changed
                    .get(SUBJECT_KEY)?
                    .iter()
                    .map(|key| key.value(0)),
            );
        }
        (keys.len() <= VALUES_MAX).then(|| Clause::new(Some(SUBJECT_KEY), Op::In, keys))
    }

    /// If no newly targeted subject moves, what decides for them instead, or did so before.
    fn idle_targets(&self, policy: &Policy) -> Option<UnreachedSubjects> {
        let comparison = self.comparison;
        let changed = comparison.inputs[0].changed.get(SUBJECT_KEY)?;
        if self.destinations.contains(&Place::Target) {
            return None;
        }
        let targeted = BTreeSet::from_iter(policy.targets.iter().flat_map(|one| &one.subjects));
        let mut found = BTreeMap::<Group<'a>, Vec<TestSubject<'a>>>::new();
        for key in changed.iter().filter(|key| targeted.contains(&key.text(0))) {
            let mut subject = comparison.plain_subject(1);
            subject.attributes.insert(SUBJECT_KEY, key);
            found
                .entry(comparison.evaluate(&subject))
                .or_default()
                .push(subject);
        }
        found.retain(|group, _| {
            !comparison.moves(group)
                && matches!(group[1].place, Place::Target | Place::Prerequisite)
        });
        let flag = comparison.flags[1].as_ref()?;
        let groups = found.into_iter().map(|(group, subjects)| {
            let side = usize::from(group[1].place == Place::Prerequisite);
            build!(UnreachedGroup {
                variant: group[1].variant.map(Into::into),
                result: result(flag, group[0].variant, group[1].variant),
                share: words::counted(subjects.len(), "subject"),
                by: rows::place(comparison, side, &group[side]),
                subject: subjects[0].request(),
                example: format!("key={}", words::value(&subjects[0].key().into()))
            })
        });
        let groups = Vec::from_iter(groups);
        (!groups.is_empty()).then(|| {
            build!(UnreachedSubjects {
                title: "the new targets change nothing for these subjects".into(),
                groups
            })
        })
    }
}

impl Suspect {
    /// The policy in which nothing but the prerequisites comes before the rule.
    fn put_first(&self, flag: &Flag, policy: &Policy) -> Policy {
        let mut copy = policy.clone();
        let mut rule = copy.rules.remove(self.at);
        rule.when.extend(self.changed_members.clone());
        // With one variant, the rule's own split does not divide the groups.
        let treatment = rule.serve.variants().find(|variant| !flag.is_off(variant));
        rule.serve = Serve::Variant(treatment.unwrap_or(flag.control_variant()).into());
        copy.rules.insert(0, rule);
        copy.targets.clear();
        copy
    }
}

fn result(flag: &Flag, before: Option<&str>, after: Option<&str>) -> String {
    let verb = if before == after { "keep" } else { "get" };
    let Some(name) = after else {
        return format!("{verb} the default in code");
    };
    match flag.variants.get(name).and_then(|value| value.as_bool()) {
        Some(true) => format!("{verb} it"),
        Some(false) => "do not get it".into(),
        None => format!("{verb} {}", words::name(name)),
    }
}

fn warning(
    comparison: &Comparison<'_>,
    suspect: &Suspect,
    subjects: &UnreachedSubjects,
) -> Warning {
    let mut sources = Vec::from_iter(subjects.groups.iter().map(|group| group.by.as_str()));
    sources.dedup();
    Code::IncompleteExclusion.warning(format!(
        "rule {} of {} in {} does not exclude all of its subjects; these come first: {}",
        suspect.at + 1,
        comparison.key.key(),
        comparison.versions.environment,
        sources.join("; ")
    ))
}
