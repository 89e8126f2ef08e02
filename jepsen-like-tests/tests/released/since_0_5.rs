//! What the archives of 0.5.0 and later add: feature level 13.

use super::common::open;
use super::since_0_3::{PLACES, find};

/// Declares the tests of this module for one release.
macro_rules! tests {
    ($commit:ident) => {
        super::common::tests!(since_0_5, $commit: its_objects_of_level_13_are_listed);
    };
}
pub(super) use tests;

/// The transcript `objects` compares these whole. This test fails if a recording lacks one.
pub(super) async fn its_objects_of_level_13_are_listed(commit: &'static str) {
    let released = open(commit).await;
    let tokens = released.get("/v1/tokens").await.to_string();
    assert!(tokens.contains(r#""service":"billing""#), "{tokens}");
    for (list, prefix, text) in [
        ("environments", "unreviewed", "live_review"),
        ("flags", "generated", "uuid"),
        ("environments/compat/kill-switches", "restored", "Incident"),
        ("environments/compat/experiments", "planned", "auto"),
    ] {
        let page = released.get(&format!("/v1/{list}?limit=1000")).await;
        for place in PLACES {
            let object = find(&page["items"], "key", &format!("{prefix}-{place}"));
            assert!(object["value"].to_string().contains(text), "{object}");
        }
    }
}
