//! The edits of one policy. They leave the rules of rollouts and experiments to their owners.

use std::collections::BTreeSet;

use pennon_evaluator::LAYER_SLOTS;
use pennon_evaluator::Target;
use pennon_evaluator::document::{Clause, Flag, Policy, Prerequisite, Rollout, Rule, Serve};
use pennon_evaluator::lint::Warning;

use super::buckets::Place;
use super::conditions::{self, Conditions};
use super::percentages::{self, Split};
use super::positions::NamedRules;
use super::{EditError, note};
use crate::managed::{Owner, Owners};
use crate::present::words;
use crate::present::words::meant;
use crate::rollouts::{self, Running};
use crate::splits;

/// A rule is named by its id or by its position. Positions count from 1.
#[derive(Clone, Debug)]
pub enum Edit {
    AddRule {
        id: Option<String>,
        when: Vec<Clause>,
        serve: Choice,
        position: Option<usize>,
    },
    /// Replaces the given parts of a rule.
    ChangeRule {
        rule: String,
        id: Option<String>,
        when: Option<Conditions>,
        serve: Option<Choice>,
    },
    MoveRule {
        rule: String,
        position: usize,
    },
    RemoveRule(String),
    /// The rule of another environment.
    CopyRule(Rule),
    /// Sets the default to this one of today, after scheduled changes have replaced it.
    RestoreDefault(Serve),
    /// Changes the percentages of a rule, or else of the default.
    Rollout {
        rule: Option<String>,
        split: Split,
    },
    /// Without a variant, stops targeting the subjects.
    Target {
        subjects: Vec<String>,
        variant: Option<String>,
    },
    Require(Prerequisite),
    RemovePrerequisite(String),
}

/// What a new rule serves.
#[derive(Clone, Debug)]
pub enum Choice {
    Variant(String),
    Split(Split),
}

/// A policy that is being edited.
pub struct Targeting {
    pub key: String,
    pub flag: Flag,
    pub policy: Policy,
    pub owners: Owners,
    pub rollout: Option<Running>,
    /// Whether a segment has the flag's key, and so its default salt.
    pub shares_salt: bool,
    /// Where the last edit made a split out of one variant, or added one.
    pub(super) new_split: Option<Place>,
}

/// The policy from which editing starts: disabled, so that a flag is targeted before anyone gets it.
pub fn initial_policy(flag: &Flag) -> Policy {
    Policy::serving(&flag.off_variant, false)
}

/// Where a new rule belongs: after the ordinary rules with conditions, and before those that take whoever is left.
pub(super) fn insertion_point(rules: &[Rule], owners: &Owners) -> usize {
    let end = rules.iter().position(Rule::matches_everyone);
    let reachable = &rules[..end.unwrap_or(rules.len())];
    let is_ordinary = |rule: &Rule| !rule.when.is_empty() && owners.of_rule(rule).is_none();
    reachable
        .iter()
        .rposition(is_ordinary)
        .map_or(0, |at| at + 1)
}

/// Whether a rule takes the flag from the subjects that its conditions select.
pub(super) fn is_block(rule: &Rule, flag: &Flag) -> bool {
    let mut served = rule.serve.percentages().into_keys();
    !rule.when.is_empty() && rule.experiment().is_none() && served.all(|name| flag.is_off(name))
}

/// Where a new block belongs: before any rule that could give its subjects the flag.
pub(super) fn block_point(policy: &Policy, flag: &Flag, rollout: Option<&Running>) -> usize {
    let blocks = policy.rules.iter().take_while(|rule| is_block(rule, flag));
    // A rule at 0% serves more while a rollout follows it.
    let followed = rollout.and_then(|rollout| rollout.followed_in(policy));
    blocks.count().min(followed.unwrap_or(usize::MAX))
}

/// The note on a rule that is added again.
pub(super) fn already_has(at: usize) -> Warning {
    note(format!("rule {} is the same, so none is added", at + 1))
}

/// A plain split with the percentages of a rule that a rollout left. Within a layer, it has other subjects.
pub(super) fn without_layer(kept: &Rule) -> Rollout {
    let mut plain = kept.serve.rollout().cloned().unwrap_or_default();
    let layer = plain.experiment.take().and_then(|one| one.layer);
    if let (Some(layer), [variant, control]) = (layer, &mut plain.weights[..]) {
        // The subjects outside the layer get the control.
        let outside = 1.0 - f64::from(layer.end - layer.start) / f64::from(LAYER_SLOTS);
        let unserved = (f64::from(variant.weight) * outside).round() as u32;
        variant.weight -= unserved;
        control.weight += unserved;
    }
    plain
}

impl Targeting {
    /// Applies an edit, and returns what the user should know beyond the review of the new policy.
    pub fn apply(&mut self, edit: Edit) -> Result<Vec<Warning>, EditError> {
        match edit {
            Edit::AddRule {
                id,
                when,
                serve,
                position,
            } => {
                let names_variant = matches!(serve, Choice::Variant(_));
                let mut rule = Rule::new(when, self.serve(serve)?);
                rule.id = id;
                let blocks = names_variant && is_block(&rule, &self.flag);
                if let Some(at) = self.find_equal(&rule) {
                    return self.repeat(at, position, blocks);
                }
                let usual = match blocks {
                    true => self.block_point(),
                    false => insertion_point(&self.policy.rules, &self.owners),
                };
                self.add(rule, position.unwrap_or(usual + 1))?;
            }
            Edit::ChangeRule {
                rule,
                id,
                when,
                serve,
            } => {
                let at = self.find(&rule)?;
                refuse(
                    format!("rule {}", at + 1),
                    self.owners.of_rule(&self.policy.rules[at]),
                )?;
                match serve {
                    Some(one @ Choice::Variant(_)) => {
                        self.check_rule(at)?;
                        self.policy.rules[at].serve = self.serve(one)?
                    }
                    Some(Choice::Split(split)) => self.split_rule(at, &split)?,
                    None => {}
                }
                let rule = &mut self.policy.rules[at];
                rule.id = id.or(rule.id.take());
                if let Some(when) = when {
                    return when.apply(&mut rule.when);
                }
            }
            Edit::MoveRule { rule, position } => {
                let rule = self.policy.rules.remove(self.find(&rule)?);
                insert(&mut self.policy.rules, rule, position)?;
            }
            Edit::RemoveRule(rule) => {
                let at = self.find(&rule)?;
                let owner = self.owners.of_rule(&self.policy.rules[at]);
                refuse(format!("rule {}", at + 1), owner)?;
                self.check_rule(at)?;
                self.policy.rules.remove(at);
            }
            Edit::CopyRule(source) => return self.copy_rule(source),
            Edit::RestoreDefault(default) => {
                self.check_default()?;
                self.policy.default = default;
            }
            Edit::Rollout { rule, split } => match self.find_serve(rule.as_deref())? {
                Some(at) => self.split_rule(at, &split)?,
                None => return self.split_default(&split, rule.is_none()),
            },
            Edit::Target { subjects, variant } => self.target(
                &subjects,
                variant.map(|text| meant(&self.flag, &text).into()),
            ),
            Edit::Require(new) => {
                self.policy.prerequisites.retain(|one| one.flag != new.flag);
                self.policy.prerequisites.push(new);
            }
            Edit::RemovePrerequisite(flag) => {
                self.policy
                    .prerequisites
                    .retain(|one| one.flag.as_str() != flag);
            }
        }
        Ok(Vec::new())
    }

    /// The rules by whose position an edit says what it means.
    pub(super) fn named_by_position(&self, edit: &Edit) -> NamedRules {
        let (rule, position) = match edit {
            Edit::AddRule { position, .. } => (None, *position),
            Edit::MoveRule { rule, position } => (Some(rule), Some(*position)),
            Edit::ChangeRule { rule, .. } | Edit::RemoveRule(rule) => (Some(rule), None),
            Edit::Rollout { rule, .. } => (rule.as_ref(), None),
            _ => (None, None),
        };
        let rules = &self.policy.rules;
        let mut named = NamedRules::default();
        if let Some(name) = rule
            && let Ok(at) = find_rule(rules, name)
            && rules[at].id.as_ref() != Some(name)
        {
            named.add(rules[at].id.as_deref(), &rules[at].when);
        }
        if let Some(before) = position.and_then(|position| rules.get(position.checked_sub(2)?)) {
            named.add(before.id.as_deref(), &before.when);
        }
        named
    }

    /// The targets and rules that serve a variant.
    pub(super) fn sources_of(&self, variant: &str) -> Vec<String> {
        let is_targeted = self.policy.targets.iter().any(|one| one.variant == variant);
        let rules = self.policy.rules.iter().zip(1..);
        let rules = rules.filter(|(rule, _)| rule.serve.variants().any(|one| one == variant));
        let rules = rules.map(|(rule, position)| match self.owners.of_rule(rule) {
            Some(owner) => owner.to_string(),
            None => format!("rule {position}"),
        });
        let targets = is_targeted.then(|| "individual targets".into());
        targets.into_iter().chain(rules).collect()
    }

    fn find(&self, wanted: &str) -> Result<usize, EditError> {
        let found = find_rule(&self.policy.rules, wanted);
        match &self.rollout {
            Some(rollout) if found.is_err() && rollout.adds(wanted, &self.policy.rules) => {
                Err(rollout.manages(format!("rule {wanted}")))
            }
            _ => found,
        }
    }

    /// Refuses to change what a rule serves while a rollout decides that, even to what is stored.
    fn check_rule(&self, at: usize) -> Result<(), EditError> {
        match &self.rollout {
            Some(rollout) if rollout.followed_in(&self.policy) == Some(at) => {
                Err(rollout.manages(format!("what rule {} serves", at + 1)))
            }
            _ => Ok(()),
        }
    }

    /// The same for the default.
    pub(super) fn check_default(&self) -> Result<(), EditError> {
        match &self.rollout {
            Some(rollout) if rollout.has_default() => Err(rollout.manages("the default")),
            _ => Ok(()),
        }
    }

    /// The index of a rule, or `None` for the default, which may be named `default`.
    pub(super) fn find_serve(&self, wanted: Option<&str>) -> Result<Option<usize>, EditError> {
        match wanted.map(|name| self.find(name)).transpose() {
            Err(_) if wanted == Some("default") => Ok(None),
            found => found,
        }
    }

    fn unused_salt(&self) -> Option<String> {
        let rollouts = self.policy.rollouts();
        let taken = rollouts.filter_map(|(_, one)| one.bucketing.salt.clone());
        percentages::salts(&self.key, taken.collect()).next()
    }

    pub(super) fn add(&mut self, rule: Rule, position: usize) -> Result<(), EditError> {
        insert(&mut self.policy.rules, rule, position)?;
        self.new_split = Some(Some(position - 1));
        Ok(())
    }

    pub(super) fn block_point(&self) -> usize {
        block_point(&self.policy, &self.flag, self.rollout.as_ref())
    }

    /// Adds the rule at an index again. It moves only if it is not where it was asked for, or no longer blocks everyone.
    fn repeat(
        &mut self,
        at: usize,
        position: Option<usize>,
        blocks: bool,
    ) -> Result<Vec<Warning>, EditError> {
        let block_point = self.block_point();
        let rules = &mut self.policy.rules;
        let wanted = match position {
            // The last position of a new rule is one past that of a present one.
            Some(position) if position == rules.len() + 1 => rules.len(),
            Some(position) => position,
            None if blocks => at.min(block_point) + 1,
            None => at + 1,
        };
        if wanted == at + 1 {
            return Ok(vec![already_has(at)]);
        }
        let rule = rules.remove(at);
        insert(rules, rule, wanted)?;
        let message = format!(
            "rule {} is the same, so it moves to position {wanted}",
            at + 1
        );
        Ok(vec![note(message)])
    }

    /// The ordinary rule that has the conditions and the result of a new one, and its id if it has one.
    fn find_equal(&self, new: &Rule) -> Option<usize> {
        // The buckets of a split are laid out later.
        let result = |rule: &Rule| {
            let shares = rule.serve.percentages().into_iter();
            let shares = shares.map(|(name, percent)| (name.to_owned(), words::rounded(percent)));
            let attribute = rule.serve.rollout().map(|one| one.bucketing.attribute());
            (Vec::from_iter(shares), attribute.map(String::from))
        };
        let followed = self
            .rollout
            .as_ref()
            .and_then(|one| one.followed_in(&self.policy));
        let mut rules = self.policy.rules.iter().enumerate();
        rules.position(|(at, rule)| {
            self.owners.of_rule(rule).is_none()
                && followed != Some(at)
                && (new.id.is_none() || new.id == rule.id)
                && conditions::are_same(&rule.when, &new.when)
                && result(rule) == result(new)
        })
    }

    /// What a new rule serves. The subjects that its percentages leave keep the shares that they have without it.
    pub(super) fn serve(&self, choice: Choice) -> Result<Serve, EditError> {
        let split = match choice {
            Choice::Variant(text) => return Ok(Serve::Variant(meant(&self.flag, &text).into())),
            Choice::Split(split) => split,
        };
        let mut rules = self.policy.rules.iter();
        let general =
            rules.find(|rule| rule.matches_everyone() && self.owners.of_rule(rule).is_none());
        let general = general.map_or(&self.policy.default, |rule| &rule.serve);
        let split = split.completed(general, &self.flag)?;
        let nobody = Serve::Variant(self.flag.control_variant().into());
        self.split(&nobody, &split, self.unused_salt())
    }

    /// A serve with other percentages. If it was no split yet, it gets this salt, and the attribute that the flag splits by.
    fn split(&self, old: &Serve, split: &Split, salt: Option<String>) -> Result<Serve, EditError> {
        let mut new = split.apply(old, &self.flag, salt)?;
        if let (Serve::Variant(_), Serve::Rollout(rollout)) = (old, &mut new) {
            rollout.bucketing.bucket_by = splits::for_new(&self.policy, split.bucket_by.as_deref());
        }
        Ok(new)
    }

    /// An experiment may get other weights, which begins a new phase.
    fn split_rule(&mut self, at: usize, split: &Split) -> Result<(), EditError> {
        let rule = &self.policy.rules[at];
        self.check_rule(at)?;
        self.new_split = rule.serve.variant().map(|_| Some(at));
        self.policy.rules[at].serve = self.split(&rule.serve, split, self.unused_salt())?;
        Ok(())
    }

    /// Unless the user named the default, a rule that serves all subjects in its place is meant.
    fn split_default(
        &mut self,
        split: &Split,
        is_implied: bool,
    ) -> Result<Vec<Warning>, EditError> {
        self.check_default()?;
        // The flag's own salt is independent, unless a segment has the same.
        let salt = self.unused_salt().filter(|_| self.shares_salt);
        let is_for_everyone = |rule: &Rule| {
            is_implied
                && rule.matches_everyone()
                && rule.experiment().is_none()
                && !rollouts::is_general(rule)
        };
        let mut untouched = words::labelled(Some(&self.flag), self.policy.clone()).rules;
        if let Some(at) = self.policy.rules.iter().position(is_for_everyone) {
            untouched.truncate(at);
            self.split_rule(at, split)?;
        } else if let Some(kept) = self
            .policy
            .rules
            .pop_if(|rule| is_implied && rollouts::is_general(rule))
        {
            untouched.pop();
            self.continue_split(kept, split)?;
        } else {
            self.new_split = self.policy.default.variant().map(|_| None);
            self.policy.default = self.split(&self.policy.default, split, salt)?;
        }
        let mut notes = Vec::new();
        for (rule, position) in untouched.iter().zip(1..) {
            if rule.when.is_empty() {
                notes.push(note(format!(
                    "rule {position} has no conditions and comes before the default; it serves {}. \
                     Change that rule to affect its subjects",
                    words::serve(&rule.serve)
                )));
            }
        }
        for (variant, percent) in &split.percentages {
            let sources = self.sources_of(meant(&self.flag, variant)).join(", ");
            if *percent == 0.0 && !sources.is_empty() {
                notes.push(note(format!("{variant} is still served by {sources}")));
            }
        }
        Ok(notes)
    }

    /// Gives new percentages to the split that a rollout left, so that its subjects keep their variant. It becomes the default if it can.
    fn continue_split(&mut self, mut kept: Rule, split: &Split) -> Result<(), EditError> {
        self.policy.default = split.apply(&without_layer(&kept).into(), &self.flag, None)?;
        // Below 50%, a guarded rollout splits a part of its layer evenly. Only that part says who has the variant.
        let wanted = self.policy.default.percentages();
        if let Serve::Rollout(rollout) = &mut kept.serve
            && let Some(layer) = rollout
                .experiment
                .as_mut()
                .and_then(|one| one.layer.as_mut())
            && let [variant, control] = &rollout.weights[..]
            && variant.weight == control.weight
            && split.bucket_by.is_none()
            && wanted.len() == 2
            && wanted.contains_key(&*control.variant)
            && let Some(percent @ 0.01..50.0) = wanted.get(&*variant.variant).copied()
        {
            layer.end = layer.start + (percent / 50.0 * f64::from(LAYER_SLOTS)).round() as u32;
            self.policy.default = Serve::Variant(control.variant.clone());
            self.policy.rules.push(kept);
        }
        Ok(())
    }

    fn target(&mut self, subjects: &[String], variant: Option<String>) {
        let mut given = BTreeSet::from_iter(subjects);
        let targets = &mut self.policy.targets;
        let is_wanted = |target: &Target| Some(&target.variant) == variant.as_ref();
        for target in targets.iter_mut().filter(|one| !is_wanted(one)) {
            target.subjects.retain(|key| !given.contains(key));
        }
        // Those that have the variant keep their place, so that a repeat changes nothing.
        for target in targets.iter().filter(|one| is_wanted(one)) {
            for key in &target.subjects {
                given.remove(key);
            }
        }
        if let Some(variant) = variant {
            let subjects = Vec::from_iter(given.into_iter().cloned());
            match targets.iter_mut().find(|one| one.variant == variant) {
                Some(target) => target.subjects.extend(subjects),
                None => targets.push(Target { variant, subjects }),
            }
        }
        targets.retain(|target| !target.subjects.is_empty());
    }
}

pub(super) fn find_rule(rules: &[Rule], wanted: &str) -> Result<usize, EditError> {
    let by_id = (0..rules.len()).find(|at| rules[*at].name(*at) == wanted);
    let by_position = (0..rules.len()).find(|at| wanted.parse() == Ok(at + 1));
    let found = by_id.or(by_position);
    found.ok_or_else(|| EditError::UnknownRule(wanted.into()))
}

pub(super) fn insert<R>(rules: &mut Vec<R>, rule: R, position: usize) -> Result<(), EditError> {
    let last = rules.len() + 1;
    if !(1..=last).contains(&position) {
        return Err(EditError::Position(last));
    }
    rules.insert(position - 1, rule);
    Ok(())
}

/// Refuses to edit a part that has an owner.
pub(super) fn refuse(part: String, owner: Option<&Owner>) -> Result<(), EditError> {
    match owner.cloned() {
        Some(owner) => Err(EditError::Managed { part, owner }),
        None => Ok(()),
    }
}
