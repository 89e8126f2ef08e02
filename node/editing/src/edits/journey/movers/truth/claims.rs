//! Reads what a text claims, and compares that with the results. It knows nothing of how the text was made.

use pennon_evaluator::Reason;
use pennon_evaluator::document::{Clause, Document, Policy};

use super::{Matches, PEOPLE, Result, audiences};
use crate::present::sentence;

type Checked = std::result::Result<(), String>;

/// What a text names as deciding first.
#[derive(Clone, Copy, Default)]
struct Exceptions {
    prerequisites: bool,
    targets: bool,
    rules: bool,
}

/// A title is about the rules alone.
const ALL: Exceptions = Exceptions {
    prerequisites: true,
    targets: true,
    rules: true,
};

impl Exceptions {
    fn named_in(text: &str) -> Self {
        Self {
            prerequisites: text.contains("prerequisite"),
            targets: text.contains("target"),
            rules: text.contains("rule"),
        }
    }
}

/// One edit, before and after.
pub(super) struct Change<'a> {
    pub(super) policies: &'a [Policy; 2],
    pub(super) results: [&'a [Result]; 2],
}

/// Who matches the condition with which a text begins, and the rest of the text. The longest one is meant.
fn condition(text: &str) -> (Matches, &str) {
    let found = audiences().into_iter().filter_map(|(when, matches)| {
        let when = Vec::from_iter(when.iter().map(|one| Clause::from_json(one).unwrap()));
        Some((matches, text.strip_prefix(&sentence::of(&when))?))
    });
    let found = found.min_by_key(|(_, rest)| rest.len());
    found.unwrap_or_else(|| panic!("unknown condition: {text}"))
}

/// The same for a text that may begin with a word before a condition. Without that, it is about everyone.
fn after_word<'t>(word: &str, text: &'t str) -> (Matches, &'t str) {
    text.strip_prefix(word).map_or((|_| true, text), condition)
}

/// `25%` is the share of true. Otherwise the text is one value, or a list such as `10% on / 90% off`.
fn shares(text: &str) -> Vec<(&str, f64)> {
    let parts = text.split(" / ").map(|part| match part.split_once('%') {
        Some((percent, "")) => ("true", percent.parse().unwrap()),
        Some((percent, value)) => (value.trim(), percent.parse().unwrap()),
        None => (part, 100.0),
    });
    parts.collect()
}

/// None and all are exact. Any other share may be off by four and a half standard deviations.
fn check_share(claimed: f64, count: usize, of: usize) -> Checked {
    let size = of as f64;
    let real = 100.0 * count as f64 / size;
    let error = 4.5 * (claimed * (100.0 - claimed) / size).sqrt();
    if of > 0 && (real - claimed).abs() > error + 1e-6 {
        return Err(format!(
            "it says {claimed}%, but that is {real:.1}% of {of}"
        ));
    }
    Ok(())
}

impl Change<'_> {
    /// The indexes of the people who match, and for whom no exception decides in either version.
    fn people(&self, matches: Matches, except: Exceptions) -> Vec<usize> {
        let rules = self.policies.iter().flat_map(|policy| &policy.rules);
        let mut others = Vec::new();
        for rule in rules.filter(|rule| except.rules && !rule.when.is_empty()) {
            let (other, _) = condition(&sentence::of(&rule.when));
            if PEOPLE.iter().any(|one| matches(one) && !other(one)) {
                others.push(other);
            }
        }
        let is_excepted = |at: usize| {
            self.results.iter().any(|side| match side[at].reason {
                Reason::PrerequisiteFailed => except.prerequisites,
                Reason::TargetMatch => except.targets,
                _ => others.iter().any(|other| other(&PEOPLE[at])),
            })
        };
        let all = 0..PEOPLE.len();
        Vec::from_iter(all.filter(|at| matches(&PEOPLE[*at]) && !is_excepted(*at)))
    }

    fn check_shares(&self, side: usize, people: &[usize], text: &str) -> Checked {
        shares(text).into_iter().try_for_each(|(value, percent)| {
            let getting = people
                .iter()
                .filter(|at| self.results[side][**at].value == value);
            check_share(percent, getting.count(), people.len())
        })
    }

    /// `from A to B`, or `B` alone.
    fn check_course(&self, people: &[usize], text: &str) -> Checked {
        let text = text
            .trim_start_matches("goes ")
            .trim_start_matches("is now ");
        let Some((from, to)) = text
            .strip_prefix("from ")
            .and_then(|one| one.split_once(" to "))
        else {
            return self.check_shares(1, people, text.trim_start_matches("to "));
        };
        self.check_shares(0, people, from)?;
        self.check_shares(1, people, to)
    }

    /// `users` is `all users` or `users where …`, and perhaps an exception.
    fn check_users(&self, users: &str, course: &str) -> Checked {
        let rest = users.trim_start_matches("all ").trim_start_matches("users");
        let (matches, rest) = after_word(" where ", rest);
        self.check_course(&self.people(matches, Exceptions::named_in(rest)), course)
    }

    fn check_experiment(&self, text: &str) -> Checked {
        let (key, text) = text.split_once(" tests ").unwrap();
        let (percent, text) = text.split_once("% of ").unwrap();
        let (users, split) = text.split_once(": ").unwrap();
        let rules = &self.policies[1].rules;
        let rule = rules
            .iter()
            .position(|one| one.has_experiment(key))
            .unwrap();
        let reaching = users.strip_prefix("the users who reach it");
        let (matches, _) = match reaching {
            Some(rest) => after_word(" (", rest),
            None => after_word("users where ", users),
        };
        let after = self.results[1];
        let mut people = self.people(matches, Exceptions::default());
        if reaching.is_some() {
            people.retain(|at| {
                !matches!(
                    after[*at].reason,
                    Reason::PrerequisiteFailed | Reason::TargetMatch
                ) && after[*at].rule.is_none_or(|decided| decided >= rule)
            });
        }
        let size = people.len();
        people.retain(|at| after[*at].rule == Some(rule));
        check_share(percent.parse().unwrap(), people.len(), size)?;
        self.check_shares(1, &people, split)
    }

    fn check_nobody(&self, is_wrong: impl Fn(&Result, &Result) -> bool) -> Checked {
        let mut pairs = self.results[0].iter().zip(self.results[1]);
        match pairs.position(|(old, new)| is_wrong(old, new)) {
            Some(at) => Err(format!("{} contradicts it", PEOPLE[at].subject.key())),
            None => Ok(()),
        }
    }

    pub(super) fn check_sentence(&self, text: &str) -> Checked {
        let mut parts = text.trim_end_matches('.').split(". ");
        parts.try_for_each(|part| self.check_part(part))
    }

    fn check_part(&self, text: &str) -> Checked {
        let is_of_all = |users: &str| users.starts_with("users where") || users == "all users";
        if let Some(rest) = text.strip_prefix("Goes ") {
            let split = rest.split_once(" of ").or(rest.split_once(" for "));
            let (course, users) = split.unwrap();
            self.check_users(users, course)
        } else if let Some(users) = text
            .strip_prefix("Gives it to ")
            .filter(|one| is_of_all(one))
        {
            self.check_users(users, "100%")
        } else if let Some(users) = text
            .strip_prefix("Takes it from ")
            .filter(|one| is_of_all(one))
        {
            self.check_users(users, "0%")
        } else if let Some((served, users)) = text
            .strip_prefix("Serves ")
            .and_then(|one| one.split_once(" to "))
        {
            self.check_users(users, served)
        } else if let Some((course, first)) = text
            .strip_prefix("The default ")
            .and_then(|one| one.split_once("; "))
        {
            self.check_course(&self.people(|_| true, Exceptions::named_in(first)), course)
        } else if let Some(rest) = text.strip_prefix("Where ") {
            let (matches, rest) = condition(rest);
            let (course, unless) = rest
                .trim_start_matches(", it ")
                .split_once(", unless ")
                .unwrap();
            self.check_course(&self.people(matches, Exceptions::named_in(unless)), course)
        } else if let Some(rest) = text.strip_prefix("Experiment ") {
            self.check_experiment(rest)
        } else if let Some(value) = text.strip_prefix("Turns it off: everyone gets ") {
            self.check_nobody(|_, new| new.value != value)
        } else if let Some((_, value)) = text
            .strip_prefix("Users who fail ")
            .and_then(|one| one.split_once(" get "))
        {
            self.check_nobody(|_, new| {
                new.reason == Reason::PrerequisiteFailed && new.value != value
            })
        } else if text == "Nobody loses it" || text == "No loss was found" {
            self.check_nobody(|old, new| old.value == "true" && new.value != "true")
        } else if text.starts_with("No change was found") {
            self.check_nobody(|old, new| old.value != new.value)
        } else if text.contains('%') || text.replace("some users", "").contains("users where") {
            Err(format!("it has an unknown claim: {text}"))
        } else {
            // The rest says only that somebody moves, which the review has an example of.
            Ok(())
        }
    }

    pub(super) fn check_title(&self, title: &str) -> Checked {
        if !self.policies[1].enabled {
            return Ok(());
        }
        let [old, new] = self.policies;
        let is_launch = old.default != new.default && old.rules == new.rules;
        if is_launch && !title.contains("by default") {
            return Err("it leaves out the new default".into());
        }
        for part in title.split("; ").filter(|part| !part.ends_with('…')) {
            if let Some(served) = part
                .strip_prefix("serve ")
                .filter(|one| !one.contains(" to "))
            {
                let served = served.trim_end_matches(" by default");
                let end = served.find(" if ").unwrap_or(served.len());
                let (matches, _) = after_word(" if ", &served[end..]);
                self.check_shares(1, &self.people(matches, ALL), &served[..end])?;
            } else if let Some((key, rest)) = part
                .strip_prefix("run experiment ")
                .and_then(|one| one.split_once(" on "))
            {
                let (percent, rest) = rest.split_once('%').unwrap();
                let people = self.people(after_word(" if ", rest).0, ALL);
                let rule = new.rules.iter().position(|one| one.has_experiment(key));
                let tested = people
                    .iter()
                    .filter(|at| self.results[1][**at].rule == rule);
                check_share(percent.parse().unwrap(), tested.count(), people.len())?;
            }
        }
        Ok(())
    }

    pub(super) fn check_status(&self, status: &str) -> Checked {
        let unchanged = Change {
            policies: &[0, 1].map(|_| self.policies[1].clone()),
            results: [self.results[1]; 2],
        };
        let is_targeted = status.starts_with("Targeted") || status.contains("with exceptions");
        let except = Exceptions {
            prerequisites: status.to_lowercase().contains("limited by"),
            targets: is_targeted,
            rules: is_targeted,
        };
        let general = status
            .trim_start_matches("Targeted + ")
            .trim_start_matches("Targeted, else ");
        let shares = match general.split(',').next().unwrap() {
            "Turned off" => return Ok(()),
            "Nobody" | "Targeted" => "0%",
            text if text == "Everyone" || text.starts_with("Limited by") => "100%",
            text => text,
        };
        unchanged.check_shares(1, &unchanged.people(|_| true, except), shares)
    }
}
