//! Live reviews of the pairs, beside their writes. Each proposes a variant that nobody writes, so an evaluation that
//! gives it has served a proposal, at once or from a cache (I15).

use std::time::Duration;

use serde_json::json;

use super::Site;
use crate::checkers::one_variant::PROPOSED;
use crate::failure::Result;
use crate::http1::Call;

/// Each write of a pair starts another review, so at this pace they are near their limit.
const PAUSE: Duration = Duration::from_millis(700);

pub(super) async fn run(site: Site, client: u32, flags: Vec<String>) -> Result<()> {
    let variants = json!({"value": "value", "off": "off", PROPOSED: PROPOSED});
    let flag = json!({"type": "string", "variants": variants, "off_variant": "off"});
    let policy = json!({"enabled": true, "default": {"variant": PROPOSED}});
    for (node, key) in flags
        .iter()
        .cycle()
        .enumerate()
        .take_while(|_| !site.is_over())
    {
        let changes = json!([
            {"op": "put", "kind": "flag", "key": key, "value": flag},
            {"op": "put", "kind": "policy", "environment": &*site.environment, "key": key, "value": policy},
        ]);
        let call = Call::post("/v1/changes?dry_run=true&live=true", &changes);
        let (_, address) = site.way(client, node);
        // Under faults, a review may fail like any read.
        if let Ok(answer) = call.over(&site.dial, &address, 3 * PAUSE).await
            && matches!(answer.status.as_u16(), 200 | 500)
        {
            site.complain(format!("a live review got {}", answer.shown()));
        }
        site.rest(PAUSE).await;
    }
    Ok(())
}
