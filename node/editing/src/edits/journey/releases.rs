//! Seeded weeks in an environment that requires approval: the journey's edits are scheduled, requested, approved late,
//! paused and overridden, tokens are revoked, and the scheduler has outages.
//!
//! What runs is what was approved, a scheduled disable always happens, and nothing is dropped without a trace.

use std::collections::BTreeMap;

use pennon_evaluator::document::{Document, Policy};
use pennon_raft_store::level::Planted;
use pennon_raft_store::merge::merge;
use pennon_raft_store::values::{Author, PendingAction, PendingChange, PendingState};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::world::{Done, Manner, World};
use super::{Step, Story, random_step};

const SEEDS: u64 = 60;
const MOVES: usize = 40;
const ENVIRONMENT: &str = "production";
const HOUR_MS: u64 = 3_600_000;

#[derive(Debug)]
enum Move {
    /// After so many hours, or once it is approved.
    Defer(Step, Option<u64>),
    Override(Step),
    KillSwitch,
    /// These pick an open change.
    Approve(usize),
    Pause(usize),
    Resume(usize),
    RevokeAuthor,
    RevokeApprover,
    /// The scheduler is absent until the end of so many hours.
    Wait(u64),
}

fn random_move(random: &mut StdRng) -> Move {
    let (hours, pick) = (random.random_range(1..5), random.random_range(0..100));
    let edit = loop {
        if let step @ (Step::Edit(_) | Step::Import | Step::Create) = random_step(random) {
            break step;
        }
    };
    match random.random_range(0..26) {
        0..3 => Move::Defer(Step::Switch(true), Some(hours)),
        3..5 => Move::Defer(Step::Switch(false), Some(hours)),
        5..8 => Move::Defer(edit, Some(hours)),
        8 => Move::Defer(edit, None),
        9 => Move::Override(edit),
        10 => Move::Override(Step::Switch(true)),
        11 => Move::KillSwitch,
        12..19 => Move::Approve(pick),
        19 => Move::Pause(pick),
        20 => Move::Resume(pick),
        21 if pick < 50 => Move::RevokeAuthor,
        21 => Move::RevokeApprover,
        22 => Move::Wait(hours),
        _ => Move::Wait(1),
    }
}

struct Week {
    world: World,
    author: Author,
    approver: String,
    /// The policy that each approver was shown.
    shown: BTreeMap<String, Value>,
    /// The time of the latest scheduled disable that has run.
    closed_ms: u64,
    counts: BTreeMap<&'static str, usize>,
}

impl Week {
    fn new(planted: Option<Planted>) -> Self {
        let mut world = World::new().with_approvals(ENVIRONMENT, planted);
        let id = world.issue_token();
        Self {
            author: Author {
                actor: id.clone(),
                id,
            },
            approver: world.issue_token(),
            world,
            shown: BTreeMap::new(),
            closed_ms: 0,
            counts: BTreeMap::new(),
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn pick(&self, pick: usize, states: &[PendingState]) -> Option<String> {
        let mut keys = self.world.changes();
        keys.retain(|_, change| states.contains(&change.state));
        let count = keys.len().max(1);
        keys.into_keys().nth(pick % count)
    }

    fn make(&mut self, next: &Move) -> Option<Done> {
        use PendingState::{Active, AwaitingApproval, Paused, Suspended};
        match next {
            Move::Defer(step, hours) => {
                let at_ms = hours.map(|hours| self.world.now_ms + hours * HOUR_MS);
                self.world.take_as(
                    Manner::Deferred(self.author.clone(), at_ms),
                    ENVIRONMENT,
                    step,
                )
            }
            Move::Override(step) => self.world.take_as(Manner::Overriding, ENVIRONMENT, step),
            Move::KillSwitch => self.world.take(ENVIRONMENT, &Step::Switch(false)),
            Move::Approve(pick) => {
                let key = self.pick(*pick, &[AwaitingApproval])?;
                let shown = self.world.changes()[&key].writes[0].shown.clone();
                self.shown.insert(key.clone(), shown.unwrap().after);
                let id = self.approver.clone();
                self.world.act_on(
                    &key,
                    PendingAction::Approve {
                        id,
                        is_override: false,
                    },
                )
            }
            Move::Pause(pick) => {
                let key = self.pick(*pick, &[Active])?;
                self.world.act_on(&key, PendingAction::Pause)
            }
            Move::Resume(pick) => {
                let key = self.pick(*pick, &[Paused, Suspended])?;
                self.world
                    .act_on(&key, PendingAction::Resume(self.author.clone()))
            }
            Move::RevokeAuthor => {
                let revoked = std::mem::replace(&mut self.author.id, self.world.issue_token());
                self.world.revoke_token(&revoked)
            }
            Move::RevokeApprover => {
                let revoked = std::mem::replace(&mut self.approver, self.world.issue_token());
                self.world.revoke_token(&revoked)
            }
            Move::Wait(hours) => {
                self.world.now_ms += hours * HOUR_MS;
                None
            }
        }
    }

    /// Does what the scheduler does.
    fn run_due(&mut self) {
        let now_ms = self.world.now_ms;
        let is_due = |(_, change): &(String, PendingChange)| {
            change.state == PendingState::Active && change.due_ms <= now_ms
        };
        while let Some((key, change)) = (self.world.changes().into_iter().filter(is_due))
            .min_by_key(|(_, change)| change.due_ms)
        {
            let is_missed = change.is_missed(change.due_ms, now_ms);
            let action = if is_missed {
                PendingAction::Miss
            } else {
                PendingAction::Apply(None)
            };
            let replaced =
                crate::stored::value(&self.world.machine, &super::world::policy_id(ENVIRONMENT));
            self.world.act_on(&key, action).unwrap();
            if self.world.changes()[&key].state == PendingState::Applied {
                self.check_applied(&key, &change, &replaced);
            }
        }
    }

    fn check_applied(&mut self, key: &str, change: &PendingChange, replaced: &Value) {
        let is_on = self
            .world
            .policy(ENVIRONMENT)
            .is_some_and(|policy| policy.enabled);
        if change.only_disables() {
            assert!(!is_on, "{key} did not disable the flag");
            self.closed_ms = self.closed_ms.max(change.at_ms.unwrap_or(0));
            return self.count("disables");
        }
        let is_late = change.at_ms.is_some_and(|at_ms| at_ms <= self.closed_ms);
        assert!(
            !(is_late && change.writes[0].enables()),
            "{key} reopened a closed window"
        );
        if is_on {
            let mut shown = self.shown[key].clone();
            let write = &change.writes[0];
            let without_targets = |value: &Value| {
                let mut policy = Policy::from_json(value).ok()?;
                policy.targets.clear();
                Some(policy)
            };
            // An approver of targets alone, who saw the flag on, agreed to that edit of whatever it serves by then.
            if shown["enabled"] == true
                && without_targets(&write.before)
                    .is_some_and(|old| Some(old) == without_targets(&write.value))
            {
                shown = merge(&write.before, &write.value, replaced).unwrap();
            }
            let approved = self.world.with_policy(ENVIRONMENT, &shown).unwrap();
            assert!(
                self.world.results(ENVIRONMENT) == approved.results(ENVIRONMENT),
                "{key} served what nobody approved"
            );
            self.count("approved changes");
        }
    }

    fn check_disables_happen(&self) {
        for (key, change) in self
            .world
            .changes()
            .iter()
            .filter(|(_, change)| change.only_disables())
        {
            let is_pending = change.at_ms.is_none_or(|at_ms| at_ms > self.world.now_ms);
            let is_fine = match change.state {
                PendingState::Applied | PendingState::Paused => true,
                PendingState::Active => is_pending,
                _ => change.at_ms.is_none(),
            };
            assert!(is_fine, "the disable {key} is {}", change.state.words());
        }
    }

    /// A change that stops going ahead is named to whoever caused that, and is listed as stuck.
    fn check_traces(
        &mut self,
        before: &BTreeMap<String, PendingChange>,
        done: &Done,
        is_resumed: bool,
    ) {
        let stuck = Vec::from_iter(
            self.world
                .machine
                .obstacles(self.world.now_ms)
                .map(|(key, ..)| key.to_string()),
        );
        let changes = self.world.changes();
        for (key, was) in before
            .iter()
            .filter(|(key, was)| changes[*key].state != was.state)
        {
            let (what, is_listed) = match changes[key].state {
                PendingState::Suspended => ("suspensions", stuck.contains(key)),
                PendingState::Lapsed => ("lapses", stuck.contains(key)),
                PendingState::AwaitingApproval
                    if !is_resumed || was.state == PendingState::Active =>
                {
                    ("void approvals", true)
                }
                _ => continue,
            };
            let is_named = done
                .warnings
                .iter()
                .any(|one| one.message.contains(&format!("{key} (")));
            assert!(is_named && is_listed, "{key} stopped without a trace");
            self.count(what);
        }
    }
}

/// Returns how often each thing happened.
fn run(seeds: u64, planted: Option<Planted>) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    for seed in 0..seeds {
        let (mut random, mut week) = (StdRng::seed_from_u64(seed), Week::new(planted));
        let mut story = Story(format!("seed {seed}"));
        week.counts = counts;
        for _ in 0..MOVES {
            let (next, before) = (random_move(&mut random), week.world.changes());
            story.0 += &format!("\n{}: {next:?}", week.world.machine.next_version());
            let done = week.make(&next).unwrap_or_default();
            week.check_traces(&before, &done, matches!(next, Move::Resume(_)));
            week.run_due();
            week.check_disables_happen();
        }
        counts = week.counts;
    }
    counts
}

#[test]
fn a_few_random_weeks_do_what_was_approved() {
    let counts = run(SEEDS / 10, None);
    assert!(!counts.is_empty(), "{counts:?}");
}

#[test]
#[ignore = "slow"]
fn a_random_week_of_schedules_and_approvals_does_what_was_approved() {
    let counts = run(SEEDS, None);
    assert!(
        counts.len() == 5 && counts.values().all(|count| *count >= 10),
        "{counts:?}"
    );
}

#[test]
#[should_panic(expected = "what nobody approved")]
fn an_approval_that_binds_nothing_is_seen() {
    run(SEEDS, Some(Planted::IgnoresReview));
}

#[test]
#[should_panic(expected = "is suspended")]
fn a_suspended_disable_is_seen() {
    run(SEEDS, Some(Planted::SuspendsDisables));
}

#[test]
#[should_panic(expected = "reopened a closed window")]
fn a_reopened_window_is_seen() {
    run(SEEDS, Some(Planted::ReopensWindows));
}
