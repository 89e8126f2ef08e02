//! The Writer (D2): on the leader, group commit of change sets, one entry in flight.
//!
//! Order: drain what waits; plan each change set against the applied state plus the batch so far;
//! propose one entry; wait until it is applied; then answer everybody. A batch without changes is
//! proved by a ReadIndex round instead. No answer leaves before the state it was decided against
//! is known to be committed (I1, I9). While disk space is short, what would change something is refused
//! before it is proposed, but for kill switches and deletions as long as the log has room; what was decided before, and
//! refusals, are still answered. A new leader's Writer begins only when an entry of its own term is applied,
//! and the cluster is at the floor.
//!
//! A kill switch goes ahead of queued writes, in a small batch, and has places of its own in the queue. It also
//! interrupts the planning of a large change set, and stays queued when its caller gives up.
//!
//! `write_through_leader` is the way in on every node: to the local Writer, or once to the leader's.

mod large;
mod waits;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use pennon_evaluator::document;
use pennon_raft_store::codec;
use pennon_raft_store::command::{Batch, Expected, Item, Kind, ObjectId, Outcome};
use pennon_raft_store::level::FLOOR;
use pennon_raft_store::log::LogId;
use pennon_raft_store::machine::{Answer, COMMAND_FORMAT, MachineView};
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};
use pennon_raft_store::raft::{Leader, ProposeError, Raft, Role};
use tokio::sync::{Mutex, Notify, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::waits::Waits;
use crate::clock::Clock;
use crate::offload;
pub use crate::peer::messages::Written;
use crate::peer::{PeerClient, PeerError};
use crate::store::space::{Shortage, SpaceWatch};

/// Change sets waiting for the Writer at most; more are refused with `Busy`.
pub const QUEUE_LEN_MAX: usize = 4096;

/// Further places that only kill switches take.
const KILL_SWITCH_PLACES: usize = 256;

/// JSON bytes in a batch with a kill switch at most.
const URGENT_BYTES_MAX: usize = 64 << 10;

/// Batches in a row that kill switches go ahead in, so that they cannot starve a large change set.
const URGENT_STREAK_MAX: u32 = 16;

/// Change sets in one batch at most.
const BATCH_LEN_MAX: usize = 1024;

/// JSON bytes in one batch at most, after its first change set. A kill switch waits for the batch in flight.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// From so many JSON bytes on, a change set is large.
const LARGE_BYTES_MIN: usize = 128 << 10;

/// The longest that a write waits for a leader without space to hand over.
const HAND_OVER_MAX: Duration = Duration::from_secs(3);

/// Pause before asking again who leads.
const LEADER_PAUSE: Duration = Duration::from_millis(25);

/// Why a write has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// No leader with a quorum took it in time. Nothing happened.
    #[error("no leader with a quorum accepted the write in time; nothing was changed")]
    NoQuorum,
    /// Too many writes wait. Nothing happened.
    #[error("the leader's write queue is full; nothing was changed")]
    Busy,
    /// Too little disk space is left to take changes. Nothing happened.
    #[error("{0}; nothing was changed")]
    Full(Shortage),
    /// It was handed over and no answer came: it may have happened.
    #[error("the write was submitted but its outcome is unknown; it may have happened")]
    Unknown,
}

struct Waiting {
    request: Arc<Request>,
    deadline: Instant,
    taken: Arc<AtomicU8>,
    /// When a kill switch first interrupted its planning.
    interrupted: Option<Instant>,
    answer: oneshot::Sender<Written>,
}

/// Raised when a kill switch is queued.
#[derive(Debug, Default)]
struct Urgency {
    is_raised: AtomicBool,
    raised: Notify,
    waits: Waits,
}

/// In the queue: whoever changes this first decides whether it is proposed or given up.
const QUEUED: u8 = 0;
const TAKEN: u8 = 1;
const GIVEN_UP: u8 = 2;

fn claim(state: &AtomicU8, claim: u8) -> bool {
    state
        .compare_exchange(QUEUED, claim, Ordering::AcqRel, Ordering::Acquire)
        .is_ok()
}

/// Handle to the node's Writer. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Writer {
    queue: mpsc::Sender<Waiting>,
    urgency: Arc<Urgency>,
}

impl Writer {
    /// Starts the Writer; it idles while this node does not lead. It awaits `first` before its first write.
    pub fn start(
        raft: Raft,
        clock: Arc<dyn Clock>,
        space: Arc<SpaceWatch>,
        stop: CancellationToken,
        first: crate::net::BoxFuture<'static, ()>,
    ) -> Self {
        let (queue, incoming) = mpsc::channel(QUEUE_LEN_MAX + KILL_SWITCH_PLACES);
        let urgency = Arc::<Urgency>::default();
        let task = Task {
            raft,
            space,
            clock,
            incoming,
            backlog: VecDeque::new(),
            urgency: urgency.clone(),
            urgent_streak: 0,
            planner: Arc::default(),
        };
        tokio::spawn(async move {
            tokio::select! {
                () = task.run(first) => {}
                () = stop.cancelled() => {}
            }
        });
        Self { queue, urgency }
    }

    /// Waits until the Writer has ended.
    pub async fn ended(&self) {
        self.queue.closed().await;
    }

    /// How long the oldest kill switch has waited for its answer.
    pub fn kill_switch_wait(&self) -> Duration {
        self.urgency.waits.longest()
    }

    /// Hands a change set to the local Writer and waits for its answer.
    pub async fn enqueue(&self, request: Arc<Request>, deadline: Instant) -> Written {
        let is_kill_switch = request.is_kill_switch();
        if !is_kill_switch && self.queue.capacity() <= KILL_SWITCH_PLACES {
            return Written::Busy;
        }
        let _wait = is_kill_switch.then(|| self.urgency.waits.begin());
        let (answer, answered) = oneshot::channel();
        let taken = Arc::new(AtomicU8::new(QUEUED));
        match self.queue.try_send(Waiting {
            request,
            deadline,
            taken: taken.clone(),
            interrupted: None,
            answer,
        }) {
            Ok(()) if is_kill_switch => {
                self.urgency.is_raised.store(true, Ordering::Release);
                self.urgency.raised.notify_one();
            }
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => return Written::Busy,
            Err(mpsc::error::TrySendError::Closed(_)) => return Written::NotLeader,
        }
        match tokio::time::timeout_at(deadline, answered).await {
            Ok(Ok(written)) => written,
            // It stays in the queue, so that it commits as soon as the entry in flight has.
            Err(_) if is_kill_switch => Written::Unknown,
            Ok(Err(_)) | Err(_) if claim(&taken, GIVEN_UP) => Written::NotLeader,
            // The Writer has it, or had it when it stopped: it may have been proposed.
            Ok(Err(_)) | Err(_) => Written::Unknown,
        }
    }
}

/// Writes through the leader, wherever it is, until the deadline.
///
/// # Errors
/// See [`WriteError`].
pub async fn write_through_leader(
    writer: &Writer,
    raft: &Raft,
    peers: &PeerClient,
    request: Request,
    deadline: Instant,
) -> Result<Outcome, WriteError> {
    let request = Arc::new(request);
    let repeatable = request.origin.request.is_some();
    let mut handed_over = false;
    let moved = Instant::now() + HAND_OVER_MAX;
    while Instant::now() < deadline {
        let written = match raft.leader() {
            Leader::Here => writer.enqueue(request.clone(), deadline).await,
            Leader::There(leader) => {
                let replaced = replaced(raft, leader.id);
                let answered = tokio::select! {
                    answered = peers.write(&leader, request.clone(), deadline) => answered,
                    // A leader that was replaced may never answer, and need not: the next one knows.
                    () = replaced, if repeatable => Err(PeerError::Unanswered("the log entry was replaced".into())),
                };
                match answered {
                    Ok(written) => written,
                    Err(PeerError::NotSent(_) | PeerError::NoSuchCall) => Written::NotLeader,
                    // A node without the file may have done it before it answered as a stranger.
                    Err(PeerError::Unanswered(_) | PeerError::Stranger(_)) => Written::Unknown,
                }
            }
            Leader::Nobody => Written::NotLeader,
        };
        match written {
            Written::Outcome(outcome) => return Ok(outcome),
            Written::Busy if !handed_over => return Err(WriteError::Busy),
            // Another node with space is about to lead.
            Written::Full(shortage) if shortage.passes && Instant::now() < moved => {}
            Written::Full(shortage) if !handed_over => return Err(WriteError::Full(shortage)),
            Written::NotLeader | Written::Busy | Written::Full(_) => {}
            // Only a request that is applied once whatever happens may be sent again (I9).
            Written::Unknown if repeatable => handed_over = true,
            Written::Unknown => return Err(WriteError::Unknown),
        }
        tokio::time::sleep_until(deadline.min(Instant::now() + LEADER_PAUSE)).await;
    }
    Err(if handed_over {
        WriteError::Unknown
    } else {
        WriteError::NoQuorum
    })
}

/// Waits until somebody else leads than this node thought.
async fn replaced(raft: &Raft, leader: u64) {
    let mut leaders = raft.leaders();
    let other = leaders.wait_for(|now| match now {
        Leader::Nobody => false,
        Leader::Here => true,
        Leader::There(now) => now.id != leader,
    });
    if other.await.is_err() {
        std::future::pending::<()>().await;
    }
}

struct Task {
    raft: Raft,
    space: Arc<SpaceWatch>,
    clock: Arc<dyn Clock>,
    incoming: mpsc::Receiver<Waiting>,
    /// What could not go into the last batch, in order.
    backlog: VecDeque<Waiting>,
    urgency: Arc<Urgency>,
    urgent_streak: u32,
    /// Held while a large change set is planned.
    planner: Arc<Mutex<()>>,
}

impl Task {
    async fn run(mut self, first: crate::net::BoxFuture<'static, ()>) {
        let mut first = Some(first);
        while self.fill().await {
            if let Some(first) = first.take_if(|_| self.raft.status().role == Role::Leader) {
                first.await;
            }
            let Some(view) = self.leading().await else {
                self.turn_away();
                continue;
            };
            // Even a small write can suspend all open pending changes, which rewrites them.
            match view.pending_bytes() >= LARGE_BYTES_MIN {
                true => offload::each_poll(self.batch(view)).await,
                false => self.batch(view).await,
            }
        }
    }

    /// Waits until there is something to write, then takes all that is there.
    async fn fill(&mut self) -> bool {
        if self.backlog.is_empty() {
            match self.incoming.recv().await {
                Some(first) => self.backlog.push_back(first),
                None => return false,
            }
        }
        self.drain();
        // Who was answered just now is often back at once, and an entry costs much more than a write in
        // it: with 256 writers this is a tenth. One that is alone does not wait.
        let mut before = 1;
        while self.backlog.len() > before && self.backlog.len() < BATCH_LEN_MAX {
            before = self.backlog.len();
            tokio::task::yield_now().await;
            self.drain();
        }
        true
    }

    fn drain(&mut self) {
        while self.backlog.len() < BATCH_LEN_MAX {
            match self.incoming.try_recv() {
                Ok(next) => self.backlog.push_back(next),
                Err(_) => break,
            }
        }
    }

    /// The state to decide against, once an entry of this leader's own term is applied and the cluster is at the
    /// floor; `None` when this node does not lead.
    async fn leading(&self) -> Option<MachineView> {
        let mut statuses = self.raft.statuses();
        let mut views = self.raft.views();
        loop {
            let (leads, term, last) = {
                let status = statuses.borrow_and_update();
                (status.role == Role::Leader, status.term, status.last_log)
            };
            if !leads {
                return None;
            }
            let view = views.borrow_and_update().clone();
            // Nothing may be on its way either: it would raise the version under the batch.
            let settled = |id: LogId| id.term == term && last.is_none_or(|last| last <= id.index);
            if view.applied().is_some_and(settled) && view.level() >= FLOOR {
                return Some(view);
            }
            tokio::select! {
                changed = statuses.changed() => changed.ok()?,
                changed = views.changed() => changed.ok()?,
            }
        }
    }

    fn turn_away(&mut self) {
        for waiting in self.backlog.drain(..) {
            // The caller may have gone away.
            let _ = waiting.answer.send(Written::NotLeader);
        }
    }

    /// Moves queued kill switches to the front. True if there is one.
    fn prefer_kill_switches(&mut self, view: &MachineView) -> bool {
        if self.urgent_streak >= URGENT_STREAK_MAX
            || !self.urgency.is_raised.swap(false, Ordering::AcqRel)
        {
            self.urgent_streak = 0;
            return false;
        }
        self.urgent_streak += 1;
        self.move_kill_switches_first(view)
    }

    fn move_kill_switches_first(&mut self, view: &MachineView) -> bool {
        while self.backlog.len() < 2 * QUEUE_LEN_MAX
            && let Ok(next) = self.incoming.try_recv()
        {
            self.backlog.push_back(next);
        }
        let is_off = |policy: &ObjectId| {
            let found = view.object(policy);
            found.is_some_and(|found| document::is_enabled(&found.value) == Some(false))
        };
        kill_switches_first(&mut self.backlog, |waiting| &waiting.request, is_off)
    }

    /// Whether it is a kill switch, a deletion or an event limit for which the log has room: that goes on while space is short.
    fn has_room_for(&self, view: &MachineView, request: &Request) -> bool {
        let is_urgent = |write: &RequestedWrite| {
            matches!(write.operation, Operation::Enable(_) | Operation::Delete)
                || write.operation.is_stop()
                || write.object.kind() == Kind::Retention
        };
        if !request.changes().all(is_urgent) {
            return false;
        }
        match aside(request_bytes(view, request), || {
            DraftBatch::on(view).plan(request)
        }) {
            Planned::Batched(item, _) => codec::encode(COMMAND_FORMAT, &item)
                .is_ok_and(|bytes| self.raft.has_room(bytes.len() as u64)),
            Planned::Answered(_) | Planned::Later => false,
        }
    }

    async fn batch(&mut self, view: MachineView) {
        debug_assert!(view.level() >= FLOOR, "nothing is planned below the floor");
        let shortage = self.space.shortage();
        let mut draft = DraftBatch::on(&view).at(self.clock.unix_ms());
        let mut items: Vec<Item> = Vec::new();
        let mut decided: Vec<(Waiting, Outcome)> = Vec::new();
        let mut bytes = 0;
        let mut later = VecDeque::new();
        let mut is_urgent = self.prefer_kill_switches(&view);
        while let Some(waiting) = self.backlog.pop_front() {
            let size = request_bytes(&view, &waiting.request);
            if size >= LARGE_BYTES_MIN && shortage.is_none() {
                let is_first = decided.is_empty() && later.is_empty();
                self.backlog.push_front(waiting);
                if is_first {
                    return self.large_change_set(view).await;
                }
                break;
            }
            is_urgent |= self.urgency.is_raised.load(Ordering::Acquire);
            let bytes_max = if is_urgent {
                URGENT_BYTES_MAX
            } else {
                BATCH_BYTES_MAX
            };
            if !decided.is_empty() && (bytes + size > bytes_max || decided.len() >= BATCH_LEN_MAX) {
                later.push_back(waiting);
                break;
            }
            if !claim(&waiting.taken, TAKEN) {
                continue; // Given up by its caller.
            }
            if let Some(shortage) = &shortage
                && !self.has_room_for(&view, &waiting.request)
            {
                match aside(size, || DraftBatch::on(&view).plan(&waiting.request)) {
                    Planned::Answered(outcome) => decided.push((waiting, outcome)),
                    Planned::Batched(..) | Planned::Later => {
                        let _ = waiting.answer.send(Written::Full(shortage.clone()));
                    }
                }
                continue;
            }
            match aside(size, || draft.plan(&waiting.request)) {
                Planned::Batched(item, outcome) => {
                    bytes += size;
                    items.push(item);
                    decided.push((waiting, outcome));
                }
                Planned::Answered(outcome) => decided.push((waiting, outcome)),
                Planned::Later => {
                    waiting.taken.store(QUEUED, Ordering::Release);
                    later.push_back(waiting);
                }
            }
        }
        // What has to wait keeps its place before what came after it.
        later.append(&mut self.backlog);
        self.backlog = later;
        if items.is_empty() {
            self.prove(&view, decided).await;
        } else {
            let time_ms = stamp(&view, self.clock.unix_ms());
            let batch = Batch {
                base: draft.base(),
                time_ms,
                items,
            };
            let command = aside(bytes, || view.encode_batch(batch));
            self.commit(command.ok(), decided).await;
        }
    }

    /// Answers decisions that change nothing, once this node is proved to lead still, and nothing
    /// to be committed beyond what they were decided against (I1): leadership may have been lost
    /// and won again in between.
    async fn prove(&mut self, view: &MachineView, decided: Vec<(Waiting, Outcome)>) {
        let Some(deadline) = latest(&decided) else {
            return;
        };
        match tokio::time::timeout_at(deadline, self.raft.read_index()).await {
            Ok(Ok(newest)) if view.applied().is_some_and(|id| newest.index <= id.index) => {
                for (waiting, outcome) in decided {
                    let _ = waiting.answer.send(Written::Outcome(outcome));
                }
            }
            Ok(Ok(_)) => self.again(decided),
            Ok(Err(_)) | Err(_) => answer_all(decided, &Written::NotLeader),
        }
    }

    async fn commit(&mut self, command: Option<Bytes>, decided: Vec<(Waiting, Outcome)>) {
        let Some(deadline) = latest(&decided) else {
            return;
        };
        let Some(command) = command else {
            // Bounded requests make bounded batches; nothing was proposed.
            return answer_all(decided, &Written::Busy);
        };
        let proposed = tokio::time::timeout_at(deadline, self.raft.propose(command)).await;
        match proposed {
            Ok(Ok(done)) => match done.answer {
                Answer::Outcomes(_) => {
                    for (waiting, outcome) in decided {
                        let _ = waiting.answer.send(Written::Outcome(outcome));
                    }
                }
                Answer::TryAgain => self.again(decided),
                Answer::Unreadable(why) => {
                    tracing::error!(%why, "a proposed batch could not be decoded and was rejected by every node");
                    answer_all(decided, &Written::Busy);
                }
                Answer::Blank | Answer::Level(_) => answer_all(decided, &Written::Unknown),
            },
            Ok(Err(ProposeError::NotLeader { .. })) => answer_all(decided, &Written::NotLeader),
            Ok(Err(ProposeError::Unknown | ProposeError::Stopped(_))) | Err(_) => {
                answer_all(decided, &Written::Unknown);
            }
        }
    }

    /// The machine moved on between the decision and the entry: decide again, in the same order,
    /// as long as the callers wait.
    fn again(&mut self, decided: Vec<(Waiting, Outcome)>) {
        for (waiting, _) in decided.into_iter().rev() {
            waiting.taken.store(QUEUED, Ordering::Release);
            self.backlog.push_front(waiting);
        }
    }
}

/// The time of the next entry. It does not fall, unless wrong clocks have put the last one far into the future.
fn stamp(view: &MachineView, now_ms: u64) -> u64 {
    const AHEAD_MAX_MS: u64 = 3_600_000;
    /// 2026-01-01. An earlier time is that of a clock that was never set.
    const PLAUSIBLE_MIN_MS: u64 = 1_767_225_600_000;
    let may_fall = now_ms >= PLAUSIBLE_MIN_MS;
    if may_fall && view.time_ms() > now_ms + AHEAD_MAX_MS {
        tracing::warn!("earlier changes are dated in the future; new ones get the present time");
        return now_ms;
    }
    view.time_ms().max(now_ms)
}

fn answer_all(decided: Vec<(Waiting, Outcome)>, written: &Written) {
    for (waiting, _) in decided {
        let _ = waiting.answer.send(written.clone());
    }
}

fn latest(decided: &[(Waiting, Outcome)]) -> Option<Instant> {
    let latest = decided.iter().map(|(waiting, _)| waiting.deadline).max()?;
    // A kill switch is proposed even after its deadline.
    Some(latest.max(Instant::now() + LEADER_PAUSE))
}

/// Does work that is proportional to `bytes`.
fn aside<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    match bytes < LARGE_BYTES_MIN {
        true => work(),
        false => offload::in_place(work),
    }
}

/// Moves kill switches to the front, and keeps the order otherwise. True if there is one.
///
/// One stays behind a write that would turn its flag on again: an unconditional one, or any if the flag is off, because
/// the kill switch then leaves the version that a condition names. Both move ahead together, because in an overload
/// that write may have seconds of others before it.
fn kill_switches_first<T>(
    queue: &mut VecDeque<T>,
    request: fn(&T) -> &Request,
    is_off: impl Fn(&ObjectId) -> bool,
) -> bool {
    let switches = queue
        .iter()
        .map(request)
        .filter(|request| request.is_kill_switch());
    let switched: BTreeSet<ObjectId> = switches
        .flat_map(Request::changes)
        .map(|write| write.object.clone())
        .collect();
    let mut rewritten = BTreeSet::new();
    let [mut first, mut next, mut rest] = [const { VecDeque::new() }; 3];
    for one in queue.drain(..) {
        let writes = || request(&one).writes.iter();
        if request(&one).is_kill_switch() {
            match writes().any(|write| rewritten.contains(&write.object)) {
                true => next.push_back(one),
                false => first.push_back(one),
            }
            continue;
        }
        let mut undoes = false;
        for write in writes().filter(|write| switched.contains(&write.object)) {
            let is_unconditional = matches!(write.expected, Expected::Any | Expected::Present);
            if is_unconditional || is_off(&write.object) {
                rewritten.insert(write.object.clone());
                undoes = true;
            }
        }
        match undoes {
            true => next.push_back(one),
            false => rest.push_back(one),
        }
    }
    first.append(&mut next);
    first.append(&mut rest);
    *queue = first;
    !switched.is_empty()
}

/// The JSON bytes that planning a change set goes through.
fn request_bytes(view: &MachineView, request: &Request) -> usize {
    let value = |write: &RequestedWrite| match &write.operation {
        Operation::Put(text) => text.len(),
        Operation::Members(edit) => {
            let ids: usize = edit.ids.iter().map(|id| id.len() + 3).sum();
            let segment = view.object(&write.object);
            ids + segment.map_or(0, |found| found.value.len())
        }
        Operation::Pending(action) => {
            let asked = serde_json::to_vec(action).map_or(0, |json| json.len());
            let stored = view.object(&write.object);
            asked + stored.map_or(0, |found| found.value.len())
        }
        _ => 0,
    };
    request.writes.iter().map(|write| value(write) + 256).sum()
}

#[cfg(test)]
mod tests {
    use pennon_raft_store::command::Origin;

    use super::*;

    #[test]
    fn kill_switches_pass_everything_and_take_along_writes_that_would_undo_them() {
        let (put, off, exactly) = (
            Operation::Put("{}".into()),
            Operation::Enable(false),
            Expected::At(pennon_evaluator::Version::ZERO),
        );
        let asked = [
            ("a", &put, Expected::Any),
            ("b", &put, exactly),
            ("c", &Operation::Enable(true), exactly),
            ("a", &off, Expected::Any),
            ("b", &off, Expected::Any),
            ("d", &off, Expected::Any),
            ("c", &off, Expected::Any),
        ];
        let requests = asked.map(|(flag, operation, expected)| {
            let object = ObjectId::policy("e".parse().unwrap(), flag);
            let write = RequestedWrite::new(object, operation.clone(), expected);
            let origin = Origin::new("test", None);
            Request::new(vec![write], origin)
        });
        let mut queue: VecDeque<_> = requests.into_iter().enumerate().collect();
        let is_off = |policy: &ObjectId| policy.key() == "c";
        assert!(kill_switches_first(
            &mut queue,
            |(_, request)| request,
            is_off
        ));
        assert_eq!(
            Vec::from_iter(queue.iter().map(|(n, _)| *n)),
            [4, 5, 0, 2, 3, 6, 1]
        );
    }
}
