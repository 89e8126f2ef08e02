//! Streams (D5, I8): what each connection is told, in order, without gaps, whatever its speed.
//!
//! ```text
//!  Raft applies ──► pump ──► channel of a scope ──► every stream of it: cursor ──► bytes
//!                   (what   (what is shown, with     (what next?)
//!                   changed?) shared messages)
//! ```
//! A stream has a `Cursor`: the version its client has. Each time the connection can take more,
//! the cursor is compared with what is shown: nothing new, one merged delta, or a full snapshot.
//! So a slow reader never grows a queue: it is skipped ahead. Whole versions only (I3). A message
//! is encoded once per node and encoding and shared by all streams that need the same one; only
//! the two ages in front differ.

mod channel;
mod cursor;
mod proposals;
mod published;
pub mod receipts;
mod visits;

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::Stream;
use pennon_cluster::auth::{Caller, is_expired};
use pennon_cluster::clock::Clock;
use pennon_cluster::store::read_index::ReadIndex;
use pennon_evaluator::wire::{Ages, JsonEncoder, StreamMessage, Visibility};
use pennon_evaluator::{ConfigSnapshot, EnvironmentKey, Snapshot, Version};
use pennon_raft_store::machine::{MachineView, Since};
use pennon_raft_store::raft::Blocking;
use prometheus_client::metrics::histogram::Histogram;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

pub use self::channel::Encoding;
use self::channel::{Channel, Encoded, encode};
use self::cursor::{Cursor, Step};
pub use self::proposals::Participant;
use self::published::PublishedView;
pub use self::published::{Reads, Scope, heartbeat_of};
use self::receipts::{Receipts, Seat, Start};
use self::visits::Visits;
use crate::leases::Leases;
use crate::protocol::clients::ClientKey;
use crate::roster::{LocalSessions, StreamSession};

/// What a draining node asks of its clients: within how long to connect again, each at a moment of
/// its own. A millisecond for each stream, so that no other node gets more than it can take.
fn goodbye_retry(streams: u64) -> Duration {
    const SHORTEST: Duration = Duration::from_secs(1);
    const LONGEST: Duration = Duration::from_secs(30);
    Duration::from_millis(streams).clamp(SHORTEST, LONGEST)
}

/// The same from a node that lags. Its clients may be missing a kill switch, and one with a single URL waits twice as long.
fn dismissal_retry(streams: u64) -> Duration {
    const SHORTEST: Duration = Duration::from_millis(200);
    const LONGEST: Duration = Duration::from_secs(1);
    Duration::from_millis(streams).clamp(SHORTEST, LONGEST)
}

/// How often a node has sent its clients away, and within how long the latest were to connect again.
#[derive(Clone, Copy, Default)]
struct Dismissal {
    number: u64,
    retry: Duration,
}

/// The longest frame that is copied behind its header, in bytes.
const COPIED_MAX: usize = 16 << 10;

/// The longest time between two rounds of the pump.
const PUMP_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The streams of one node.
pub struct Hub {
    source: Source,
    channels: Mutex<BTreeMap<Scope, Weak<Channel>>>,
    /// A channel is new: the pump may have looked before it was there.
    added: Notify,
    open: AtomicU64,
    /// What every client is told at the end: by how many there were, not how many are left.
    goodbye: OnceLock<Duration>,
    dismissal: watch::Sender<Dismissal>,
    /// From the first dismissal of a lag until its end.
    visits: Mutex<Option<Visits>>,
    receipts: Arc<Receipts>,
    reached: Mutex<Reached>,
    pub leases: Arc<Leases>,
}

/// When this node had which version: the newest ones.
#[derive(Default)]
struct Reached(VecDeque<(Version, Duration)>);

/// Where the hub learns what is committed, and how fresh that is.
struct Source {
    read_index: ReadIndex,
    clock: Arc<dyn Clock>,
}

impl Source {
    /// The proof, and the view that it covers: read in this order. (I5)
    fn newest(&self) -> (Option<Duration>, MachineView) {
        let fresh_at = self.read_index.fresh_at();
        (fresh_at, self.read_index.view())
    }
}

/// What a client asked for.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// What it is about; it must exist.
    pub scope: Scope,
    /// The version the client has.
    pub since: Option<Version>,
    /// How to write.
    pub encoding: Encoding,
    /// By what right.
    pub caller: Caller,
}

impl Hub {
    /// Starts without streams; `first` says that this node never served any before.
    pub fn over(
        read_index: ReadIndex,
        clock: Arc<dyn Clock>,
        first: bool,
        stop: CancellationToken,
    ) -> Arc<Self> {
        let again = (!first).then(|| clock.monotonic());
        let receipts = Arc::new(Receipts::new(Start::at(clock.unix_ms()), again));
        let source = Source { read_index, clock };
        let hub = Arc::new(Self {
            leases: Leases::new(source.clock.clone()).into(),
            source,
            channels: Mutex::default(),
            added: Notify::new(),
            open: AtomicU64::new(0),
            goodbye: OnceLock::new(),
            dismissal: watch::Sender::default(),
            visits: Mutex::default(),
            receipts,
            reached: Mutex::default(),
        });
        let pump = pump(hub.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = pump => {}
                () = stop.cancelled() => {}
            }
        });
        hub
    }

    /// Open streams.
    pub fn streams(&self) -> u64 {
        self.open.load(Ordering::Relaxed)
    }

    /// Ends the streams that are open now with a goodbye, because this node lags. New ones are served for a while.
    pub fn dismiss(&self) {
        self.visits().get_or_insert_default();
        let retry = dismissal_retry(self.streams());
        self.dismissal.send_modify(|dismissal| {
            dismissal.number += 1;
            dismissal.retry = retry;
        });
        for (_, channel) in self.open_channels() {
            channel.wake();
        }
    }

    /// Lets streams stay, because this node does not lag.
    pub fn end_dismissals(&self) {
        *self.visits() = None;
    }

    /// Whether this node has sent its clients away, and still lags.
    pub fn is_dismissing(&self) -> bool {
        self.visits().is_some()
    }

    fn visits(&self) -> MutexGuard<'_, Option<Visits>> {
        self.visits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// When a stream that opens now is sent away, if this node still lags then.
    fn end_of_visit(&self, client: &ClientKey) -> Option<Duration> {
        let now = self.source.clock.monotonic();
        self.visits().as_mut()?.begin(client, now)
    }

    /// How often [`Self::dismiss`] was called.
    pub fn dismissals(&self) -> u64 {
        self.dismissal.borrow().number
    }

    /// Waits for the next call of [`Self::dismiss`].
    pub async fn next_dismissal(&self) {
        // The sender is this value's own.
        let _ = self.dismissal.subscribe().changed().await;
    }

    /// Who has acknowledged what.
    pub fn receipts(&self) -> &Arc<Receipts> {
        &self.receipts
    }

    /// Asks every client of an environment for a receipt of a version.
    pub fn want(&self, environment: &EnvironmentKey, version: Version) {
        let channels = self.open_channels().into_iter();
        for (_, channel) in channels.filter(|(here, _)| here == environment) {
            channel.want(version);
        }
    }

    /// A moment, on the node's monotonic clock, at which this node had a version: not long after it
    /// got it for the newest ones, later for older ones.
    pub fn reached(&self, version: Version) -> Duration {
        let reached = self.reached.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.source.clock.monotonic();
        reached.when(version).unwrap_or(now)
    }

    /// Opens a stream; the request began at `started` of the node's monotonic clock. The caller
    /// has made sure that this node is proved fresh and has reached `since`.
    pub fn subscribe(
        hub: Arc<Self>,
        subscription: Subscription,
        client: Option<&ClientKey>,
        started: Duration,
        draining: CancellationToken,
        blocking: Blocking,
    ) -> Streaming {
        let number = hub.open.fetch_add(1, Ordering::Relaxed);
        let channel = hub.channel(&subscription.scope);
        channel.streams().fetch_add(1, Ordering::Relaxed);
        let clock = hub.source.clock.clone();
        let environment = &subscription.scope.environment;
        let now = Box::new(move || clock.monotonic());
        let (seat, floor) = hub.receipts.sit(environment, client, now);
        let least = floor.max(subscription.since.unwrap_or(Version::ZERO));
        if least > channel.follow().borrow().view.version() {
            // This node has it, but did not need to show it yet. (I5, I6)
            let (fresh_at, view) = hub.source.newest();
            channel.show(&view, fresh_at, hub.source.clock.monotonic());
        }
        Streaming {
            published: channel.follow(),
            cluster: hub.source.read_index.view().cluster().to_string(),
            dismissals_before: hub.dismissals(),
            end_of_visit: client.and_then(|client| hub.end_of_visit(client)),
            open: Open { hub, channel, seat },
            drained: Box::pin(draining.clone().cancelled_owned()),
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            draining,
            blocking,
            cursor: Cursor::new(subscription.since, (number % 16) as f64 / 64.0),
            subscription,
            started,
            queued: VecDeque::new(),
            ended: false,
            unreported: None,
            reads: Reads::default(),
            wants_visibility: false,
            visibility: None,
            participant: None,
            propagation: None,
            is_caught_up: false,
        }
    }

    /// The channel of a scope, a new one if it has no streams.
    fn channel(&self, scope: &Scope) -> Arc<Channel> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels.get(scope).and_then(Weak::upgrade) {
            return channel;
        }
        let (fresh_at, view) = self.source.newest();
        let channel = Arc::new(Channel::new(scope.clone(), view, fresh_at));
        channels.retain(|_, channel| channel.strong_count() > 0);
        channels.insert(scope.clone(), Arc::downgrade(&channel));
        self.added.notify_one();
        channel
    }

    fn open_channels(&self) -> Vec<(EnvironmentKey, Arc<Channel>)> {
        let channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        let open = channels
            .iter()
            .filter_map(|(scope, channel)| Some((scope.environment.clone(), channel.upgrade()?)));
        open.collect()
    }

    fn wake_reviewed(&self) {
        for (environment, channel) in self.open_channels() {
            if !self.leases.of(&environment).is_empty() {
                channel.wake();
            }
        }
    }

    /// Offers the newest view to every channel; returns when to do so again at the latest, the proof that was offered,
    /// and whether a channel waits for a newer one.
    fn offer_all(&self) -> (Duration, Option<Duration>, bool) {
        let (fresh_at, view) = self.source.newest();
        let now = self.source.clock.monotonic();
        let mut reached = self.reached.lock().unwrap_or_else(PoisonError::into_inner);
        reached.note(view.version(), now);
        drop(reached);
        let (mut due, mut wants_proof) = (now + PUMP_PAUSE_MAX, false);
        for (_, channel) in self.open_channels() {
            due = due.min(channel.offer(&view, fresh_at, now));
            wants_proof |= channel.wants_proof(now);
        }
        (due.saturating_sub(now), fresh_at, wants_proof)
    }
}

impl Reached {
    /// Far more than there are versions within any staleness bound that matters to a receipt.
    const LEN: usize = 4_096;

    fn note(&mut self, version: Version, now: Duration) {
        if self.0.back().is_none_or(|(have, _)| *have < version) {
            self.0.push_back((version, now));
        }
        if self.0.len() > Self::LEN {
            self.0.pop_front();
        }
    }

    fn when(&self, version: Version) -> Option<Duration> {
        let at = self.0.partition_point(|(have, _)| *have < version);
        self.0.get(at).map(|(_, when)| *when)
    }
}

/// Shows the channels what is committed, as it comes.
async fn pump(hub: Arc<Hub>) {
    let mut views = hub.source.read_index.views();
    let mut reviews = hub.leases.started.subscribe();
    loop {
        views.mark_unchanged();
        let (pause, fresh_at, wants_proof) = hub.offer_all();
        tokio::select! {
            changed = views.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            // Not for every proof: readers ask for thousands a second.
            true = hub.source.read_index.proof_after(fresh_at), if wants_proof => {}
            Ok(()) = reviews.changed() => hub.wake_reviewed(),
            () = hub.added.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Counts the stream as open until it is dropped.
struct Open {
    hub: Arc<Hub>,
    channel: Arc<Channel>,
    seat: Seat,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.hub.open.fetch_sub(1, Ordering::Relaxed);
        self.channel.streams().fetch_sub(1, Ordering::Relaxed);
    }
}

/// One open stream.
pub struct Streaming {
    open: Open,
    published: watch::Receiver<PublishedView>,
    draining: CancellationToken,
    dismissals_before: u64,
    /// For a stream that was opened while the node lagged.
    end_of_visit: Option<Duration>,
    /// Both are kept between waits, so that a message does not register them again.
    drained: Pin<Box<WaitForCancellationFutureOwned>>,
    timer: Pin<Box<Sleep>>,
    cluster: String,
    blocking: Blocking,
    cursor: Cursor,
    subscription: Subscription,
    started: Duration,
    queued: VecDeque<Bytes>,
    ended: bool,
    pub reads: Reads,
    pub wants_visibility: bool,
    pub participant: Option<Box<Participant>>,
    /// The one that was sent last.
    visibility: Option<Arc<Visibility>>,
    pub propagation: Option<Histogram>,
    /// Whether it has had all there was, so that a delta is news rather than a backlog.
    is_caught_up: bool,
    /// Held for a client that does not report its usage.
    pub unreported: Option<Arc<str>>,
}

/// What a stream's client may say.
pub struct Receiving {
    stream: u64,
    hub: Arc<Hub>,
    environment: EnvironmentKey,
    client: Option<ClientKey>,
    roster: Option<Arc<LocalSessions>>,
}

impl Receiving {
    /// Takes a receipt; one without a name is nobody's.
    pub fn acknowledge(&self, version: Version) {
        let Some(client) = &self.client else {
            return;
        };
        // Nobody has what this node, from which it would have it, does not have.
        let version = version.min(self.hub.source.read_index.view().version());
        let (receipts, now) = (&self.hub.receipts, self.hub.source.clock.monotonic());
        receipts.acknowledge_on(Some(self.stream), &self.environment, client, version, now);
        if let Some(roster) = &self.roster {
            roster.acknowledge(&self.environment, client, version);
        }
    }
}

impl Streaming {
    /// The bytes to send, as soon as there are any, until its end.
    pub fn into_stream(self) -> impl Stream<Item = Bytes> + Send {
        futures_util::stream::unfold(self, |mut streaming| async move {
            let bytes = streaming.next().await?;
            Some((bytes, streaming))
        })
    }

    /// Takes a stream without a client id out of receipts, except for the time until all clients have settled.
    pub fn set_on_demand(&mut self) {
        self.open.seat.set_on_demand();
    }

    /// Keeps the stream in the roster until it ends.
    pub fn set_session(&mut self, session: StreamSession) {
        self.open.seat.session = Some(session);
    }

    /// Where receipts go that come by the stream itself.
    pub fn receiving(&self) -> Receiving {
        let seat = &self.open.seat;
        Receiving {
            hub: self.open.hub.clone(),
            environment: self.subscription.scope.environment.clone(),
            client: seat.client(),
            stream: seat.number(),
            roster: seat.session.as_ref().map(|one| one.sessions.clone()),
        }
    }

    /// The next bytes; `None` ends the stream.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(bytes) = self.queued.pop_front() {
                return Some(bytes);
            }
            if self.ended {
                return None;
            }
            let published = self.published.borrow_and_update().clone();
            if self.draining.is_cancelled() {
                let hub = &self.open.hub;
                let retry = *hub.goodbye.get_or_init(|| goodbye_retry(hub.streams()));
                self.say_goodbye(&published, retry);
                continue;
            }
            let caller = &self.subscription.caller;
            if !caller.stands(&published.view) || is_expired(caller, &*self.open.hub.source.clock) {
                // Nothing newer than the end of its token is sent, whenever this node hears of it. (I12)
                self.end();
                let reason = "the token was revoked or has expired, or the cluster now requires \
                              authentication"
                    .into();
                self.say(&published, &StreamMessage::Reset { reason });
                continue;
            }
            if self.lacks_visibility(&published) {
                self.cursor.hurry();
            }
            let now = self.now();
            let dismissal = *self.open.hub.dismissal.borrow();
            match self.cursor.next(&published, now) {
                // The client first gets all that this node has, because it may find nothing better.
                Step::Wait(_) if dismissal.number > self.dismissals_before => {
                    self.say_goodbye(&published, dismissal.retry);
                }
                Step::Wait(_) if self.end_of_visit.is_some_and(|end| end <= now) => {
                    self.end_of_visit = None;
                    if self.open.hub.is_dismissing() {
                        self.say_goodbye(&published, visits::RETRY);
                    }
                }
                Step::Wait(_) if self.queue_proposal(&published, now) => {}
                Step::Wait(heartbeat) => {
                    let until = heartbeat.min(self.end_of_visit.unwrap_or(heartbeat));
                    self.wait(until.saturating_sub(now)).await?;
                }
                step => self.send(&published, step).await?,
            }
        }
    }

    fn say_goodbye(&mut self, published: &PublishedView, retry: Duration) {
        self.end();
        let retry_ms = retry.as_millis() as u64;
        self.say(published, &StreamMessage::Goodbye { retry_ms });
    }

    /// Ends the stream after what is queued.
    fn end(&mut self) {
        self.ended = true;
        if let Some(session) = &mut self.open.seat.session {
            session.is_ended_by_node = true;
        }
    }

    fn now(&self) -> Duration {
        self.open.hub.source.clock.monotonic()
    }

    async fn wait(&mut self, within: Duration) -> Option<()> {
        self.is_caught_up = true;
        self.timer.as_mut().reset(Instant::now() + within);
        tokio::select! {
            biased;
            changed = self.published.changed() => changed.ok(),
            () = &mut self.timer => Some(()),
            () = &mut self.drained => Some(()),
        }
    }

    fn lacks_visibility(&self, published: &PublishedView) -> bool {
        let is_current = |sent| Arc::ptr_eq(sent, &published.visibility);
        self.wants_visibility && !self.visibility.as_ref().is_some_and(is_current)
    }

    async fn send(&mut self, published: &PublishedView, step: Step) -> Option<()> {
        let version = published.view.version();
        // The client applies it together with the message that follows. (I12)
        if matches!(step, Step::Snapshot | Step::Delta(_) | Step::Heartbeat)
            && self.lacks_visibility(published)
        {
            let encoded = self
                .open
                .channel
                .visibility(published, self.subscription.encoding)?;
            self.queue(published, &encoded);
            self.visibility = Some(published.visibility.clone());
        }
        match step {
            Step::Hello(intent) => {
                let bound = published.bound();
                self.open.seat.told(bound);
                let hello = StreamMessage::Hello {
                    cluster_id: self.cluster.clone(),
                    environment: published.scope.environment.clone(),
                    intent,
                    version,
                    staleness_bound_ms: bound.as_millis() as u64,
                    heartbeat_ms: heartbeat_of(bound).as_millis() as u64,
                };
                self.say(published, &hello);
            }
            Step::Heartbeat => self.say(published, &StreamMessage::Heartbeat { version }),
            Step::Acknowledge(version) => {
                self.say(published, &StreamMessage::Acknowledge { version });
            }
            Step::Reset(reason) => {
                self.end();
                let reason = reason.into();
                self.say(published, &StreamMessage::Reset { reason });
            }
            Step::Snapshot => self.send_shared(published, None).await?,
            Step::Delta(from) => {
                self.send_shared(published, Some(from)).await?;
                if let Some(propagation) = self.propagation.as_ref().filter(|_| self.is_caught_up) {
                    let ms = self
                        .open
                        .hub
                        .source
                        .clock
                        .unix_ms()
                        .saturating_sub(published.view.time_ms());
                    propagation.observe(Duration::from_millis(ms).as_secs_f64());
                }
            }
            Step::Wait(_) => {}
        }
        Some(())
    }

    /// Sends a snapshot, or the delta from a version.
    async fn send_shared(
        &mut self,
        published: &PublishedView,
        from: Option<Version>,
    ) -> Option<()> {
        let (channel, encoding, reads) =
            (&self.open.channel, self.subscription.encoding, self.reads);
        let encoded = match channel.cached(published, from, encoding, reads) {
            Some(encoded) => encoded,
            None if !reads.json.tables
                && from.is_some_and(|from| published.is_small_since(from)) =>
            {
                channel.message(published, from, encoding, reads)?
            }
            // Building automata, or encoding or compressing megabytes, takes long enough to hold up others.
            None => {
                let (channel, of) = (channel.clone(), published.clone());
                self.blocking
                    .run(move || channel.message(&of, from, encoding, reads))
                    .await
                    .ok()??
            }
        };
        self.queue(published, &encoded);
        Some(())
    }

    /// Sends a small message of this stream alone.
    fn say(&mut self, published: &PublishedView, message: &StreamMessage) {
        let encoding = self.subscription.encoding;
        if let Some(encoded) = encode(
            encoding,
            &published.scope.environment,
            message,
            JsonEncoder::default(),
        ) {
            self.queue(published, &encoded);
        }
    }

    fn queue(&mut self, published: &PublishedView, encoded: &Encoded) {
        let now = self.now();
        // The age is unbounded until the first proof. (I5)
        let fresh_age = published
            .fresh_at
            .map_or(Duration::MAX, |at| now.saturating_sub(at));
        let ages = Ages::new(now.saturating_sub(self.started), fresh_age);
        match encoded {
            // In one piece it is one chunk, and whoever reads it is woken once.
            Encoded::Frame(frame) if frame.len() <= COPIED_MAX => {
                let mut whole = BytesMut::with_capacity(frame.len());
                whole.extend_from_slice(&frame.header(ages));
                whole.extend_from_slice(frame.body());
                self.queued.push_back(whole.freeze());
            }
            Encoded::Frame(frame) => {
                let header = Bytes::copy_from_slice(&frame.header(ages));
                self.queued.extend([header, frame.body().clone()]);
            }
            Encoded::Event(event) => {
                let head = Bytes::from(event.head(ages));
                self.queued.extend([head, event.tail().clone()]);
            }
        }
    }
}

/// The environment at a view's version, ready for evaluation, from what was loaded before.
pub fn load(
    view: &MachineView,
    environment: &EnvironmentKey,
    have: Option<&Arc<Snapshot>>,
) -> Option<Arc<Snapshot>> {
    let since = have.map_or(Since::Full, |have| view.since(environment, have.version()));
    let loaded = match (since, have) {
        (Since::Ahead, Some(have)) => return Some(have.clone()),
        (Since::Nothing, Some(have)) if have.version() == view.version() => {
            return Some(have.clone());
        }
        (Since::Nothing, Some(have)) => (**have).clone().with_version(view.version()).ok(),
        (Since::Changes(delta), Some(have)) => have.apply(&delta).ok(),
        _ => None,
    };
    let whole = || {
        let whole: ConfigSnapshot = view.config_snapshot(environment)?;
        Snapshot::load(&whole).ok()
    };
    // A delta that does not fit what was loaded is mended by loading the whole.
    loaded.or_else(whole).map(Arc::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_clients_are_given_longer_to_go() {
        let seconds = [0, 1_000, 10_000, 1 << 40].map(|streams| goodbye_retry(streams).as_secs());
        assert_eq!(seconds, [1, 1, 10, 30]);
    }

    #[test]
    fn heartbeats_are_at_most_a_third_of_the_bound_apart() {
        for bound_ms in [1_000, 10_000, 600_000] {
            let bound = Duration::from_millis(bound_ms);
            assert!(heartbeat_of(bound) * 3 <= bound);
        }
    }
}
