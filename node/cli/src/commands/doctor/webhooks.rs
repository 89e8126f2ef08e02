//! Reports webhooks that fail, are disabled, or have lost events.

use futures_util::future::try_join_all;
use pennon_client::api::ops;
use pennon_raft_store::command::Kind;

use super::finding::{Checked, Finding, State, checked};
use crate::commands::objects::webhook::problems;
use crate::remote::connection::Asking;

const CHECK: &str = "webhooks";

pub(super) async fn check(asking: &Asking) -> Vec<Finding> {
    let unknown = "webhooks were not checked: it needs a quorum and an admin token";
    checked(asking, CHECK, unknown, findings(asking)).await
}

async fn findings(asking: &Asking) -> Checked {
    let list = asking.list(Kind::Webhook, None).await?;
    let all = &list.items;
    let statuses = all
        .iter()
        .map(|webhook| asking.call(ops::GetWebhookStatus::new(&webhook.key)));
    let mut found = Vec::new();
    for (webhook, status) in all.iter().zip(try_join_all(statuses).await?) {
        found.extend(problems(&webhook.key, &status).into_iter().map(|problem| {
            let state = match problem.is_retried {
                true => State::Warning,
                false => State::Bad,
            };
            let text = format!("webhook {}: {}", webhook.key, problem.text);
            Finding::new(state, CHECK, text).todo(problem.remedy)
        }));
    }
    let good = format!("webhooks: {}, none failing", all.len());
    Ok((found, all.first().map(|_| good)))
}
