//! Tells the cluster what a relay's clients have: every second, and as soon as receipts that somebody waits for are complete.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use pennon_cluster::peer::upstream::Upstream;
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_fleet::protocol::relays::{REPORT_PATH, Report, Wanted};
use pennon_fleet::roster::RETENTION_DEFAULT;
use pennon_fleet::streams::delivery::summarize;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use super::outbox::Outbox;
use crate::plane::DataPlane;

const INTERVAL: Duration = Duration::from_secs(1);
/// While receipts are missing, what there is of them is reported after this long. The time then doubles, up to [`INTERVAL`].
const PARTIAL_INTERVAL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(3);
/// With sessions or counts, a report can be large.
const LARGE_TIMEOUT: Duration = Duration::from_secs(20);
const SWEEP_EVERY: u64 = 60;

pub(super) struct Reporter {
    pub(super) name: String,
    pub(super) run: u64,
    upstream: Arc<Upstream>,
    plane: Arc<DataPlane>,
    outbox: Arc<Outbox>,
    wanted: watch::Sender<Wanted>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    sequence: u64,
    /// Of the sessions, up to which a node has them.
    revision: u64,
    has_failed: bool,
}

impl Reporter {
    pub(super) fn new(
        name: String,
        run: u64,
        upstream: Arc<Upstream>,
        plane: Arc<DataPlane>,
        outbox: Arc<Outbox>,
    ) -> Self {
        Self {
            name,
            run,
            upstream,
            plane,
            outbox,
            wanted: watch::Sender::default(),
            progress: Mutex::default(),
        }
    }

    /// Asks the clients of an environment for receipts.
    pub(super) fn want(&self, environment: EnvironmentKey, version: Version) {
        self.wanted
            .send_modify(|wanted| _ = wanted.insert(environment, version));
    }

    pub(super) async fn run(self: Arc<Self>) {
        let (mut wants, mut views) = (self.wanted.subscribe(), self.plane.read_index.views());
        // The sender is the follower's, which ends together with this task.
        let _ = views.wait_for(|view| view.version() > Version::ZERO).await;
        // While receipts are missing: how long to wait for them before the next report.
        let mut patience = None;
        loop {
            if self.report(false).await {
                continue;
            }
            let wanted = wants.borrow().clone();
            let complete = async {
                match patience {
                    Some(_) => self.delivered(&wanted).await,
                    None => std::future::pending().await,
                }
            };
            patience = tokio::select! {
                biased;
                _ = wants.changed() => {
                    let wanted = wants.borrow_and_update().clone();
                    let waited = timeout(PARTIAL_INTERVAL, self.delivered(&wanted)).await;
                    waited.is_err().then_some(2 * PARTIAL_INTERVAL)
                }
                () = complete => None,
                () = sleep(patience.unwrap_or(INTERVAL)) => patience.map(|time| INTERVAL.min(2 * time)),
            };
        }
    }

    /// Waits until every connected client has acknowledged what is wanted.
    async fn delivered(&self, wanted: &Wanted) {
        let all = wanted.iter().map(async |(environment, version)| {
            if self.plane.at_least(*version, TIMEOUT).await.is_ok() {
                let hub = &self.plane.hub;
                hub.want(environment, *version);
                hub.receipts().delivered(environment, *version).await;
            }
        });
        join_all(all).await;
    }

    /// The last reports, after every stream has ended.
    pub(super) async fn close(&self) {
        while self.report(true).await {}
    }

    /// Returns whether more sessions are waiting.
    async fn report(&self, is_closing: bool) -> bool {
        let mut progress = self.progress.lock().await;
        progress.sequence += 1;
        if progress.sequence.is_multiple_of(SWEEP_EVERY) {
            self.plane.sessions.expire(RETENTION_DEFAULT);
        }
        let (view, receipts) = (self.plane.view(), self.plane.hub.receipts());
        let summaries = view.environments().map(|environment| {
            // Whoever connects from now on gets at least the version that is reported. (I5)
            receipts.say(environment, view.version());
            let report = receipts.report(environment, self.plane.now());
            let summary = summarize(report, |client| {
                let key = (environment.clone(), client.clone());
                self.plane.sessions.has_left_or_only_polls(&key)
            });
            (environment.clone(), summary)
        });
        // Before the sessions, so that a client that is missing here has ended its session there.
        let summaries = summaries.collect();
        // After a failure, a small report tries the next node first, so that no counts are risked on one that is silent.
        let changes =
            (!progress.has_failed).then(|| self.plane.sessions.changes_after(progress.revision));
        let (revision, has_more) = changes
            .as_ref()
            .map_or((progress.revision, true), |changes| {
                (changes.revision, changes.has_more)
            });
        let report = Report {
            name: self.name.clone(),
            run: self.run,
            sequence: progress.sequence,
            version: view.version(),
            has_stopped: is_closing || self.plane.draining.is_cancelled(),
            receipts: summaries,
            proposals: self.plane.hub.leases.take_counts(),
            has_more_sessions: has_more,
            sessions_tail: changes
                .as_ref()
                .map(|changes| changes.tail())
                .unwrap_or_default(),
            sessions: changes.map(|changes| changes.sessions).unwrap_or_default(),
            usage: if progress.has_failed {
                Vec::new()
            } else {
                self.outbox.take()
            },
        };
        let items = report.sessions.len()
            + report
                .usage
                .iter()
                .flat_map(|(_, reads)| &reads.counts)
                .map(|(_, counts)| counts.len())
                .sum::<usize>();
        let within = if items > 500 { LARGE_TIMEOUT } else { TIMEOUT };
        let sent = self.upstream.post(REPORT_PATH, &report, within).await;
        progress.has_failed = sent.is_err();
        if let Err(why) = sent {
            tracing::debug!(%why, "cannot report to the cluster");
            self.outbox.restore(report.usage, why.may_have_arrived);
            // The node may be lost with sessions that the other members have not copied yet.
            progress.revision = 0;
            drop(progress);
            sleep(INTERVAL / 4).await;
            return true;
        }
        progress.revision = revision;
        has_more
    }
}
