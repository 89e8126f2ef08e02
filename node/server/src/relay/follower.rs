//! Keeps a relay's copy current, and knows how old it is.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use flate2::read::GzDecoder;
use pennon_cluster::peer::upstream::Upstream;
use pennon_cluster::store::read_index::ReadIndexDriver;
use pennon_evaluator::Version;
use pennon_fleet::protocol::relays::{
    FOLLOW_PATH, Follow, ISSUER_KEYS, UPDATE_FORMAT, Update, Wanted,
};
use pennon_fleet::protocol::reviews::OFFERS;
use pennon_raft_store::codec::{self, BODY_LEN_MAX};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::machine::{Excerpt, MachineView};
use pennon_raft_store::tail::Tail;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};

use super::journal::Journal;
use super::outbox::Outbox;
use super::reporter::Reporter;
use crate::http::App;
use crate::plane::DataPlane;
use crate::workloads::StoredKeys;

/// How long a node may send nothing. A response that keeps arriving has no limit.
const SILENCE_MAX: Duration = Duration::from_secs(3);
const LOG_PAUSE: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// A node whose proof is older has probably lost its quorum, so the next one is tried.
const AGE_MAX_MS: i64 = 1_500;

pub(super) struct Follower {
    pub(super) app: Arc<App>,
    pub(super) upstream: Arc<Upstream>,
    pub(super) plane: Arc<DataPlane>,
    pub(super) reporter: Arc<Reporter>,
    pub(super) outbox: Arc<Outbox>,
    pub(super) views: watch::Sender<MachineView>,
    pub(super) prover: ReadIndexDriver,
    /// Held while an update is applied.
    pub(super) journal: Arc<Mutex<Journal>>,
}

impl Follower {
    pub(super) async fn follow(&self) {
        let mut wanted = Wanted::new();
        let mut logged = BTreeMap::<String, Instant>::new();
        // The stored state may be of another token, with other environments.
        let mut needs_everything = true;
        loop {
            match self.update(&mut wanted, None, &mut needs_everything).await {
                Ok(()) => {
                    if !std::mem::take(&mut logged).is_empty() {
                        tracing::info!(version = %self.plane.view().version(), "reached the cluster");
                    }
                    self.app
                        .waiting_for("this relay reaches a node, which may have no quorum".into());
                }
                Err(why) => {
                    self.app
                        .waiting_for(format!("this relay cannot follow the cluster: {why}"));
                    // Several nodes fail in turn, each with its own text.
                    logged.retain(|_, at| at.elapsed() < LOG_PAUSE);
                    logged.entry(why).or_insert_with_key(|why| {
                        tracing::warn!(%why, "cannot follow the cluster; retrying");
                        Instant::now()
                    });
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Serves the readers that need everything that was committed before they came, as when their token is unknown.
    pub(super) async fn confirm(&self) {
        loop {
            let round = self.prover.begin().await;
            if self
                .update(&mut Wanted::new(), Some(round), &mut false)
                .await
                .is_err()
            {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn update(
        &self,
        wanted: &mut Wanted,
        round: Option<u64>,
        needs_everything: &mut bool,
    ) -> Result<(), String> {
        let view = self.plane.view();
        let leases = &self.plane.hub.leases;
        let request = Follow {
            name: self.reporter.name.clone(),
            run: self.reporter.run,
            base: (!*needs_everything && view.version() > Version::ZERO)
                .then(|| view.excerpt_base(None)),
            wanted: wanted.clone(),
            confirms: round.is_some(),
            level: FEATURE_LEVEL,
            proposals: leases
                .all()
                .iter()
                .map(|lease| lease.proposal.id.clone())
                .collect(),
            issuer_keys: self.app.workloads.as_ref().map(|one| one.stored_revision()),
        };
        let (sent, turn) = (self.plane.now(), self.upstream.turn());
        let body = self
            .upstream
            .post(FOLLOW_PATH, &request, SILENCE_MAX)
            .await
            .map_err(|why| why.to_string())?;
        let (update, tail) = self.plane.compute(move || decode(&body)).await??;
        let applied = self
            .apply(update.excerpt, view, request.base.is_none())
            .await;
        *needs_everything = applied.is_err();
        applied.inspect_err(|_| self.upstream.leave(turn))?;
        if let Some((workloads, (revision, by_source))) =
            self.app.workloads.as_ref().zip(tail.get(&ISSUER_KEYS))
        {
            workloads.set_stored(StoredKeys {
                revision,
                by_source,
            });
        }
        // The node got the request after it was sent, so this is no later than the node's proof. (I5)
        let fresh_at = update.fresh_ms.and_then(|ms| match u64::try_from(ms) {
            Ok(ms) => Some((sent + Duration::from_millis(ms)).min(self.plane.now())),
            Err(_) => sent.checked_sub(Duration::from_millis(ms.unsigned_abs())),
        });
        if let Some(fresh_at) = fresh_at {
            self.prover.prove(round, fresh_at);
        }
        self.app.set_plane(self.plane.clone());
        self.outbox.set_canaries(update.canaries);
        for offer in tail.get(&OFFERS).unwrap_or_default() {
            leases.accept(offer);
        }
        for (environment, version) in update.wanted {
            if wanted.get(&environment) < Some(&version) {
                wanted.insert(environment.clone(), version);
                self.reporter.want(environment, version);
            }
        }
        if update.fresh_ms.is_none_or(|ms| ms < -AGE_MAX_MS) {
            self.upstream.leave(turn);
            return Err("a node responds, but has no contact with a quorum".into());
        }
        Ok(())
    }

    /// Stores the excerpt and then serves it, so that no version falls in a restart. (I6)
    async fn apply(
        &self,
        excerpt: Excerpt,
        base: MachineView,
        is_whole: bool,
    ) -> Result<(), String> {
        let mut journal = self.journal.clone().lock_owned().await;
        let (view, result) = (self.plane.view(), excerpt.result);
        if result.cluster != view.cluster() && result.version <= view.version() {
            return Err(format!(
                "the node is of another cluster, at version {}, and this relay has served version {}; if that is intended, empty its data directory",
                result.version,
                view.version()
            ));
        }
        if result.version < view.version() && is_whole {
            return Err(format!(
                "the node is behind this relay, at version {}",
                result.version
            ));
        }
        // The other task may have applied a later one meanwhile.
        if result.version < view.version() || result == view.excerpt_base(None) {
            return Ok(());
        }
        let stored = self.plane.compute(move || {
            let excerpt = excerpt.unpacked(&base)?;
            let next = view.with_excerpt(&excerpt)?;
            // A kill switch matters more than the copy on disk, but an older copy must not come back.
            if let Err(why) = journal.store(&excerpt, &next) {
                let removal = journal.discard().err().map(|why| why.to_string());
                tracing::error!(%why, removal, "cannot store the state for a restart");
            }
            Some((next, journal))
        });
        let (next, _journal) = stored
            .await?
            .ok_or("an update did not fit the stored state")?;
        self.views.send_replace(next.into());
        Ok(())
    }
}

fn decode(body: &[u8]) -> Result<(Update, Tail), String> {
    let mut bytes = Vec::new();
    let read = GzDecoder::new(body)
        .take(2 * BODY_LEN_MAX as u64)
        .read_to_end(&mut bytes);
    read.map_err(|why| format!("unexpected response: {why}"))?;
    codec::decode_with_tail(UPDATE_FORMAT, &bytes)
        .map_err(|why| format!("unexpected response: {why}"))
}
