//! Who gets which variant of the flags in the environment `rollouts`.

use std::collections::{BTreeMap, BTreeSet};

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{Failure, Result};
use serde_json::json;

use super::send;

const SUBJECTS: usize = 300;
/// Subjects alternate between these, so `user-0` is in Germany.
const COUNTRIES: [&str; 2] = ["DE", "FR"];
/// In percentage points: over four standard deviations. A rollout's salt differs from run to run.
const TOLERANCE: usize = 18;

/// For each boolean flag, the numbers of the subjects that get `on`.
pub(crate) struct Assignments(BTreeMap<String, BTreeSet<usize>>);

impl Assignments {
    pub(crate) async fn read(cluster: &Cluster, at: usize) -> Result<Self> {
        let mut flags = BTreeMap::<String, BTreeSet<usize>>::new();
        for number in 0..SUBJECTS {
            let attributes = json!({"country": COUNTRIES[number % COUNTRIES.len()]});
            let subject =
                json!({"subject_key": format!("user-{number}"), "attributes": attributes});
            let call = Call::post("/v1/environments/rollouts/evaluate", &subject);
            let response = send(cluster, at, call).await?;
            for item in response["items"].as_array().into_iter().flatten() {
                let Some(flag) = item["flag"].as_str() else {
                    return Err(Failure::during("an evaluation without a flag", item));
                };
                let subjects = flags.entry(flag.into()).or_default();
                if item["variant"] == "on" {
                    subjects.insert(number);
                }
            }
        }
        Ok(Self(flags))
    }

    fn of(&self, flag: &str) -> Result<&BTreeSet<usize>> {
        let subjects = self.0.get(flag);
        subjects.ok_or_else(|| Failure::during("a flag was not evaluated", flag))
    }

    pub(crate) fn check_nobody_moved(&self, before: &Self) -> Result<()> {
        for (flag, had) in &before.0 {
            let moved = had.symmetric_difference(self.of(flag)?).count();
            if moved > 0 {
                return Err(Failure::new(format!(
                    "{moved} subjects get another variant of {flag}"
                )));
            }
        }
        Ok(())
    }

    pub(crate) fn check_nobody_lost(&self, before: &Self) -> Result<()> {
        for (flag, had) in &before.0 {
            let lost = had.difference(self.of(flag)?).count();
            if lost > 0 {
                return Err(Failure::new(format!("{lost} subjects lost {flag}")));
            }
        }
        Ok(())
    }

    /// Takes the expected percentages in Germany and France. 0 and 100 must be exact.
    pub(crate) fn check_shares(&self, flag: &str, expected: [usize; 2]) -> Result<()> {
        let total = SUBJECTS / COUNTRIES.len();
        for (index, percent) in expected.into_iter().enumerate() {
            let subjects = self.of(flag)?.iter();
            let count = subjects
                .filter(|number| *number % COUNTRIES.len() == index)
                .count();
            let tolerance = if matches!(percent, 0 | 100) {
                0
            } else {
                TOLERANCE
            };
            if (100 * count).abs_diff(percent * total) > tolerance * total {
                let country = COUNTRIES[index];
                return Err(Failure::new(format!(
                    "{count} of {total} subjects in {country} get {flag}, expected {percent}%"
                )));
            }
        }
        Ok(())
    }
}
