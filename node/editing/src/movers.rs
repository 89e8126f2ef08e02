//! Who gains and who loses by a change, without traffic.
//!
//! Test subjects are built from the values in both versions, and run through the real evaluator. So every example is
//! true, but finding none proves nothing. Only reviews call this, never the leader's planner.

mod candidates;
mod comparison;
mod counts;
mod example;
mod growth;
pub(crate) mod headline;
mod input;
mod lists;
pub(crate) mod readers;
mod rows;
mod search;
mod shares;
mod unreached;
mod versions;

use std::collections::BTreeSet;

use pennon_client::api::FlagMovers;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{EnvironmentKey, Snapshot, StateKey};

pub(crate) use self::candidates::bound_ms;
use self::comparison::{Comparison, EVALUATIONS_MIN, TestSubject};
use self::rows::Direction;
use self::unreached::Compared;
pub(crate) use self::versions::Versions;
use crate::present::words;

/// The work for one request, in units of one clause for one subject. It is no time, so that reviews are repeatable.
pub const WORK_MAX: u64 = 40_000_000;

/// Gives any version of an environment that is loaded already, so that a review can share its states.
pub type LoadedSnapshots = Box<dyn Fn(&EnvironmentKey) -> Option<Snapshot> + Send>;

/// What was found for one flag.
#[derive(Default)]
pub(crate) struct Examined {
    /// As it is, and as if it were on. If no change was found, there is one without groups.
    pub(crate) entries: Vec<FlagMovers>,
    pub(crate) warnings: Vec<Warning>,
    pub(crate) work: u64,
    /// Whether it got fewer test subjects than it needs.
    pub(crate) is_abridged: bool,
    /// The attributes whose lists were not intersected.
    skipped_lists: BTreeSet<String>,
}

/// `is_new` says that the flag had no targeting before, so that nobody would have got it.
pub(crate) fn examine(
    versions: &Versions<'_>,
    key: &StateKey,
    is_new: bool,
    work_max: u64,
) -> Examined {
    let mut examined = Examined::default();
    let disabled = versions.disabled(key);
    let work_max = if disabled.is_empty() {
        work_max
    } else {
        work_max / 2
    };
    let names = Vec::from_iter(
        disabled
            .iter()
            .map(|one| if one == key { "it" } else { one.key() }),
    );
    let condition = format!(
        "once {} {} enabled",
        names.join(" and "),
        if names.len() > 1 { "are" } else { "is" }
    );
    let compare = |snapshots| Comparison::new(versions, key, snapshots).with_overlaps(work_max);
    let as_it_is = compare(versions.snapshots.each_ref());
    // Whom a rule misses shows only while the flag is on.
    let if_on = disabled.is_empty().then_some(&disabled);
    let mut actual = examined.compare(&as_it_is, if_on, work_max);
    let mut later = None;
    let enabled =
        (!disabled.is_empty()).then(|| [0, 1].map(|side| versions.enabled(side, &disabled)));
    if let Some([Some(before), Some(after)]) = &enabled {
        let before = if is_new && disabled.contains(key) {
            &versions.snapshots[1]
        } else {
            before
        };
        let mut entry = examined.compare(&compare([before, after]), Some(&disabled), work_max);
        if entry.groups.is_empty() {
            actual.unreached = entry.unreached;
            actual.notes.extend(entry.notes);
        } else {
            entry.title += &format!(", {condition}");
            entry.if_enabled = true;
            headline::add(&mut entry, versions, is_new);
            entry.sentence = entry
                .sentence
                .map(|effect| format!("Only {condition}: {effect}"));
            later = Some(entry);
        }
    }
    if actual.groups.is_empty() && later.is_none() {
        actual.title += ": no change found";
        if !disabled.is_empty() {
            actual.title += &format!(", even {condition}");
        }
        actual.notes.extend(needless_targeting(versions, key));
    }
    if !actual.groups.is_empty() || later.is_none() {
        headline::add(&mut actual, versions, is_new);
        examined.entries.push(actual);
    }
    examined.entries.extend(later);
    for attribute in &examined.skipped_lists {
        examined.entries[0].notes.push(format!(
            "the lists of {} are too long to compare, so values in several may be missed",
            words::name(attribute)
        ));
    }
    examined
}

impl Examined {
    /// With `enabled`, the flags that the comparison has turned on, it also finds whom new rules fail to reach.
    fn compare(
        &mut self,
        comparison: &Comparison<'_>,
        enabled: Option<&BTreeSet<StateKey>>,
        work_max: u64,
    ) -> FlagMovers {
        let evaluations_max = comparison.evaluations_within(work_max);
        let mut found = search::groups(comparison, evaluations_max);
        found.retain(|group, _| comparison.moves(group));
        let destinations = found.keys().map(|[_, after]| after.place).collect();
        let count = found.len();
        let groups = rows::of(comparison, found, evaluations_max);
        let hidden = count - groups.len();
        let environment = comparison.versions.environment;
        let mut entry = build!(FlagMovers {
            environment: environment.to_string(),
            flag: comparison.key.key().into(),
            title: format!("{} in {environment}", comparison.key.key()),
            groups,
            notes: Vec::from_iter(
                (hidden > 0).then(|| format!("and {}", words::counted(hidden, "more group")))
            )
        });
        if let Some(disabled) = enabled {
            let compared = Compared {
                comparison,
                disabled,
                destinations,
            };
            let unreached = self.unreached(&compared, work_max / 2);
            entry.notes.extend(unreached.notes);
            entry.unreached = Some(unreached.subjects).filter(|all| !all.is_empty());
        }
        self.work += comparison.work();
        self.is_abridged |= evaluations_max / 2 < search::subjects_wanted(comparison);
        self.skipped_lists.extend(comparison.skipped_lists());
        entry
    }
}

/// Why new rules or targets can change nothing.
fn needless_targeting(versions: &Versions<'_>, key: &StateKey) -> Option<String> {
    let comparison = Comparison::new(versions, key, versions.snapshots.each_ref());
    let flag = comparison.flags[1].as_ref()?;
    let mut policy = comparison.policy(1)?.clone();
    policy.enabled = true;
    let variant = words::name(words::label(Some(flag), policy.single_variant(flag)?));
    let is_targeted = !policy.rules.is_empty() || !policy.targets.is_empty();
    is_targeted.then(|| {
        format!("the default also serves {variant}, so all subjects get it while the flag is on")
    })
}

/// The subjects who move without needing, or needing to lack, any attribute.
#[derive(Clone, Copy)]
pub struct GeneralShare {
    /// If it has to be sampled, this is its lower bound.
    pub percent: f64,
    /// Whether rules on attributes may exempt subjects.
    pub has_rules: bool,
}

pub(crate) fn general_share(
    versions: &Versions<'_>,
    key: &StateKey,
    work_max: u64,
) -> GeneralShare {
    const COMPLETE_SUBJECTS: usize = 3;
    let comparison = Comparison::new(versions, key, versions.snapshots.each_ref());
    let sample_size =
        (work_max / comparison.work_per_subject() / 4).clamp(EVALUATIONS_MIN, 10_000) as u32;
    let is_new = comparison.policy(0).is_none();
    let moved = |subject: &TestSubject<'_>| {
        let mut shares = comparison.shares(subject, sample_size);
        // Code that waits for a new flag does without the feature.
        shares.groups.retain(|group, _| {
            comparison.moves(group)
                && !(is_new && rows::direction(&comparison, group) == Direction::Neutral)
        });
        let share = shares.groups.values().sum::<f64>().min(1.0);
        let error = if shares.is_sampled {
            (share * (1.0 - share) / f64::from(sample_size)).sqrt()
        } else {
            0.0
        };
        share - 2.0 * error
    };
    let plain = comparison.plain_subject(u32::MAX);
    let complete = (0..COMPLETE_SUBJECTS).map(|n| {
        let mut subject = plain.clone();
        for choice in comparison.attribute_choices() {
            if let Some(value) = choice.values().cycle().nth(n) {
                subject.attributes.entry(&choice.attribute).or_insert(value);
            }
        }
        moved(&subject)
    });
    let percent = match moved(&plain) {
        ..=0.0 => 0.0,
        share => words::rounded(100.0 * share.min(complete.fold(0.0, f64::max))),
    };
    let has_rules = comparison.attribute_choices().next().is_some();
    GeneralShare { percent, has_rules }
}
