//! Seeded random sequences of what users do to one flag, against the real planner.
//!
//! [`laws`] checks that subjects get what was asked for. This module checks that each review comes true, also for imported
//! flags, and has the steps that the other journeys share.

mod actions;
mod enables;
mod files;
mod imported;
mod laws;
mod movers;
mod plans;
mod projects;
mod reach;
mod releases;
mod rollouts;
mod safety;
mod tokens;
mod wishes;
mod world;

use std::collections::BTreeMap;

use pennon_evaluator::Op;
use pennon_evaluator::document::Clause;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::world::{COUNTRIES, CROWD, Done, ENVIRONMENTS, FLAG, Results, World};
use super::percentages::Split;
use super::targeting::{Choice, Edit};

const SEEDS: u64 = 150;
const STEPS: usize = 30;

#[derive(Clone, Debug)]
enum Step {
    /// Deletes the policy, as if the flag were new here.
    Create,
    Edit(Edit),
    GuardedRollout,
    Advance,
    RollBack,
    StartExperiment {
        traffic: f64,
    },
    StopExperiment {
        ship: bool,
    },
    /// From the other environment.
    Promote,
    Import,
    /// The change that many steps ago.
    Undo(usize),
    Switch(bool),
    Archive(bool),
}

fn rule(country: &str, variant: &str, position: Option<usize>) -> Edit {
    Edit::AddRule {
        id: None,
        when: vec![Clause::new(Some("country"), Op::In, vec![country.into()])],
        serve: Choice::Variant(variant.into()),
        position,
    }
}

fn percentage(on: f64, rule: Option<String>) -> Edit {
    let percentages = BTreeMap::from([("on".into(), on)]);
    let split = Split {
        percentages,
        bucket_by: None,
    };
    Edit::Rollout { rule, split }
}

fn random_step(random: &mut StdRng) -> Step {
    let country = COUNTRIES[random.random_range(0..COUNTRIES.len())];
    let variant = ["on", "off"][random.random_range(0..2)];
    let position: usize = random.random_range(1..4);
    let share = [0.0, 10.0, 100.0][random.random_range(0..3)];
    match random.random_range(0..28) {
        0 => Step::Create,
        1..4 => Step::Edit(rule(country, variant, None)),
        4 => Step::Edit(rule(country, variant, Some(position))),
        5 => Step::Edit(Edit::MoveRule {
            rule: "1".into(),
            position,
        }),
        6 | 7 => Step::Edit(Edit::RemoveRule(position.to_string())),
        8 => Step::Edit(Edit::Target {
            subjects: vec![format!("{country}-0")],
            variant: Some(variant.into()),
        }),
        9 | 10 => Step::Edit(percentage(share, None)),
        11 => Step::Edit(percentage(share, Some(position.to_string()))),
        12..16 => Step::GuardedRollout,
        16 => Step::Advance,
        17 => Step::RollBack,
        18 => Step::StartExperiment {
            traffic: share.max(50.0),
        },
        19 => Step::StopExperiment {
            ship: variant == "on",
        },
        20 | 21 => Step::Promote,
        22 => Step::Import,
        23 | 24 => Step::Undo(position),
        25 | 26 => Step::Switch(variant == "on"),
        _ => Step::Archive(position == 1),
    }
}

/// One step in one environment, and the states around it.
struct Taken<'a> {
    step: &'a Step,
    environment: &'a str,
    before: &'a World,
    after: &'a World,
    done: &'a Done,
}

impl Taken<'_> {
    fn warns(&self, code: &str) -> bool {
        self.done
            .warnings
            .iter()
            .any(|one| one.code.starts_with(code))
    }

    fn results(&self) -> Results {
        self.after.results(self.environment)
    }

    fn check_review_came_true(&self) {
        let Some(review) = &self.done.review else {
            return;
        };
        // A review calls a null variant the default in the code.
        let results = |world: &World, environment: &str| {
            let (flag, mut results) = (world.flag(), world.results(environment));
            for got in results.values_mut() {
                got.take_if(|variant| flag.is_caller_default(variant));
            }
            results
        };
        for environment in ENVIRONMENTS {
            let mut announced = results(self.before, environment);
            let effects = review
                .effects
                .iter()
                .filter(|one| one.environment == environment && one.flag == FLAG);
            for subject in effects.flat_map(|one| &one.subjects) {
                assert_eq!(announced[&subject.subject_key], subject.before);
                announced.insert(subject.subject_key.clone(), subject.after.clone());
            }
            let actual = results(self.after, environment);
            assert_eq!(actual, announced, "the review announced other results");
            let mut lines = review.diffs.iter().flat_map(|one| &one.lines);
            let shows_change = lines.any(|line| !line.starts_with(' '));
            assert!(
                shows_change || actual == results(self.before, environment),
                "the diff hid a change"
            );
        }
    }

    /// The percentage that was asked for is the one that is served, and nobody moves against its direction.
    fn check_percentage_holds(&self) {
        let wanted = match self.step {
            Step::Edit(Edit::Rollout { rule: None, split }) => split.percentages["on"],
            Step::GuardedRollout => 10.0,
            _ => return,
        };
        let before = self.before.policy(self.environment);
        let rules = before.map(|policy| policy.rules).unwrap_or_default();
        let is_served = self
            .after
            .policy(self.environment)
            .is_some_and(|one| one.enabled);
        if !is_served || self.after.flag().archived || rules.iter().any(|one| one.when.is_empty()) {
            return;
        }
        let [was, is] = [self.before, self.after].map(|one| one.getting(self.environment, "on"));
        let percent = is.len() as f64 * 100.0 / CROWD as f64;
        assert!(
            (percent - wanted).abs() < 4.0,
            "{percent}% instead of {wanted}%"
        );
        assert!(
            was.is_subset(&is) || is.is_subset(&was),
            "subjects were exchanged"
        );
        let [was, is] =
            [self.before, self.after].map(|one| one.getting(self.environment, "caller-default"));
        let had_policy = self.before.policy(self.environment).is_some();
        assert!(
            !had_policy || !was.is_empty() || is.is_empty(),
            "subjects were moved to the caller's default"
        );
    }

    fn check_disabled_serves_off(&self) {
        let policy = self.after.policy(self.environment);
        let Some(policy) = policy.filter(|policy| !policy.enabled) else {
            assert!(!matches!(self.step, Step::Switch(false)));
            return;
        };
        let flag = self.after.flag();
        let off = (!flag.archived).then(|| policy.off(&flag).to_owned());
        assert!(
            self.results().values().all(|got| *got == off),
            "a disabled flag is served"
        );
        if matches!(self.step, Step::Switch(false)) {
            assert_ne!(off.as_deref(), Some("caller-default"));
        }
    }

    fn check_managed_rules_have_owners(&self) {
        for environment in ENVIRONMENTS {
            let known = self.before.orphans(environment);
            let is_new = self
                .after
                .orphans(environment)
                .iter()
                .any(|one| !known.contains(one));
            assert!(
                !is_new || self.warns("managed-rule"),
                "a managed rule lost its owner, with no warning"
            );
            // Only a raw write or an undo may do that at all. A promotion may copy what has no owner anyway.
            let may = match self.step {
                Step::Import | Step::Undo(_) => true,
                Step::Promote => ENVIRONMENTS
                    .iter()
                    .any(|one| !self.before.orphans(one).is_empty()),
                _ => false,
            };
            assert!(
                !is_new || may,
                "an editing command left a managed rule without its owner"
            );
        }
    }
}

/// Takes a step and checks it. Returns `None` if it was refused, which must change nothing.
fn take(world: &mut World, environment: &str, step: &Step) -> Option<Done> {
    let before = world.clone();
    let Some(done) = world.take(environment, step) else {
        assert_eq!(world.machine.digest(), before.machine.digest());
        return None;
    };
    let taken = Taken {
        step,
        environment,
        before: &before,
        after: world,
        done: &done,
    };
    taken.check_review_came_true();
    taken.check_percentage_holds();
    taken.check_disabled_serves_off();
    taken.check_managed_rules_have_owners();
    Some(done)
}

/// Takes random journeys from a world. Returns how often each kind of step was possible.
fn wander(start: &World, seeds: u64) -> BTreeMap<String, usize> {
    let mut taken = BTreeMap::new();
    for seed in 0..seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = start.clone();
        let mut story = Story(format!("seed {seed}"));
        for _ in 0..STEPS {
            let environment = ENVIRONMENTS[usize::from(random.random_ratio(1, 3))];
            let step = random_step(&mut random);
            let text = format!("{step:?}");
            story.0 += &format!("\n{environment}: {text}");
            let is_taken = take(&mut world, environment, &step).is_some();
            story.0 += if is_taken { "" } else { " (refused)" };
            let kind = text.trim_start_matches("Edit(").split([' ', '(']).next();
            *taken.entry(kind.unwrap().to_owned()).or_insert(0) += usize::from(is_taken);
        }
    }
    taken
}

#[test]
fn every_step_of_a_few_journeys_does_what_it_says() {
    assert!(!wander(&World::new(), SEEDS / 10).is_empty());
}

#[test]
#[ignore = "slow"]
fn every_step_of_a_random_journey_does_what_it_says() {
    let taken = wander(&World::new(), SEEDS);
    assert!(
        taken.values().all(|count| *count >= 10),
        "some steps were rarely possible: {taken:?}"
    );
}

/// The steps so far, printed when a check fails.
struct Story(String);

impl Drop for Story {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.0);
        }
    }
}
