//! Serves peer requests: bootstrap requests at any time, the others once the node is in a cluster.

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;

use super::calls::{Call, ClusterExistsCall, HelloCall, JoinCall, PieceCall, SuccessionCall};
use super::messages::{Hello, Invitation, Succession};
use super::pieces::{self, Transfers};
use crate::auth::AdminTokens;
use crate::net::BoxFuture;

/// An encoded response, or an error status with one line of text.
pub type Reply = Result<Bytes, (StatusCode, String)>;

pub fn bad_request(why: impl ToString) -> (StatusCode, String) {
    (StatusCode::BAD_REQUEST, why.to_string())
}

/// Handles the requests that need a running Raft.
pub trait Handler: Send + Sync {
    fn handle<'a>(&'a self, path: &'a str, body: &'a [u8]) -> BoxFuture<'a, Reply>;
    fn transfers(&self) -> &Transfers;
    /// A piece of a request to this path has arrived.
    fn on_piece(&self, _path: &str) {}
}

/// What a node does when a peer calls it. Implemented by the server, which exists before there is
/// a Raft.
pub trait Answering: Send + Sync + 'static {
    /// What other nodes have to show.
    fn tokens(&self) -> &AdminTokens;
    fn handler(&self) -> Option<Arc<dyn Handler>>;
    fn hello(&self) -> Hello;
    /// A member of a cluster has this peer address.
    fn cluster_exists(&self, address: String);
    /// Learns what the caller's cluster has replaced, and says what this one has.
    fn succession(&self, call: SuccessionCall) -> Option<Succession>;
    fn join(&self, invitation: Invitation) -> BoxFuture<'_, Result<(), String>>;
}

/// Answers one call of a peer: 200 with a body, or a status with one line of text.
pub async fn answer(node: &dyn Answering, path: &str, body: &[u8]) -> Reply {
    match path {
        HelloCall::PATH => return HelloCall::encode_response(node.hello()).map_err(bad_request),
        JoinCall::PATH => {
            let ((), call) = JoinCall::decode(body).map_err(bad_request)?;
            let joined = node.join(call.invitation).await;
            return JoinCall::encode_response(joined).map_err(bad_request);
        }
        ClusterExistsCall::PATH => {
            let ((), call) = ClusterExistsCall::decode(body).map_err(bad_request)?;
            node.cluster_exists(call.address);
            return ClusterExistsCall::encode_response(()).map_err(bad_request);
        }
        SuccessionCall::PATH => {
            let ((), call) = SuccessionCall::decode(body).map_err(bad_request)?;
            return SuccessionCall::encode_response(node.succession(call)).map_err(bad_request);
        }
        _ => {}
    }
    let Some(handler) = node.handler() else {
        return Err((
            StatusCode::SERVICE_UNAVAILABLE,
            "this node does not belong to a cluster yet".into(),
        ));
    };
    if path != PieceCall::PATH {
        return handler.handle(path, body).await;
    }
    let ((), call) = PieceCall::decode(body).map_err(bad_request)?;
    handler.on_piece(&call.path);
    let inner = handler.clone();
    let handle = |path: String, body: Bytes| async move { inner.handle(&path, &body).await };
    let reply = pieces::serve(handler.transfers(), call, handle).await;
    PieceCall::encode_response(reply).map_err(bad_request)
}
