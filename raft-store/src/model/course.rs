//! The overlay of each step of a rollout. Pure.
//!
//! A rollout follows one rule of the policy, or adds a last one. Unless it follows a rule with conditions, it also replaces the
//! default.

pub(crate) mod ending;
mod stored_steps;

use pennon_evaluator::document::{Clause, Document, Flag, Policy, Rollout, Rule, Serve};
use pennon_evaluator::ranges::{Ranges, gcd, rebalanced};
use pennon_evaluator::{Experiment, Fault, HOST, Layer, Op, SUBJECT_KEY, WEIGHT_SUM_MAX};

use super::values::{FollowedRule, Overlay, Ramp, require};
use crate::legacy::pending::Generation;

/// Percentages are exact to two decimals.
const PARTS: u32 = pennon_evaluator::LAYER_SLOTS;

/// A rollout with the policy that it started from.
pub(crate) struct Course<'a> {
    pub(crate) ramp: &'a Ramp,
    /// Of its rule and its experiment.
    pub(crate) name: String,
    pub(crate) before: Option<Policy>,
    pub(crate) generation: Generation,
    pub(crate) has_own_salt: bool,
    /// A split that was scheduled for the policy before the rollout.
    pub(crate) scheduled_split: Option<Serve>,
    /// The hosts that get the variant during the canary step.
    pub(crate) hosts: &'a [String],
    /// With it, half of their subjects do.
    pub(crate) canary_experiment: Option<String>,
}

/// Sets the fields of a rollout that follow from the flag and its policy.
pub(crate) fn prepare(
    ramp: &mut Ramp,
    flag: &Flag,
    policy: Option<&Policy>,
    generation: Generation,
) -> Result<(), Fault> {
    ramp.from_percent = None;
    if ramp.canary.is_some() && !ramp.is_canary_step(0) {
        ramp.steps.insert(0, 0.0);
    }
    let enabled = policy.filter(|policy| policy.enabled);
    let place = match (enabled, &ramp.rule) {
        (Some(policy), Some(name)) => Some(
            position(policy, name)
                .ok_or_else(|| Fault::new("/rule", format!("the policy has no rule {name:?}")))?,
        ),
        (Some(policy), None) => policy.rules.iter().position(is_general_split),
        (None, Some(_)) => {
            return Err(Fault::new(
                "/rule",
                "the flag is off, so there is no rule to continue from; set what the rule and the default serve, and enable it first",
            ));
        }
        (None, None) => None,
    };
    let earlier = policy.iter().flat_map(|policy| &policy.rules);
    earlier
        .take(place.unwrap_or(usize::MAX))
        .enumerate()
        .try_for_each(check_reachable)?;
    let served = match (enabled, place) {
        (Some(policy), Some(at)) => {
            ramp.rule = Some(policy.rules[at].name(at));
            return continue_split(ramp, flag, policy, place, generation);
        }
        (Some(policy), None) => match policy.default.variant() {
            Some(variant) => variant,
            None => return continue_split(ramp, flag, policy, None, generation),
        },
        (None, _) => policy.map_or(&*flag.off_variant, |policy| policy.off(flag)),
    };
    ramp.control = served.into();
    let variants = flag.variants.keys().map(String::as_str);
    let others = Vec::from_iter(variants.filter(|name| *name != served));
    if let ("", Some(only)) = (ramp.variant.as_str(), flag.treatment_variant())
        && only != served
    {
        ramp.variant = only.into();
    }
    require(
        others.contains(&ramp.variant.as_str()),
        "/variant",
        format!(
            "subjects get {served} now; choose one of: {}",
            others.join(", ")
        ),
    )?;
    let disabled = policy.filter(|policy| !policy.enabled && ramp.canary.is_some());
    disabled.map_or(Ok(()), |policy| check_dormant(policy, &ramp.variant))
}

/// A rollout enables the flag, and with it the rules and targets that it has already.
fn check_dormant(policy: &Policy, variant: &str) -> Result<(), Fault> {
    let rule = policy
        .rules
        .iter()
        .position(|rule| rule.serve.variants().any(|name| name == variant));
    let what = match rule {
        Some(at) => format!("rule {}", at + 1),
        None if policy
            .targets
            .iter()
            .any(|target| target.variant == variant) =>
        {
            "an individual target".into()
        }
        None => return Ok(()),
    };
    let why = format!(
        "the flag is off, and once it is on, {what} would serve {variant} on every host; remove that first"
    );
    Err(Fault::new("/canary", why))
}

pub(crate) fn position(policy: &Policy, name: &str) -> Option<usize> {
    let mut rules = policy.rules.iter().enumerate();
    rules.position(|(at, rule)| rule.name(at) == name || (at + 1).to_string() == name)
}

/// Whether it splits subjects outside any experiment but that of an earlier rollout.
fn is_split(rule: &Rule) -> bool {
    let is_guard =
        |one: &Experiment| Ramp::is_guard_name(one.key.as_str()) && one.holdout.is_none();
    rule.serve.rollout().is_some() && rule.experiment().is_none_or(is_guard)
}

fn is_general_split(rule: &Rule) -> bool {
    rule.when.is_empty() && is_split(rule)
}

fn layer_of(split: &Rollout) -> Option<&Layer> {
    split.experiment.as_ref()?.layer.as_ref()
}

/// `place` is the index of the rule with the split; `None` for the default.
fn continue_split(
    ramp: &mut Ramp,
    flag: &Flag,
    policy: &Policy,
    place: Option<usize>,
    generation: Generation,
) -> Result<(), Fault> {
    let rule = place.map(|at| &policy.rules[at]);
    let serve = rule.map_or(&policy.default, |rule| &rule.serve);
    // Such a split, as a finished rollout leaves it, only remembers its attribute. Other buckets move nobody.
    let is_undivided = generation.keeps_attribute() && serve.percentages().len() == 1;
    require(
        ramp.canary.is_none() || is_undivided && rule.is_none(),
        "/canary",
        "the flag already has a split, which reaches every host; serve one variant to all subjects first",
    )?;
    require(
        rule.is_none_or(|rule| rule.experiment().is_none() || is_split(rule)),
        "/rule",
        "is the rule of an experiment; stop that first",
    )?;
    require(
        rule.is_none_or(|rule| !rule.when.is_empty()) || place == Some(policy.rules.len() - 1),
        "",
        "other rules follow the split for all subjects; remove them, or move them before it",
    )?;
    let shares = serve.percentages();
    if let ("", Some(only)) = (ramp.variant.as_str(), flag.treatment_variant()) {
        ramp.variant = only.into();
    }
    let others = Vec::from_iter(shares.keys().filter(|name| **name != ramp.variant));
    let [control] = others[..] else {
        let served = Vec::from_iter(shares.keys().copied()).join(", ");
        let why = format!(
            "the flag serves {served}; a rollout moves subjects from one variant to one other"
        );
        return Err(Fault::new("/variant", why));
    };
    ramp.control = (*control).into();
    let known = flag.variants.contains_key(&ramp.variant);
    require(known, "/variant", "must be a variant of the flag")?;
    // A rule that serves only the control is at 0%.
    let Some(split) = serve.rollout() else {
        ramp.from_percent = Some(0.0);
        return Ok(());
    };
    let mut percent = shares.get(ramp.variant.as_str()).copied().unwrap_or(0.0);
    if let Some(layer) = layer_of(split) {
        percent *= f64::from(layer.end) / f64::from(PARTS);
        let mut same = split.clone();
        grow_in_layer(&mut same, ramp, layer.clone(), parts(percent));
        require(
            same == *split && policy.default.variant() == Some(control),
            "",
            "the rule or the default of an earlier rollout was edited; remove that rule first",
        )?;
    }
    ramp.from_percent = Some(f64::from(parts(percent)) / 100.0);
    let attribute = split.bucketing.attribute();
    require(
        is_undivided || ramp.bucket_by.as_ref().is_none_or(|by| by == attribute),
        "/bucket_by",
        format!("the split buckets by {attribute}, and another attribute would move subjects"),
    )?;
    check_continuation(ramp, split, percent)
}

fn check_continuation(ramp: &Ramp, split: &Rollout, percent: f64) -> Result<(), Fault> {
    require(
        parts(ramp.steps[0]) >= parts(percent),
        "/steps",
        format!(
            "{}% already get {}; the first step cannot be lower",
            f64::from(parts(percent)) / 100.0,
            ramp.variant
        ),
    )?;
    let buckets = total(&split.ranges());
    let is_whole = |step: &f64| (u64::from(parts(*step)) * buckets).is_multiple_of(PARTS.into());
    require(
        !split.bucketing.has_fixed_total() || ramp.steps.iter().all(is_whole),
        "/steps",
        format!(
            "the split uses Unleash's bucketing, so steps must be multiples of {}",
            100.0 / buckets as f64
        ),
    )
}

/// Refuses a rule that leaves a rollout no subjects, or only a holdout.
fn check_reachable((at, rule): (usize, &Rule)) -> Result<(), Fault> {
    let why = match rule.experiment() {
        None if rule.matches_everyone() => {
            format!(
                "rule {} already matches all subjects; remove it first",
                at + 1
            )
        }
        Some(Experiment { key, .. }) if rule.matches_everyone() => {
            format!("experiment {key} already has all subjects; stop it first")
        }
        Some(Experiment {
            key,
            layer: None,
            holdout: Some(holdout),
        }) if rule.when.is_empty() => {
            format!("experiment {key} has all subjects except its holdout {holdout}; stop it first")
        }
        _ => return Ok(()),
    };
    Err(Fault::new("", why))
}

fn parts(percent: f64) -> u32 {
    (percent * 100.0).round() as u32
}

fn total(ranges: &Ranges<'_>) -> u64 {
    ranges.iter().map(|(_, length)| length).sum()
}

/// For guarded rollouts of [`Generation::Layered`]. Up to 50%, a control group of the same size runs beside the variant.
/// The split then stays the same while the audience grows, so these steps are one phase.
fn grow_in_layer(split: &mut Rollout, ramp: &Ramp, mut layer: Layer, parts: u32) {
    let weight = parts.max(PARTS / 2);
    split.weights =
        Rollout::new([(&*ramp.variant, weight), (&*ramp.control, PARTS - weight)]).weights;
    (layer.start, layer.end) = (0, PARTS.min(2 * parts));
    if let Some(experiment) = &mut split.experiment {
        experiment.layer = Some(layer);
    }
}

/// Gives the variant its share, with as many of its old buckets as fit. A split that is continued takes none from it.
fn grow_in_place(split: &mut Rollout, ramp: &Ramp, parts: u32, is_continued: bool) {
    let (all, old) = (u64::from(PARTS), split.ranges());
    // A multiple of the total keeps every boundary.
    let factor = match split.bucketing.has_fixed_total() {
        true => 1,
        false => (all / gcd(all, total(&old))).min(u64::from(WEIGHT_SUM_MAX) / total(&old)),
    };
    let old = Vec::from_iter(old.iter().map(|(name, length)| (*name, length * factor)));
    let had = old.iter().filter(|(name, _)| *name == ramp.variant);
    let had: u64 = had.map(|(_, length)| length).sum();
    let least = if is_continued { had } else { 0 };
    let wanted = (total(&old) * u64::from(parts) / all).max(least);
    let shares = vec![
        (&*ramp.variant, wanted),
        (&*ramp.control, total(&old) - wanted),
    ];
    let rest = Some(&*ramp.control).filter(|name| old.last().is_some_and(|last| last.0 == *name));
    let new = rebalanced(&old, &shares, rest).into_iter();
    split.weights = Rollout::new(new.map(|(name, length)| (name, length as u32))).weights;
}

impl Course<'_> {
    /// The rule that it follows, as that was at the start.
    pub(crate) fn followed(&self) -> Option<&Rule> {
        let before = self.before.as_ref()?;
        before
            .rules
            .get(position(before, self.ramp.rule.as_ref()?)?)
    }

    pub(crate) fn owns_default(&self) -> bool {
        self.followed().is_none_or(|rule| rule.when.is_empty())
    }

    /// The split that it continues.
    fn continued(&self) -> Option<&Rollout> {
        let before = self
            .before
            .as_ref()
            .filter(|_| self.ramp.from_percent.is_some())?;
        let serve = self.followed().map_or(&before.default, |rule| &rule.serve);
        serve.rollout()
    }

    /// Whether both begin with the same subjects in the same variants.
    pub(crate) fn starts_like(&self, other: &Self) -> bool {
        // The rule may have another name or position by now.
        let [ours, theirs] = [self, other].map(|course| {
            let mut ramp = course.ramp.clone();
            ramp.rule = None;
            (
                ramp,
                course.followed().map(|rule| (&rule.when, &rule.serve)),
            )
        });
        ours == theirs && self.continued() == other.continued()
    }

    fn new_split(&self, name: &str, parts: u32) -> Rollout {
        let ramp = self.ramp;
        let mut new = Rollout::new([(&*ramp.variant, parts), (&*ramp.control, PARTS - parts)]);
        new.bucketing.salt = Some(format!("experiment={name}"));
        new.bucketing.bucket_by = match (ramp.bucket_by.as_deref(), self.continued()) {
            (None, Some(split)) => split.bucketing.bucket_by.clone(),
            (None | Some(SUBJECT_KEY), _) => Vec::new(),
            (Some(attribute), _) => vec![attribute.into()],
        };
        new
    }

    /// Whether it takes the buckets of the split that it continues. At 0% they hold nobody, so a guard's comparison and
    /// another attribute get new ones.
    fn takes_buckets_of(&self, continued: &Rollout) -> bool {
        let attribute = self.ramp.bucket_by.as_deref();
        let needs_others =
            self.has_own_salt || attribute.is_some_and(|by| by != continued.bucketing.attribute());
        !(self.generation.keeps_attribute() && self.ramp.from_percent == Some(0.0) && needs_others)
    }

    /// The buckets of another split in the policy or its schedule, so that subjects who pass between the two keep the variant (E2).
    fn inherited(&self) -> Option<Rollout> {
        let ramp = self.ramp;
        let attribute = ramp.bucket_by.as_deref().unwrap_or(SUBJECT_KEY);
        let mut splits = Vec::new();
        if let Some(before) = &self.before {
            splits.extend(before.default.rollout());
            splits.extend(before.rollouts().map(|(_, split)| split));
        }
        splits.extend(self.scheduled_split.as_ref().and_then(Serve::rollout));
        // A fixed total allows only whole percentages.
        let other = splits.into_iter().find(|split| {
            split.experiment.is_none()
                && split.bucketing.attribute() == attribute
                && !split.bucketing.has_fixed_total()
        })?;
        let mut split = other.clone();
        for share in split
            .weights
            .iter_mut()
            .filter(|share| share.variant != ramp.variant)
        {
            share.variant.clone_from(&ramp.control);
        }
        // Subjects without a key would get the last variant.
        let is_last = split
            .ranges()
            .last()
            .is_some_and(|(name, _)| *name == ramp.variant);
        split.if_missing = (is_last && split.ranges().len() > 1).then(|| ramp.control.clone());
        Some(split)
    }

    fn canary_serve(&self) -> Serve {
        let Some(name) = &self.canary_experiment else {
            return Serve::Variant(self.ramp.variant.clone());
        };
        let mut split = self.new_split(name, PARTS / 2);
        split.experiment = name.parse().ok().map(|key| Experiment {
            key,
            layer: None,
            holdout: None,
        });
        split.into()
    }

    fn split(&self, step: usize) -> Rollout {
        let (ramp, parts) = (self.ramp, parts(self.ramp.steps[step]));
        let earlier = match self.continued() {
            None if self.generation.grows_in_place() && !self.has_own_salt => self.inherited(),
            continued => continued
                .filter(|split| self.takes_buckets_of(split))
                .cloned(),
        };
        let is_new = earlier.is_none();
        let mut split = earlier.unwrap_or_else(|| self.new_split(&self.name, parts));
        let mut layer = layer_of(&split).cloned();
        if let (false, Ok(key), Ok(own)) = (
            ramp.metrics().is_empty(),
            self.name.parse(),
            self.name.parse(),
        ) {
            split.experiment = Some(Experiment {
                key,
                layer: None,
                holdout: None,
            });
            let own = Layer {
                key: own,
                start: 0,
                end: PARTS,
            };
            layer = layer.or((is_new && !self.generation.grows_in_place()).then_some(own));
        }
        match layer {
            Some(layer) => grow_in_layer(&mut split, ramp, layer, parts),
            None if !is_new => grow_in_place(&mut split, ramp, parts, self.continued().is_some()),
            None => {}
        }
        split
    }

    /// What it serves at 100%. A split by an attribute stays one, so that lowering it later divides no organization.
    pub(crate) fn finished(&self, step: usize) -> Serve {
        let variant = &self.ramp.variant;
        let reached = self.split(step);
        if !self.generation.keeps_attribute() || reached.bucketing.attribute() == SUBJECT_KEY {
            return Serve::Variant(variant.clone());
        }
        // With no other variant and no fallback, a subject without the attribute gets this one too.
        let weight = reached.weights.iter().map(|share| share.weight).sum();
        let mut split = Rollout::new([(&**variant, weight)]);
        split.bucketing = reached.bucketing;
        split.into()
    }

    /// The overlay of a step, counted from 0, without the rollout's key. `index` is where the followed rule is now.
    pub(crate) fn overlay(&self, step: usize, index: Option<usize>) -> Overlay {
        let mut overlay = Overlay::default();
        let mut default = Serve::Variant(self.ramp.control.clone());
        let own_rule = |when, serve| {
            let mut rule = Rule::new(when, serve);
            rule.id = Some(self.name.clone());
            Some(rule.to_json())
        };
        if self.ramp.is_canary_step(step) {
            if !self.hosts.is_empty() {
                let hosts = self.hosts.iter().map(|host| host.as_str().into()).collect();
                let when = vec![Clause::new(Some(HOST), Op::In, hosts)];
                overlay.rule = own_rule(when, self.canary_serve());
            }
        } else {
            let is_finished = self.ramp.steps[step] >= 100.0;
            let serve = match is_finished {
                true => self.finished(step),
                false => self.split(step).into(),
            };
            if is_finished {
                default = serve.clone();
            }
            if let Some(index) = index {
                let serve = serve.to_json();
                overlay.follows = Some(FollowedRule { index, serve });
            } else if !is_finished {
                overlay.rule = own_rule(Vec::new(), serve);
            }
        }
        if self.owns_default() {
            overlay.default = Some(default.to_json());
        }
        overlay
    }
}
