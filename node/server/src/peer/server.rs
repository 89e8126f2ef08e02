//! Serves peer requests: bootstrap requests at any time, the others once the node is in a cluster.

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use pennon_raft_store::codec;

use super::messages::{FORMAT, Hello, Invitation};
use crate::auth::AdminTokens;
use crate::net::BoxFuture;

/// An encoded response, or an error status with one line of text.
pub(crate) type Reply = Result<Bytes, (StatusCode, String)>;

/// Handles the requests that need a running Raft.
pub(crate) trait Handler: Send + Sync {
    fn handle<'a>(&'a self, path: &'a str, body: &'a [u8]) -> BoxFuture<'a, Reply>;
}

/// What a node does when a peer calls it. Implemented by the server, which exists before there is
/// a Raft.
pub(crate) trait Answering: Send + Sync + 'static {
    /// What other nodes have to show.
    fn tokens(&self) -> &AdminTokens;
    fn handler(&self) -> Option<Arc<dyn Handler>>;
    fn hello(&self) -> Hello;
    /// A member of a cluster has this peer address.
    fn cluster_exists(&self, address: String);
    fn join(&self, invitation: Invitation) -> BoxFuture<'_, Result<(), String>>;
}

/// Answers one call of a peer: 200 with a body, or a status with one line of text.
pub(crate) async fn answer(node: &dyn Answering, path: &str, body: &[u8]) -> Reply {
    let bad = |why: codec::Unreadable| (StatusCode::BAD_REQUEST, why.to_string());
    match path {
        "hello" => return codec::encode(FORMAT, &node.hello()).map_err(bad),
        "join" => {
            let invitation = codec::decode(FORMAT, body).map_err(bad)?;
            return codec::encode(FORMAT, &node.join(invitation).await).map_err(bad);
        }
        "cluster-exists" => {
            node.cluster_exists(codec::decode(FORMAT, body).map_err(bad)?);
            return codec::encode(FORMAT, &()).map_err(bad);
        }
        _ => {}
    }
    let Some(handler) = node.handler() else {
        return Err((
            StatusCode::SERVICE_UNAVAILABLE,
            "this node does not belong to a cluster yet".into(),
        ));
    };
    handler.handle(path, body).await
}
