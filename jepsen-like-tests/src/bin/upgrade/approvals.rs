//! Approved and overridden changes, whose history must read the same on nodes of either release.

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{Failure, Result, tool};
use serde_json::{Value, json};

use super::{NODES, await_items, send};

const ENVIRONMENT: &str = "/v1/environments/approvals";

pub(crate) struct Approvals {
    /// The expected lines of the audit log. Each change creates a segment of its own.
    lines: Vec<Value>,
}

impl Approvals {
    pub(crate) async fn start(cluster: &Cluster) -> Result<Self> {
        let call = Call::put(ENVIRONMENT, &json!({"require_approval": true}));
        send(cluster, 0, call.if_absent()).await?;
        Ok(Self { lines: Vec::new() })
    }

    pub(crate) async fn write_through_all(&mut self, cluster: &Cluster) -> Result<()> {
        for at in 0..NODES {
            self.write(cluster, at).await?;
        }
        Ok(())
    }

    /// Makes an approved change and an override through a node.
    pub(crate) async fn write(&mut self, cluster: &Cluster, at: usize) -> Result<()> {
        let key = format!("approved-{}", self.lines.len());
        let requested = send(cluster, at, create_segment(&key, "request")).await?;
        let Some(pending) = requested["pending"].as_str() else {
            return Err(Failure::during("no approval was requested", requested));
        };
        let path = format!("/v1/pending-changes/{pending}:approve");
        let approve = Call::new(http::Method::POST, path).header("pennon-actor", "approver");
        send(cluster, at, approve).await?;
        self.lines.push(json!({
            "key": key,
            "approved_by": "approver",
            "is_override": false,
            "reason": format!("upgrade (pending change {pending}, approved by approver)"),
        }));

        let key = format!("overridden-{}", self.lines.len());
        send(cluster, at, create_segment(&key, "override")).await?;
        self.lines.push(json!({
            "key": key,
            "approved_by": "author",
            "is_override": true,
            "reason": "upgrade (approval override)",
        }));
        Ok(())
    }

    pub(crate) async fn check(&self, cluster: &Cluster) -> Result<()> {
        let path = "/v1/audit?environment=approvals&kind=segment&limit=1000&consistency=stale";
        await_items(cluster, path, &self.lines).await?;
        let count = self.lines.len();
        tool::print(format!("every node has {count} approvals and overrides"))
    }
}

fn create_segment(key: &str, approval: &str) -> Call {
    let path = format!("{ENVIRONMENT}/segments/{key}?approval={approval}&reason=upgrade");
    Call::put(path, &json!({"included": ["user-1"]}))
        .if_absent()
        .header("pennon-actor", "author")
}
