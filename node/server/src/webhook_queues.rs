//! Stores the delivery queues of webhooks, and copies them between nodes.
//!
//! They are outside Raft, so that retries create no versions and no audit entries. Only the leader changes a queue. The
//! others copy it, and a new leader continues from the newest copy. Any copy is safe to continue from, because it holds
//! its position in the history together with the undelivered events before that position. An older one only repeats more.
//!
//! The event store's checkpoint stays before every undelivered event. A leader without a queue resumes from there.

mod file;
pub(crate) mod queue;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_cluster::offload::in_place;
use pennon_cluster::peer::PeerError;
use pennon_events::exposures::sharing::Sharing;
use pennon_raft_store::command::Kind;
use pennon_raft_store::disk::Disk;
use pennon_raft_store::exposures::Checkpoint;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::raft::{Leader, Member, Role};
use pennon_raft_store::tail::Tail;
use pennon_raft_store::values::{StoredValue, Webhook};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use self::queue::{Effect, Queue, QueueCommand, QueueEvent, QueueHealth};

pennon_cluster::calls! {
    "webhook-queue", Bulk: WebhookQueueCall { json: String } -> String;
}

const SYNC_INTERVAL: Duration = Duration::from_millis(500);
const COPY_WAIT: Duration = Duration::from_secs(1);
/// How long a command waits for a new leader to take the queue over.
const TAKEOVER_WAIT: Duration = Duration::from_secs(3);

/// A webhook that is deleted and created again has another queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct QueueId {
    pub(crate) key: String,
    pub(crate) since_version: u64,
}

/// The Raft term of the leader that changed a queue, and a count of changes.
type Revision = (u64, u64);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Record {
    id: QueueId,
    cluster: String,
    revision: Revision,
    queue: Queue,
    #[serde(default, skip_serializing_if = "Tail::is_empty")]
    tail: Tail,
}

#[derive(Serialize, Deserialize)]
enum PeerCall {
    /// Returns the record if it is newer than this.
    Copy(QueueId, Option<Revision>),
    Command(QueueId, QueueCommand),
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
pub(crate) enum CommandError {
    #[error("no leader is ready to change the webhook's queue; try again")]
    NoLeader,
    /// No node sends it. It keeps the position of the next variant on the wire.
    #[error("the leader has no webhook queues")]
    Retired,
    #[error("the leader did not respond; check the webhook's status before you try again")]
    Unknown,
}

pub(crate) struct WebhookQueues {
    sharing: Arc<Sharing>,
    disk: Arc<dyn Disk>,
    records: Mutex<BTreeMap<QueueId, Record>>,
    /// The revisions on disk. Its lock orders the writes.
    saved: tokio::sync::Mutex<BTreeMap<QueueId, Revision>>,
}

impl QueueId {
    pub(crate) fn new(key: &str, webhook: &Webhook) -> Self {
        Self {
            key: key.into(),
            since_version: webhook.since_version,
        }
    }

    fn all(view: &Machine) -> Vec<Self> {
        let objects = view.objects(Kind::Webhook, None, None);
        let ids = objects.filter_map(|(object, found)| {
            Some(Self::new(object.key(), &Webhook::parse(&found.value).ok()?))
        });
        ids.collect()
    }

    fn checkpoint_name(&self) -> String {
        format!("webhook={}", self.key)
    }
}

impl WebhookQueues {
    pub(crate) fn open(sharing: Arc<Sharing>, disk: Arc<dyn Disk>) -> Self {
        let loaded = in_place(|| file::load(&*disk)).unwrap_or_else(|why| {
            tracing::warn!(%why, "cannot list the webhook queues");
            Vec::new()
        });
        let cluster = sharing.raft.cluster().to_string();
        let mut saved = BTreeMap::new();
        let mut records = BTreeMap::new();
        for mut record in loaded {
            saved.insert(record.id.clone(), record.revision);
            // Terms start again after a recovery.
            if record.cluster != cluster {
                record.cluster.clone_from(&cluster);
                record.revision = Revision::default();
            }
            records.insert(record.id.clone(), record);
        }
        Self {
            sharing,
            disk,
            records: Mutex::new(records),
            saved: saved.into(),
        }
    }

    fn records(&self) -> MutexGuard<'_, BTreeMap<QueueId, Record>> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn checkpoint(&self, id: &QueueId) -> QueueEvent {
        let store = self.sharing.store();
        let version = store.map_or(0, |store| store.checkpoint(&id.checkpoint_name()).sequence);
        QueueEvent::Checkpoint(version.max(id.since_version))
    }

    /// This node's copy.
    fn local(&self, id: &QueueId) -> Queue {
        let queue = self.records().get(id).map(|record| record.queue.clone());
        let mut queue = queue.unwrap_or_default();
        queue.on_event(self.checkpoint(id), self.sharing.time_ms());
        queue
    }

    /// The leader's queue, or this node's copy if the leader does not respond.
    pub(crate) async fn latest(&self, id: &QueueId) -> Queue {
        self.copy_from_leader(id).await;
        self.local(id)
    }

    /// The health of every webhook by key, from this node's copies.
    pub(crate) fn health(&self) -> Vec<(String, QueueHealth)> {
        let now_ms = self.sharing.time_ms();
        let ids = QueueId::all(&self.sharing.raft.view()).into_iter();
        ids.map(|id| (id.key.clone(), self.local(&id).health(now_ms)))
            .collect()
    }

    pub(crate) fn read<T>(&self, id: &QueueId, read: impl FnOnce(&Queue) -> T) -> Option<T> {
        self.records().get(id).map(|record| read(&record.queue))
    }

    /// The term in which this node is the leader.
    pub(crate) fn leading_term(&self) -> Option<u64> {
        let status = self.sharing.raft.status();
        (status.role == Role::Leader).then_some(status.term)
    }

    /// Continues from the newest copy, as the leader of a term.
    pub(crate) async fn take_over(&self, id: &QueueId, term: u64) {
        let members = self.sharing.raft.status().members;
        let peers = members.iter().filter(|one| one.id != self.sharing.node);
        if self.revision(id).is_none_or(|(known, _)| known < term) {
            join_all(peers.map(|peer| self.copy_from(&peer.member, id))).await;
        }
        let tail = self.records().get(id).map(|record| record.tail.clone());
        self.adopt(Record {
            id: id.clone(),
            cluster: self.sharing.raft.cluster().to_string(),
            revision: (term, 0),
            queue: self.local(id),
            tail: tail.unwrap_or_default(),
        });
    }

    /// Changes a queue. Returns `None` unless this node is the leader and has taken it over.
    pub(crate) fn apply(&self, id: &QueueId, event: QueueEvent) -> Option<Vec<Effect>> {
        let term = self.leading_term()?;
        let now_ms = self.sharing.time_ms();
        let checkpoint = self.checkpoint(id);
        let (effects, sequence) = {
            let mut records = self.records();
            let record = records.get_mut(id).filter(|one| one.revision.0 == term)?;
            record.revision.1 += 1;
            let mut effects = record.queue.on_event(event, now_ms);
            effects.extend(record.queue.on_event(checkpoint, now_ms));
            (effects, record.queue.delivered_version())
        };
        if let Ok(store) = self.sharing.store() {
            let checkpoint = Checkpoint {
                sequence,
                ..Checkpoint::default()
            };
            store.set_checkpoint(&id.checkpoint_name(), &checkpoint);
        }
        effects.iter().for_each(|effect| log(&id.key, effect));
        Some(effects)
    }

    /// Runs a command on the leader, and returns the number of events that it affected.
    pub(crate) async fn command(
        &self,
        id: &QueueId,
        command: QueueCommand,
        within: Duration,
    ) -> Result<u64, CommandError> {
        let Leader::There(leader) = self.sharing.raft.leader() else {
            return self.command_here(id, command, within).await;
        };
        let call = PeerCall::Command(id.clone(), command);
        match self.call(&leader.member, &call, within).await {
            Ok(result) => result,
            Err(PeerError::Unanswered(_)) => Err(CommandError::Unknown),
            Err(PeerError::NotSent(_) | PeerError::Stranger(_) | PeerError::NoSuchCall) => {
                Err(CommandError::NoLeader)
            }
        }
    }

    async fn command_here(
        &self,
        id: &QueueId,
        command: QueueCommand,
        within: Duration,
    ) -> Result<u64, CommandError> {
        let deadline = Instant::now() + within.min(TAKEOVER_WAIT);
        while Instant::now() < deadline {
            let effects = self.apply(id, QueueEvent::Command(command.clone()));
            if let Some([Effect::Affected(events), ..]) = effects.as_deref() {
                tracing::info!(
                    webhook = id.key,
                    ?command,
                    events,
                    "changed a webhook's queue"
                );
                self.save().await;
                return Ok(*events);
            }
            sleep(Duration::from_millis(50)).await;
        }
        Err(CommandError::NoLeader)
    }

    /// Handles a peer's request.
    pub(crate) async fn serve(&self, json: &str) -> serde_json::Result<String> {
        match serde_json::from_str(json)? {
            PeerCall::Copy(id, known) => {
                let is_newer = |record: &&Record| Some(record.revision) > known;
                let record = self.records().get(&id).filter(is_newer).cloned();
                let encode = move || serde_json::to_string(&record);
                let json = self.sharing.blocking.run(encode).await;
                json.map_err(serde_json::Error::io)?
            }
            PeerCall::Command(id, command) => {
                serde_json::to_string(&self.command_here(&id, command, TAKEOVER_WAIT).await)
            }
        }
    }

    async fn call<T: DeserializeOwned + Send + 'static>(
        &self,
        peer: &Member,
        call: &PeerCall,
        within: Duration,
    ) -> Result<T, PeerError> {
        let json = serde_json::json!(call).to_string();
        let peers = &self.sharing.peers;
        let request = peers.encode(WebhookQueueCall { json }, self.sharing.blocking);
        let response = peers.ask_bulk(peer, request.await?, within);
        let json = response.await?;
        let decode = move || Ok(serde_json::from_str(&json)?);
        let decoded = self.sharing.blocking.run(decode).await.flatten();
        decoded.map_err(|why| PeerError::Unanswered(why.to_string()))
    }

    fn revision(&self, id: &QueueId) -> Option<Revision> {
        self.records().get(id).map(|record| record.revision)
    }

    fn adopt(&self, record: Record) {
        let mut records = self.records();
        if records.get(&record.id).map(|known| known.revision) < Some(record.revision) {
            records.insert(record.id.clone(), record);
        }
    }

    async fn copy_from(&self, peer: &Member, id: &QueueId) -> Result<(), PeerError> {
        let call = PeerCall::Copy(id.clone(), self.revision(id));
        if let Some(record) = self.call(peer, &call, COPY_WAIT).await? {
            self.adopt(record);
        }
        Ok(())
    }

    async fn copy_from_leader(&self, id: &QueueId) {
        let Leader::There(leader) = self.sharing.raft.leader() else {
            return;
        };
        // Without an answer, this node keeps its copy, and asks again in the next round.
        let _ = self.copy_from(&leader.member, id).await;
    }

    /// Copies the leader's queues, forgets those of deleted webhooks, and saves the changes.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            sleep(SYNC_INTERVAL).await;
            let view = self.sharing.raft.view();
            let ids = QueueId::all(&view);
            join_all(ids.iter().map(|id| self.copy_from_leader(id))).await;
            // After a restart, the view may not have reached a webhook's creation yet.
            self.records()
                .retain(|id, _| ids.contains(id) || id.since_version > view.version().get());
            self.save().await;
        }
    }

    /// A failed write is tried again with the next save.
    async fn save(&self) {
        let mut saved = self.saved.lock().await;
        let (changed, removed) = {
            let records = self.records();
            let changed = records
                .values()
                .filter(|record| saved.get(&record.id) != Some(&record.revision));
            let removed = saved.keys().filter(|id| !records.contains_key(id));
            (
                Vec::from_iter(changed.cloned()),
                Vec::from_iter(removed.cloned()),
            )
        };
        if changed.is_empty() && removed.is_empty() {
            return;
        }
        let disk = self.disk.clone();
        let mut revisions = saved.clone();
        let write = move || {
            for id in removed {
                file::remove(&*disk, &id)?;
                revisions.remove(&id);
            }
            for record in changed {
                file::save(&*disk, &record)?;
                revisions.insert(record.id, record.revision);
            }
            Ok(revisions)
        };
        match self.sharing.blocking.run(write).await.flatten() {
            Ok(revisions) => *saved = revisions,
            Err(why) => {
                tracing::warn!(%why, "cannot save the webhook queues; a restart may repeat events");
                sleep(COPY_WAIT).await;
            }
        }
    }
}

fn log(webhook: &str, effect: &Effect) {
    match effect {
        Effect::Failing(why) => tracing::warn!(webhook, why, "cannot deliver a webhook; retrying"),
        Effect::Disabled => tracing::error!(webhook, "disabled a webhook after 410 Gone"),
        Effect::GaveUp(id) => tracing::error!(webhook, id, "gave up on a webhook event"),
        Effect::Dropped(id) => tracing::error!(webhook, id, "dropped a failed webhook event"),
        Effect::Gap(version) => {
            tracing::error!(
                webhook,
                version,
                "the history lost changes before a webhook got them"
            );
        }
        Effect::Affected(_) => {}
    }
}
