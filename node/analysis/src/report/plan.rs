//! What the first metric can show now, and how long a target effect takes.

use pennon_client::api::ExperimentPlan;

use super::Report;
use super::table::Table;
use crate::statistics::Test;
use crate::sums::DAY_MS;

/// The days before today over which the rate of new units is measured.
const RATE_DAYS: u64 = 7;

/// `None` until every variant has enough data for a test.
pub(super) fn plan(report: Report<'_>, table: &Table<'_>) -> Option<ExperimentPlan> {
    let base = table.arms[0].moments.first().and_then(|_| table.base(0))?;
    let tests = table.arms[1..].iter().map(|arm| table.test(arm, 0).ok());
    let tests: Vec<Test> = tests.collect::<Option<_>>()?;
    // The effect that all variants can show once the matured units have grown by a factor.
    let detectable = |growth: f64| {
        let effects = tests
            .iter()
            .map(|test| test.detectable(test.subjects * growth) / base);
        effects.reduce(f64::max)
    };
    let mut plan = build!(ExperimentPlan {
        detectable_effect: detectable(1.0)?,
        target_effect: report.config.target_effect
    });
    let mut growths = std::iter::successors(Some(1.0), |growth| Some(growth * 1.01)).take(2_000);
    let Some(growth) = plan.target_effect.and_then(|target| {
        growths.find(|growth| detectable(*growth).is_some_and(|effect| effect <= target))
    }) else {
        return Some(plan);
    };
    let matured: u64 = table.arms.iter().map(|arm| arm.moments[0].units()).sum();
    let needed = (matured as f64 * growth).ceil() as u64;
    plan.units_needed = Some(needed);
    plan.days_left = match needed <= matured {
        true => Some(0.0),
        false => days_until(report, table.wait_ms(0), matured, needed),
    };
    Some(plan)
}

/// The days until `needed` units have matured, of which `matured` have.
fn days_until(report: Report<'_>, wait_ms: u64, matured: u64, needed: u64) -> Option<f64> {
    let (sums, wait_days) = (report.sums(), wait_ms as f64 / DAY_MS as f64);
    let units_since = |day: u64| -> u64 {
        let cohorts = sums.cohorts.iter().filter(|one| u64::from(one.day) >= day);
        cohorts.map(|one| one.units.unwrap_or(one.subjects)).sum()
    };
    let enrolled = units_since(0);
    if needed <= enrolled {
        return Some(wait_days * (needed - matured) as f64 / (enrolled - matured) as f64);
    }
    let day = (report.now_ms / DAY_MS).saturating_sub(RATE_DAYS);
    let since_ms = sums.first_ms?.max(day * DAY_MS);
    let days = report.now_ms.saturating_sub(since_ms) as f64 / DAY_MS as f64;
    let left = (needed - enrolled) as f64 * days / units_since(day) as f64 + wait_days;
    (report.phase.ended_ms.is_none() && left.is_finite()).then_some(left)
}
