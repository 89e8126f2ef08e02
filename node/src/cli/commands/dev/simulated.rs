//! Two weeks of simulated events for the sample experiment.

use pennon_analysis::sums::DAY_MS;
use pennon_cli::failure::Failure;
use pennon_evaluator::Subject;
use pennon_raft_store::exposures::{Body, Event};
use pennon_server::core::Core;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use smol_str::format_smolstr;

use super::READY_MAX;

const ENVIRONMENT: &str = "production";
const FLAG: &str = "search.similar-items";
const VISITORS: u32 = 6_000;

/// Assigns visitors with the real policy, and has 20% convert with the flag off and 26% with it on.
pub(super) async fn load(core: &Core) -> Result<(), Failure> {
    let failed = |why: String| Failure::other(format!("cannot load the sample events: {why}"));
    let view = core
        .confirmed(READY_MAX)
        .await
        .map_err(|why| failed(why.to_string()))?;
    let snapshot = ENVIRONMENT
        .parse()
        .ok()
        .and_then(|key| core.snapshot(&view, &key))
        .ok_or_else(|| failed("no environment".into()))?;
    let (mut random, mut events) = (StdRng::seed_from_u64(1), Vec::new());
    for visitor in 0..VISITORS {
        let key = format_smolstr!("simulated-{visitor}");
        let found = snapshot.evaluate(FLAG, &Subject::new(key.as_str()));
        let (Some(variant), Some(experiment)) = (found.variant, found.experiment) else {
            continue;
        };
        let time_ms = core
            .sharing
            .time_ms()
            .saturating_sub(random.random_range(0..14 * DAY_MS));
        let mut add = |body| {
            events.push(Event {
                id: format_smolstr!("simulated-{}", events.len()),
                environment: ENVIRONMENT.into(),
                subject_key: key.clone(),
                time_ms,
                corrects: None,
                body,
            })
        };
        add(Body::Exposure {
            flag: FLAG.into(),
            variant: variant.into(),
            version: view.version().get(),
            experiment: Some(experiment.into()),
            at: None,
        });
        if random.random_bool(if variant == "on" { 0.26 } else { 0.2 }) {
            add(Body::Outcome {
                metric: "add-to-cart".into(),
                value: 1.0,
            });
            add(Body::Outcome {
                metric: "cart-value".into(),
                value: random.random_range(2..16_i32).pow(2).into(),
            });
        }
    }
    core.sharing
        .take_exposures(events, None, READY_MAX)
        .await
        .map(drop)
        .map_err(|why| failed(why.to_string()))
}
