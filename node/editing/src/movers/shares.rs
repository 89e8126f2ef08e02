//! Says how the shares of a change's audiences move.
//!
//! "Users where" claims something of all who match, so it needs a proof that nothing else decides for any of them.
//! Without one, the sentence names what may.

use pennon_evaluator::document::{Clause, Flag, Policy, Rule};
use pennon_evaluator::{Op, SUBJECT_KEY};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::RuleShare;
use pennon_raft_store::values::Ramp;

use crate::present::audience::{Audience, covers};
use crate::present::{sentence, status, words};

/// A longer condition would bury the verb, and the table has it.
pub(super) const CONDITION_CHARS_MAX: usize = 90;
const AUDIENCES_MAX: usize = 2;

/// One version of a flag, as it is served.
pub(super) struct Side<'a> {
    pub(super) flag: &'a Flag,
    pub(super) policy: &'a Policy,
    in_segments: Vec<RuleShare>,
    /// Whether some subjects may fail its prerequisites.
    is_limited: bool,
}

/// What may give a part of an audience another result than its shares say.
#[derive(Clone, Copy, Default, PartialEq)]
struct Limits {
    prerequisites: bool,
    targets: bool,
    rules: bool,
    holdout: bool,
}

/// What an audience gets in one version.
struct Served<'a> {
    /// Such as `25%`, or `blue` for a flag that is no boolean.
    text: String,
    /// The same without the values of variants, whose edit moves no share.
    shares: String,
    true_percent: Option<f64>,
    limits: Limits,
    /// The rules that may decide for a part of the audience.
    exceptions: Vec<&'a Rule>,
    /// What its percentages are of, unless that is subjects.
    attribute: Option<&'a str>,
}

impl Served<'_> {
    /// A further sentence, if the percentages are of teams or the like.
    fn unit(&self) -> String {
        match self.attribute {
            Some(attribute) => format!(" Users are split by {}.", words::name(attribute)),
            None => String::new(),
        }
    }
}

impl Limits {
    fn are_none(self) -> bool {
        self == Self::default()
    }

    fn include(self, other: Self) -> bool {
        (self.prerequisites || !other.prerequisites)
            && (self.targets || !other.targets)
            && (self.rules || !other.rules)
            && (self.holdout || !other.holdout)
    }

    /// The names of those that apply. `names` are in the order of the fields.
    fn named(self, names: [&str; 4], conjunction: &str) -> String {
        let applies = [self.prerequisites, self.targets, self.rules, self.holdout];
        let mut named = Vec::new();
        for (name, applies) in names.into_iter().zip(applies) {
            if applies {
                named.push(name);
            }
        }
        match &named[..] {
            [first @ .., last] if !first.is_empty() => {
                format!("{} {conjunction} {last}", first.join(", "))
            }
            _ => named.concat(),
        }
    }
}

impl<'a> Side<'a> {
    pub(super) fn new(
        view: &Machine,
        object: &ObjectId,
        flag: &'a Flag,
        policy: &'a Policy,
    ) -> Self {
        let mut prerequisites = policy.prerequisites.iter();
        Self {
            flag,
            policy,
            in_segments: RuleShare::stored(view, object, policy),
            is_limited: prerequisites.any(|one| !status::holds_for_all(view, object, one)),
        }
    }

    fn served(&self, when: &[Clause]) -> Served<'a> {
        let audience = Audience::of(self.policy, &self.in_segments, when);
        let differs = |variant: &str| audience.differs(self.flag, variant);
        let mut targets = self.policy.targets.iter();
        let limits = Limits {
            prerequisites: self.is_limited && differs(self.policy.off(self.flag)),
            targets: targets.any(|one| !one.subjects.is_empty() && differs(&one.variant)),
            rules: audience.exceptional_variants().any(differs),
            holdout: audience.has_holdout,
        };
        let true_percent = audience.true_percent(self.flag);
        let text = match true_percent {
            Some(percent) => format!("{}%", words::rounded(percent)),
            None => self.variants(Vec::from_iter(audience.shares.clone())),
        };
        let names = audience.shares.iter();
        let names = names.map(|(name, percent)| format!("{name} {} ", words::rounded(*percent)));
        let exceptions = audience.exceptions.iter();
        let serve_at = |at: &usize| {
            self.policy
                .rules
                .get(*at)
                .map_or(&self.policy.default, |rule| &rule.serve)
        };
        let serves = audience.taken.keys().map(serve_at);
        let splits = serves.filter(|serve| serve.percentages().len() > 1);
        let mut attributes =
            splits.filter_map(|serve| Some(serve.rollout()?.bucketing.attribute()));
        Served {
            attribute: attributes.find(|name| *name != SUBJECT_KEY),
            shares: true_percent.map_or_else(|| names.collect(), |_| text.clone()),
            text,
            true_percent,
            limits,
            exceptions: Vec::from_iter(exceptions.map(|(_, rule)| *rule)),
        }
    }

    fn variants(&self, shares: Vec<(&str, f64)>) -> String {
        if let [(only, _)] = shares[..] {
            return super::headline::variant(self.flag, only);
        }
        let parts = shares.into_iter().map(|(name, percent)| {
            let name = super::headline::variant(self.flag, name);
            format!("{}% {name}", words::rounded(percent))
        });
        Vec::from_iter(parts).join(" / ")
    }

    /// Who is in the experiment of the rule at this index, and how they are split.
    pub(super) fn experiment(&self, at: usize) -> Option<String> {
        let rule = &self.policy.rules[at];
        let key = &rule.experiment().filter(|_| !Ramp::has_written(rule))?.key;
        let audience = Audience::of(self.policy, &self.in_segments, &rule.when);
        let traffic = words::rounded(*audience.taken.get(&at)?);
        let has_rivals = self.is_limited
            || audience.has_holdout
            || !self.policy.targets.is_empty()
            || audience.exceptions.iter().any(|(other, _)| *other < at);
        let condition = words::cut(&sentence::of(&rule.when), CONDITION_CHARS_MAX);
        let users = match (has_rivals, rule.when.is_empty()) {
            (false, true) => "users".into(),
            (false, false) => format!("users where {condition}"),
            (true, true) => "the users who reach it".into(),
            (true, false) => format!("the users who reach it ({condition})"),
        };
        let split = self.variants(Vec::from_iter(rule.serve.percentages()));
        Some(format!(
            "Experiment {key} tests {traffic}% of {users}: {split}."
        ))
    }
}

/// The change of the general shares, or else of those of a few audiences. `None` if these do not describe it.
pub(super) fn describe([old, new]: &[Side<'_>; 2]) -> Option<String> {
    let [before, after] = [old, new].map(|side| side.served(&[]));
    if before.shares != after.shares {
        return Some(of_everyone(&before, &after) + &after.unit());
    }
    let audiences = changed_audiences(&old.policy.rules, &new.policy.rules)?;
    let mut sentences = Vec::new();
    for when in audiences {
        let condition = sentence::of(when);
        if condition.len() > CONDITION_CHARS_MAX {
            return None;
        }
        let [before, after] = [old, new].map(|side| side.served(when));
        // With equal shares, only an exception that has gone can have moved anybody.
        if before.shares != after.shares || before.limits.rules {
            sentences.push(of_audience(&condition, &before, &after) + &after.unit());
        }
    }
    (1..=AUDIENCES_MAX)
        .contains(&sentences.len())
        .then(|| sentences.join(" "))
}

/// The conditions of the rules that are new, gone, edited or moved up, without those that another of them includes.
fn changed_audiences<'r>(old: &'r [Rule], new: &'r [Rule]) -> Option<Vec<&'r [Clause]>> {
    let added = Vec::from_iter(new.iter().filter(|rule| !old.contains(rule)));
    let removed = Vec::from_iter(old.iter().filter(|rule| !new.contains(rule)));
    // A rule that was narrowed or shifted keeps a part of its audience, and no condition describes the rest.
    let keeps_a_part = |gone: &&Rule| {
        let mut successors = added.iter().filter(|rule| !covers(&rule.when, &gone.when));
        successors.any(|rule| covers(&gone.when, &rule.when) || may_overlap(&gone.when, &rule.when))
    };
    if removed.iter().any(keeps_a_part) {
        return None;
    }
    let mut changed = [added, removed].concat();
    if changed.is_empty() {
        for (at, rule) in new.iter().enumerate() {
            if old.iter().position(|one| one == rule) > Some(at) {
                changed.push(rule);
            }
        }
    }
    let mut audiences: Vec<&[Clause]> = Vec::new();
    for rule in changed.into_iter().filter(|rule| !rule.when.is_empty()) {
        if !audiences.iter().any(|known| covers(known, &rule.when)) {
            audiences.retain(|known| !covers(&rule.when, known));
            audiences.push(&rule.when);
        }
    }
    Some(audiences)
}

/// Whether both test a common attribute, and no two lists of values evidently exclude each other.
fn may_overlap(one: &[Clause], other: &[Clause]) -> bool {
    let mut has_common_attribute = false;
    for ours in one {
        for theirs in other
            .iter()
            .filter(|clause| clause.attribute == ours.attribute)
        {
            let are_lists = [ours, theirs]
                .iter()
                .all(|clause| clause.op == Op::In && !clause.negate);
            if are_lists
                && !ours
                    .values
                    .iter()
                    .any(|value| theirs.values.contains(value))
            {
                return false;
            }
            has_common_attribute |= ours.attribute.is_some();
        }
    }
    has_common_attribute
}

fn of_everyone(before: &Served<'_>, after: &Served<'_>) -> String {
    if after.limits.are_none() {
        return proven("", before, after);
    }
    let rules = words::counted(after.exceptions.len(), "rule");
    let names = ["prerequisites", "individual targets", &rules, "a holdout"];
    let first = after.limits.named(names, "and");
    let verb = match first.as_str() {
        "1 rule" | "a holdout" => "comes",
        _ => "come",
    };
    format!(
        "The default {}; {first} {verb} first.",
        course(before, after)
    )
}

fn of_audience(condition: &str, before: &Served<'_>, after: &Served<'_>) -> String {
    if after.limits.are_none() {
        return proven(&format!(" where {condition}"), before, after);
    }
    let names = [
        "a prerequisite",
        "an individual target",
        "another rule",
        "a holdout",
    ];
    // A rule that was widened gave a part of this audience its share before, and the reader sees no other rule in it.
    let has_stayed = |rule| after.exceptions.contains(rule);
    let course = match before.limits.rules && !before.exceptions.iter().all(has_stayed) {
        true => format!("is now {}", after.text),
        false => course(before, after),
    };
    format!(
        "Where {condition}, it {course}, unless {} decides.",
        after.limits.named(names, "or")
    )
}

/// The earlier share is given only if the exceptions that the sentence names cover its own.
fn course(before: &Served<'_>, after: &Served<'_>) -> String {
    match before.shares != after.shares && after.limits.include(before.limits) {
        true => format!("goes from {} to {}", before.text, after.text),
        false => format!("is now {}", after.text),
    }
}

/// For an audience that gets its shares without exception. `place` is empty, or its condition with "where".
fn proven(place: &str, before: &Served<'_>, after: &Served<'_>) -> String {
    let is_known = before.limits.are_none();
    let [from, to] = [&before.text, &after.text];
    let users = match place {
        "" => "all users".to_owned(),
        _ => format!("users{place}"),
    };
    let is_switch = !place.is_empty() && ["0%", "100%"].contains(&from.as_str());
    match (after.true_percent, to.as_str()) {
        (None, _) if is_known => format!("Goes from {from} to {to} for all users{place}."),
        (None, _) => format!("Serves {to} to {users}."),
        (Some(_), "100%") if is_switch || !is_known => format!("Gives it to {users}."),
        (Some(_), "0%") if is_switch || !is_known => format!("Takes it from {users}."),
        (Some(_), _) if is_known => format!("Goes from {from} to {to} of users{place}."),
        (Some(_), _) => format!("Goes to {to} of users{place}."),
    }
}
