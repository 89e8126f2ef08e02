//! The data of 0.3.0. That release keeps several facts inside older fields, such as an approver in the reason.

use super::since_0_3::{assert_history, from_each_source};
use super::transcript::Exchange;

pub(super) const COMMIT: &str = "0b47d679";

super::common::tests!(COMMIT);
super::since_0_3::tests!(COMMIT);

/// Removes what is corrected or reworded since 0.3.0.
pub(super) fn adapt(exchange: &mut Exchange) {
    let field = match exchange.path.rsplit_once("/experiments/") {
        // It kept windows open after a ship.
        Some((_, "shipped/results")) => "final_at",
        // It counted lost rows by metric, not by day. Another test has today's texts.
        Some((_, "restored/results?backend=clickhouse")) => "warnings",
        _ => return,
    };
    exchange.response.as_object_mut().unwrap().remove(field);
}

#[tokio::test]
async fn its_history_is_the_same_from_each_source() {
    for released in from_each_source(COMMIT).await {
        assert_history(&released).await;
    }
}
