//! Status reads. Any node answers them from its own state, so that they work without a quorum.

use std::time::Duration;

use futures_util::future::join_all;
use pennon_client::admin::Response;
use pennon_client::api::Operation;

use super::connection::CliContext;
use crate::failure::Failure;

/// The wait for the other URLs. A node itself waits a second for members that do not answer.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(3);

/// How often a lone URL is asked again. It may be a load balancer, which takes its nodes in turn.
const LONE_TURNS: usize = 3;

impl CliContext {
    /// Warns if an answer came from a node that lags.
    pub(crate) fn warn_of_lag(&self) {
        if self.admin.has_lagged() {
            self.terminal.note(
                "warning: this answer is from a node that lags, so it may lack later changes; \
                 run pennon cluster status",
            );
        }
    }

    /// Returns the answer of the first node, or if that lags, of the one that lags least; and a client for that node.
    pub(crate) async fn call_freshest<O: Operation>(
        &self,
        operation: impl Fn() -> O,
    ) -> Result<(Response<O::Response>, CliContext), Failure> {
        let first = self.question(operation()).await;
        // A node that is cut off still answers at once, and would show a flag that was just disabled as enabled.
        if self.admin.has_lagged() {
            let urls = match self.urls.as_slice() {
                [only] => vec![only; LONE_TURNS],
                several => Vec::from_iter(several),
            };
            let asked = urls.into_iter().map(async |url| {
                // A URL that fails has no fresher answer. If all fail, the first answer stands.
                let admin = self.admin_for(url, self.token.as_deref()).ok()?;
                let admin = admin.with_renewed_token(self.renewed_token.clone());
                let hurried = admin.clone().with_timeout(self.timeout.min(OTHERS_TIMEOUT));
                let response = hurried.call(operation()).await.ok()?;
                Some((hurried.staleness()?, response, admin))
            });
            let answers = join_all(asked).await.into_iter().flatten();
            if let Some((_, response, admin)) = answers.min_by_key(|(lag, ..)| *lag) {
                let context = CliContext {
                    admin,
                    ..self.clone()
                };
                return Ok((response, context));
            }
        }
        Ok((first?, self.clone()))
    }
}
