//! The checks that a node makes for `/v1/findings`, made here if it refuses the token.

use std::time::Duration;

use futures_util::future::try_join_all;
use pennon_client::api::{self, ObjectName, ops};
use pennon_editing::findings;
use pennon_raft_store::command::Kind;
use pennon_raft_store::values::Predecessor;

use super::finding::{Finding, State};
use crate::commands::pending::{find, now_ms};
use crate::commands::repository::configuration;
use crate::failure::{Exit, Failure};
use crate::remote::connection::{Asking, decode};
use crate::remote::documents::document;

pub(super) const WEBHOOKS_UNCHECKED: &str =
    "webhooks were not checked: reading them needs a quorum and an admin token";
const POLICIES_UNCHECKED: &str =
    "policies were not checked: reading them needs a quorum and a writer or admin token";
const EVENTS_UNCHECKED: &str =
    "event storage was not checked: it needs a quorum and a writer or admin token";
const RELEASES_UNCHECKED: &str =
    "pending changes were not checked: reading them needs a quorum and a writer or admin token";
const RECOVERY_UNCHECKED: &str =
    "kill switches of replaced clusters were not checked: that needs a quorum";

type Checked = Result<Vec<api::Finding>, Failure>;

pub(super) struct SharedChecks<'a> {
    pub(super) asking: &'a Asking,
    pub(super) environment: Option<&'a str>,
    pub(super) within: Duration,
}

impl SharedChecks<'_> {
    pub(super) async fn run(&self) -> Vec<Finding> {
        let found = tokio::join!(
            self.check("policies", POLICIES_UNCHECKED, self.policies()),
            self.check("events", EVENTS_UNCHECKED, self.events()),
            self.check("releases", RELEASES_UNCHECKED, self.releases()),
            self.check("recovery", RECOVERY_UNCHECKED, self.recovery()),
            self.check("webhooks", WEBHOOKS_UNCHECKED, self.webhooks()),
        );
        <[_; 5]>::from(found).concat()
    }

    /// `unknown` says why it may have had no response.
    async fn check(
        &self,
        check: &str,
        unknown: &str,
        findings: impl Future<Output = Checked>,
    ) -> Vec<Finding> {
        match tokio::time::timeout(self.within, findings).await {
            Ok(Ok(found)) => found.into_iter().map(Finding::from).collect(),
            _ => vec![Finding::new(State::Unknown, check, unknown)],
        }
    }

    fn covers(&self, environment: &str) -> bool {
        self.environment.is_none_or(|wanted| wanted == environment)
    }

    async fn policies(&self) -> Checked {
        let stored = configuration(self.asking).await?;
        let wanted = stored
            .0
            .keys()
            .filter(|id| id.environment().is_none_or(|key| self.covers(key.as_str())));
        Ok(findings::policies(
            wanted
                .flat_map(|id| findings::of_object(&stored, id))
                .collect(),
        ))
    }

    async fn events(&self) -> Checked {
        let environments = self.asking.list(Kind::Environment, None).await?;
        let mut all = Vec::new();
        for one in environments
            .items
            .iter()
            .filter(|one| self.covers(&one.key))
        {
            let status = self.asking.call(ops::GetEventStatus::new(&one.key)).await?;
            all.push((one.key.as_str(), status.into_inner()));
        }
        Ok(findings::events(&all))
    }

    async fn releases(&self) -> Checked {
        let all = find(self.asking, |_| true).await?;
        let all = all
            .iter()
            .map(|(object, change)| (object.key.as_str(), change.clone()));
        Ok(findings::releases(
            None,
            all.collect(),
            self.environment,
            now_ms(),
        ))
    }

    async fn recovery(&self) -> Checked {
        let predecessors = match self.asking.list(Kind::Predecessor, None).await {
            // Only admins know of recoveries.
            Err(failure) if failure.exit() == Exit::Denied => return Ok(Vec::new()),
            listed => listed?,
        };
        let mut found = Vec::new();
        for object in &predecessors.items {
            let all = decode::<Predecessor>(&object.value)?.lost_kill_switches;
            for lost in all.iter().filter(|lost| self.covers(&lost.environment)) {
                let name = |kind: Kind| {
                    ObjectName::new(kind.as_str(), Some(lost.environment.as_str()), &lost.flag)
                };
                let Some(policy) = self.asking.find(&name(Kind::Policy)).await? else {
                    continue;
                };
                let record = self.asking.find(&name(Kind::KillSwitch)).await?;
                let record = record.map(|record| decode(&record.value)).transpose()?;
                found.extend(findings::lost_kill_switch(
                    lost,
                    &document(&policy.value)?,
                    policy.version,
                    record,
                ));
            }
        }
        Ok(found)
    }

    async fn webhooks(&self) -> Checked {
        let list = self.asking.list(Kind::Webhook, None).await?;
        let keys = list.items.iter().map(|webhook| webhook.key.as_str());
        let statuses = try_join_all(
            keys.clone()
                .map(|key| self.asking.call(ops::GetWebhookStatus::new(key))),
        )
        .await?;
        Ok(findings::webhooks(&Vec::from_iter(keys.zip(
            statuses.into_iter().map(|status| status.into_inner()),
        ))))
    }
}
