//! Runs a live review across the cluster. Each request renews the lease on every member, and adds up their counts.

mod summary;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use pennon_client::api;
use pennon_client_core::proposals::PROPOSALS_MAX;
use pennon_editing::live::{DURATION_MAX, LivePlan, Proposal};
use pennon_raft_store::machine::Machine;
use tokio::time::timeout;

use self::summary::Evidence;
use crate::context::NodeContext;
use crate::leases::{LEASE, Leases};
use crate::protocol::calls::ReviewCall;
use crate::protocol::reviews::{ReviewCounts, ReviewOffer, STREAMS_PER_SERVICE, rank};
use crate::roster::{Census, Roster};
use crate::usage::{Selection, Usage};

const MEMBER_WAIT_MAX: Duration = Duration::from_secs(1);
/// A service that has read a flag within this time is expected in its review.
const READERS_PERIOD_MS: u64 = 24 * 3_600_000;

pub struct Reviews {
    pub context: Arc<NodeContext>,
    pub leases: Arc<Leases>,
    pub roster: Arc<Roster>,
    pub usage: Arc<Usage>,
}

impl Reviews {
    /// Starts or continues the review of a plan that was made on `view`.
    pub async fn poll(&self, view: &Machine, plan: LivePlan, caller: &str) -> api::LiveEnvironment {
        if let Some(why) = plan.unavailable {
            return without_counts(&plan, "unavailable", Some(why.to_string()));
        }
        let Proposal {
            id, environment, ..
        } = &plan.proposal;
        let census = self.roster.read_cached();
        let offer = ReviewOffer {
            id: id.clone(),
            lease_ms: LEASE.as_millis() as u64,
            cutoffs: cutoffs(&census, &plan.proposal),
            proposal: Some(plan.proposal.clone().into()),
        };
        let Some(lease) = self.leases.accept(offer.clone()) else {
            let why =
                format!("{PROPOSALS_MAX} other live reviews are running, which is the maximum");
            return without_counts(&plan, "busy", Some(why));
        };
        if lease.note_caller(caller) {
            tracing::info!(caller, %environment, id, proposal = plan.description, "live review started");
        }
        let members = self.context.other_members();
        let asked = members.iter().map(|member| {
            timeout(
                MEMBER_WAIT_MAX,
                self.context.ask(
                    member,
                    ReviewCall {
                        offer: offer.clone(),
                    },
                ),
            )
        });
        let from_ms = self.context.time_ms().saturating_sub(READERS_PERIOD_MS);
        let gathering = self
            .usage
            .gather(environment, Selection::since(from_ms), MEMBER_WAIT_MAX);
        let (responses, gathered) = tokio::join!(join_all(asked), gathering);

        let mut review = without_counts(&plan, "running", None);
        let mut parts = vec![self.leases.progress(&lease)];
        for (member, response) in members.iter().zip(responses) {
            match response {
                Ok(Some(progress)) => parts.push(progress),
                Ok(None) | Err(_) => review.missing_members.push(member.name.clone()),
            }
        }
        let mut counts = ReviewCounts::default();
        for progress in parts {
            review.seconds = review.seconds.max(progress.age_ms / 1_000);
            counts.add(progress.counts);
        }
        if review.seconds >= DURATION_MAX.as_secs() {
            review.state = "ended".into();
            review.reason = Some(format!(
                "it ended after {} minutes",
                DURATION_MAX.as_secs() / 60
            ));
        }
        let gathered = gathered.with_roster(&census, environment);
        let evidence = Evidence::new(view, environment, &census, &gathered, &counts);
        for (flag, planned) in review.flags.iter_mut().zip(&plan.flags) {
            let Some(why) = planned.unjudged else {
                evidence.fill(flag, planned);
                continue;
            };
            flag.unjudged = Some(why.to_string());
            flag.usage = Some("unknown".into());
            flag.summary = Some(format!("not judged, because {why}"));
        }
        review
    }
}

fn without_counts(plan: &LivePlan, state: &str, reason: Option<String>) -> api::LiveEnvironment {
    let flags = plan.flags.iter().map(|flag| {
        build!(api::LiveFlag {
            flag: flag.key.clone(),
            gated: flag.is_gated,
            general_percent: flag.general.map(|share| share.percent),
            has_rules: flag.general.map(|share| share.has_rules),
            initial_variant: flag.initial_variant.clone(),
            starts_at: flag.starts_ms.map(rfc3339)
        })
    });
    build!(api::LiveEnvironment {
        environment: plan.proposal.environment.to_string(),
        state: state.into(),
        reason,
        flags: flags.collect(),
        more_flags: (plan.more_flags > 0).then_some(plan.more_flags)
    })
}

fn rfc3339(unix_ms: u64) -> String {
    let time = jiff::Timestamp::from_millisecond(unix_ms as i64);
    time.unwrap_or(jiff::Timestamp::MAX).to_string()
}

/// Chooses the streams of each large service, wherever they are connected.
fn cutoffs(census: &Census, proposal: &Proposal) -> BTreeMap<String, u64> {
    let mut ranks = BTreeMap::<_, Vec<_>>::new();
    for client in census
        .processes_in(&proposal.environment)
        .filter(|client| client.takes_proposals())
    {
        ranks
            .entry(client.service())
            .or_default()
            .push(rank(&proposal.id, client.client_key()));
    }
    ranks.retain(|_, ranks| ranks.len() > STREAMS_PER_SERVICE);
    let cutoffs = ranks.into_iter().map(|(service, mut ranks)| {
        (
            service.into_owned(),
            *ranks.select_nth_unstable(STREAMS_PER_SERVICE - 1).1,
        )
    });
    cutoffs.collect()
}
