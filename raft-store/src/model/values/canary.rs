//! The first step of a rollout on a few named hosts, and what a rollout remembers about the processes that read its flag.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::require;

/// The canary of a rollout that has started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Canary {
    /// The services whose processes are watched.
    pub services: Vec<String>,
    /// The hosts of the latest attempt.
    pub hosts: Vec<String>,
    /// The hosts of all attempts.
    pub exposed: Vec<String>,
    /// Whether the rollout's rule serves the variant on those hosts now.
    pub is_serving: bool,
    /// Whether the step waits for hosts, and so cannot end.
    pub is_waiting: bool,
    /// When the current attempt or step began, in Unix milliseconds.
    pub since_ms: u64,
    /// When the variant was last withdrawn, in Unix milliseconds.
    pub withdrawn_ms: u64,
    /// How often the variant was served.
    pub attempts: u32,
    /// How many attempts before the latest one failed.
    pub failures: u32,
    /// Whether its hosts serve the variant to half of their subjects, for a metric guard.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_split: bool,
    /// Since when a hold has paused the clock of a later step, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_ms: Option<u64>,
    /// The services that have a canary. It is empty if the canary was skipped, and absent if the cluster did not record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tested: Option<Vec<String>>,
}

/// What the leader does about a canary.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum CanaryAction {
    /// Also watches these services.
    Watch(Vec<String>),
    /// Begins an attempt on these hosts, after so many failures.
    Serve { hosts: Vec<String>, failures: u32 },
    /// Stops serving the variant, for this reason.
    Withdraw(String),
    /// Holds the step, for this reason.
    Wait(String),
    /// Ends that hold, for this reason.
    Proceed(String),
    /// Leaves the decision to a person, for this reason.
    Suspend(String),
    /// As `Serve`, with the services that these hosts test. During an attempt, it replaces the hosts.
    Cover {
        hosts: Vec<String>,
        services: Vec<String>,
        failures: u32,
    },
}

impl Canary {
    /// The name under which it is reported among the guards.
    pub const GUARD: &str = "canary";
    /// The most hosts at once, if each service has a canary.
    pub const SERVICES_MAX: u32 = 3_000;
    /// The longest calm time. The exits of one deploy on one host are no further apart.
    pub const CALM_MAX_MS: u64 = 5 * 60_000;

    /// For how long a service must be without a wave of exits, in a rollout with this interval.
    pub fn calm_ms(every_ms: u64) -> u64 {
        every_ms.min(Self::CALM_MAX_MS)
    }

    /// Begins a step. The canary step waits for its hosts first.
    pub fn begin_step(&mut self, is_canary_step: bool, now_ms: u64) {
        self.is_serving = false;
        self.is_waiting = is_canary_step;
        self.paused_ms = None;
        self.since_ms = now_ms;
    }

    /// Forgets what happened before a person resumed a suspended rollout.
    pub fn start_over(&mut self, is_canary_step: bool, now_ms: u64) {
        self.exposed.clone_from(&self.hosts);
        if is_canary_step && !self.is_serving {
            self.tested.iter_mut().for_each(Vec::clear);
        }
        self.attempts = u32::from(self.is_serving);
        self.failures = 0;
        self.is_waiting = is_canary_step;
        self.paused_ms = None;
        self.since_ms = now_ms;
    }

    /// Applies an action. `count` is the number of hosts that the rollout asks for.
    ///
    /// # Errors
    /// The action would expose too many hosts.
    pub fn take(&mut self, action: &CanaryAction, count: u32, now_ms: u64) -> Result<(), Fault> {
        match action {
            CanaryAction::Watch(services) => extend(&mut self.services, services),
            CanaryAction::Serve { hosts, failures }
            | CanaryAction::Cover {
                hosts, failures, ..
            } => {
                let count = count as usize;
                extend(&mut self.exposed, hosts);
                require(
                    (1..=count).contains(&hosts.len()) && self.exposed.len() <= 2 * count,
                    "/canary",
                    format!("at most {count} hosts at once, and {} in all", 2 * count),
                )?;
                self.hosts.clone_from(hosts);
                let mut is_extension = false;
                if let CanaryAction::Cover { services, .. } = action {
                    self.tested = Some(services.clone());
                    is_extension = self.is_serving;
                }
                self.attempts += u32::from(!is_extension);
                self.failures = *failures;
                self.is_serving = true;
                self.is_waiting = true;
                self.since_ms = now_ms;
            }
            CanaryAction::Withdraw(_) => {
                self.is_serving = false;
                self.is_waiting = true;
                self.withdrawn_ms = now_ms;
            }
            CanaryAction::Wait(_) if self.is_waiting => {}
            CanaryAction::Wait(_) => {
                self.is_waiting = true;
                self.paused_ms = Some(now_ms);
            }
            CanaryAction::Proceed(_) => {
                self.is_waiting = false;
                self.paused_ms = None;
            }
            CanaryAction::Suspend(_) => {}
        }
        Ok(())
    }

    /// How long the step can at most still last when a hold ends.
    pub fn remaining_ms(&self, every_ms: u64) -> u64 {
        every_ms
    }

    /// When the step is due if its wait ends now. The canary's interval begins then, and a later step goes on where it was.
    pub fn due_after_wait(&self, due_ms: u64, every_ms: u64, now_ms: u64) -> u64 {
        let left_ms = self
            .paused_ms
            .map_or(u64::MAX, |paused_ms| due_ms.saturating_sub(paused_ms));
        now_ms + left_ms.min(self.remaining_ms(every_ms))
    }
}

fn extend(names: &mut Vec<String>, more: &[String]) {
    names.extend_from_slice(more);
    names.sort();
    names.dedup();
}
