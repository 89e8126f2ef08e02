//! The data of 0.6.0: feature level 14.

use super::common::open;
use super::since_0_3::{PLACES, find};

pub(super) const COMMIT: &str = "869f8c9d";

super::common::tests!(COMMIT);
super::since_0_3::tests!(COMMIT);
super::since_0_4::tests!(COMMIT);
super::since_0_5::tests!(COMMIT);
super::mid_life::tests!(COMMIT);
super::unfinished::tests!(COMMIT);

/// The transcripts compare these whole. This test fails if a recording lacks one.
#[tokio::test]
async fn its_objects_of_level_14_are_listed() {
    let released = open(COMMIT).await;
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
