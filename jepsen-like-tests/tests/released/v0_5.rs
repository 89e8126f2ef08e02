//! The data of 0.5.0: feature level 13. The module `mid_life` tests its unfinished rollouts and edits.

use super::common::open;
use super::since_0_3::{PLACES, find};

pub(super) const COMMIT: &str = "b3288691";

super::common::tests!(COMMIT);
super::since_0_3::tests!(COMMIT);
super::since_0_4::tests!(COMMIT);

/// The transcript `objects` compares these whole. This test fails if a recording lacks one.
#[tokio::test]
async fn its_objects_of_level_13_are_listed() {
    let released = open(COMMIT).await;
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
