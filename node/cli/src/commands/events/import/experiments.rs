//! Warns about events that no experiment will count.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::{Event, ObjectName};
use pennon_evaluator::document::Policy;
use pennon_raft_store::command::Kind;
use pennon_raft_store::values::ExperimentConfig;

use super::report::{Report, quoted};
use crate::failure::Failure;
use crate::remote::connection::{CliContext, decode};
use crate::remote::documents::document;

/// Bounds memory and requests. Further pairs of flag and experiment are not checked.
const PAIRS_MAX: usize = 1_000;

/// Names the final results that new outcomes come too late for. `spans` has their first and last times, by event name.
pub(super) async fn check_final(
    context: &CliContext,
    environment: &str,
    spans: &BTreeMap<String, [u64; 2]>,
    report: &Report,
) {
    if spans.is_empty() {
        return;
    }
    // A server token cannot read experiments. Their results give the same warning.
    let Ok(experiments) = context.list(Kind::Experiment, Some(environment)).await else {
        return;
    };
    for object in experiments.into_inner().items {
        let Ok(config) = decode::<ExperimentConfig>(&object.value) else {
            continue;
        };
        let late = spans.iter().find(|(name, [first_ms, last_ms])| {
            config.phases.iter().any(|phase| {
                let end_ms = config.fixed_end_ms(phase).or(phase.ended_ms);
                phase.final_sums().is_some_and(|sums| {
                    sums.reads(name) && sums.first_ms <= Some(*last_ms) && Some(*first_ms) <= end_ms
                })
            })
        });
        if let Some((name, _)) = late {
            report.note(&format!(
                "warning: the results of {0} are final, and leave out these outcomes of {name}; \
                 see: pennon experiment results {0} --env {environment} --backend local",
                object.key
            ));
        }
    }
}

/// The first line and the number of rows of each flag and experiment in a file.
#[derive(Default)]
pub(super) struct Exposed(BTreeMap<(String, Option<String>), (u64, u64)>);

impl Exposed {
    pub(super) fn observe(&mut self, line: u64, event: Event) {
        let Some(flag) = event.flag else { return };
        let pair = (flag, event.experiment);
        if self.0.len() < PAIRS_MAX || self.0.contains_key(&pair) {
            self.0.entry(pair).or_insert((line, 0)).1 += 1;
        }
    }

    /// A token that may record events may be unable to read experiments, so a failure is only a warning.
    pub(super) async fn check(&self, context: &CliContext, environment: &str, report: &Report) {
        if self.0.is_empty() {
            return;
        }
        if let Err(failure) = self.compare(context, environment, report).await {
            let why = failure.text().replacen("error: ", "", 1);
            report.note(&format!(
                "warning: cannot check the exposures' experiments: {why}"
            ));
        }
    }

    async fn compare(
        &self,
        context: &CliContext,
        environment: &str,
        report: &Report,
    ) -> Result<(), Failure> {
        let mut by_flag: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        let experiments = context.list(Kind::Experiment, Some(environment)).await?;
        for object in experiments.into_inner().items {
            let config: ExperimentConfig = decode(&object.value)?;
            by_flag.entry(config.flag).or_default().insert(object.key);
        }
        for ((flag, experiment), &(line, rows)) in &self.0 {
            let known = by_flag.entry(flag.clone()).or_default();
            if experiment.as_ref().is_none_or(|key| !known.contains(key)) {
                known.extend(in_policy(context, environment, flag).await?);
            }
            let keys = quoted(&Vec::from_iter(known.iter().map(String::as_str)).join(", "));
            let warning = match experiment {
                None if known.is_empty() => continue,
                Some(key) if known.contains(key) => continue,
                None => format!(
                    "the exposure has no experiment, so {keys} of the flag {flag} will not count \
                     it; add the column, or pass --set experiment=KEY"
                ),
                Some(key) => format!(
                    "the flag {flag} has no experiment {} in {environment}, so no results count \
                     the exposure; see pennon experiment list --env {environment}",
                    quoted(key)
                ),
            };
            report.warn(line, rows, &warning);
        }
        Ok(())
    }
}

/// A policy can have experiments that have no metrics yet, and so are not listed.
async fn in_policy(
    context: &CliContext,
    environment: &str,
    flag: &str,
) -> Result<Vec<String>, Failure> {
    let object = context.find(&ObjectName::policy(environment, flag)).await?;
    let policy: Option<Policy> = object.map(|object| document(&object.value)).transpose()?;
    let rollouts = policy.iter().flat_map(Policy::rollouts);
    let experiments = rollouts.filter_map(|(_, rollout)| rollout.experiment.as_ref());
    Ok(experiments
        .map(|experiment| experiment.key.as_str().into())
        .collect())
}
