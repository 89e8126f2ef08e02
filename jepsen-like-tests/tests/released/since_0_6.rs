//! What the archives of 0.6.0 and later add: feature level 14.

use super::common::open;
use super::since_0_3::{PLACES, find};

/// Declares the tests of this module for one release.
macro_rules! tests {
    ($commit:ident) => {
        super::common::tests!(since_0_6, $commit: its_objects_of_level_14_are_listed);
    };
}
pub(super) use tests;

/// The transcripts compare these whole. This test fails if a recording lacks one.
pub(super) async fn its_objects_of_level_14_are_listed(commit: &'static str) {
    let released = open(commit).await;
    released.replay("watermarks").await;
    let environments = released.get("/v1/environments?limit=1000").await;
    for place in PLACES {
        let confirming = find(
            &environments["items"],
            "key",
            &format!("confirming-{place}"),
        );
        assert_eq!(confirming["value"]["always_confirm"], true);
        let retention = released
            .get(&format!("/v1/retentions/imports-{place}"))
            .await;
        assert_eq!(retention["value"]["repeats"], false);
        let path = format!("/v1/environments/imports-{place}/watermarks/purchase");
        let watermark = released.get(&path).await;
        assert!(
            watermark["value"]["complete_until"].is_string(),
            "{watermark}"
        );
    }
}
