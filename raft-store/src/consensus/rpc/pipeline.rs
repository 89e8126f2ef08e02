//! Appends to one node, with more than one under way.
//!
//! openraft tells a node of a new commit index by an append without entries of its own. Sent one after the
//! other, the next entry waits until that news was answered, which is most of a round trip for nothing: so
//! entries do not wait for news. Nor does news wait for entries. Once a majority has them they count, and a node
//! whose disk is slower than those of others need not finish before its clients hear of it. Only entries wait
//! for entries, since messages may overtake each other, and an append that arrives before the one it follows is
//! refused; so news follows what the node has acknowledged.

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesOrdered, Stream, StreamExt, unfold};
use openraft::errors::{NetworkError, RPCError};
use openraft::raft::{AppendEntriesRequest, AppendResult};

use super::wire::AppendResponse;
use super::{CallError, append_deadline};
use crate::consensus::adapter::Settled;
use crate::consensus::types::{RaftLogId, TypeConfig};

type Request = AppendEntriesRequest<TypeConfig>;
type Reply = Result<AppendResponse, RPCError<TypeConfig>>;
pub(super) type Answer = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// What a node said to the appends, in their order; it ends with the first that was not taken whole.
pub(super) type Answers<'a> = BoxStream<'a, Answer>;

/// Appends under way at once, at most.
const UNDER_WAY_MAX: usize = 4;

/// Sends what comes, each with its deadline, and answers in order. `heartbeat` is the time between two.
pub(super) fn answers<'a>(
    requests: impl Stream<Item = Request> + Send + Unpin + 'a,
    settled: Settled,
    heartbeat: Duration,
    send: impl Fn(Request, Duration) -> BoxFuture<'a, Reply> + Send + 'a,
) -> Answers<'a> {
    let pipeline = Pipeline {
        send,
        heartbeat,
        settled,
        requests: Some(requests),
        under_way: FuturesOrdered::new(),
        entries: None,
        held: None,
    };
    let next = async |pipeline: Option<Pipeline<'a, _, _>>| {
        let mut pipeline = pipeline?;
        let said = pipeline.next().await?;
        Some((said.answer, said.is_whole.then_some(pipeline)))
    };
    unfold(Some(pipeline), next).boxed()
}

struct Said {
    answer: Answer,
    /// All that was asked for was done.
    is_whole: bool,
    to_entries: bool,
}

/// Entries that are not answered yet.
struct Entries {
    /// What the node had before.
    prev: Option<RaftLogId>,
    last: Option<RaftLogId>,
    deadline: Duration,
    /// That they are committed was sent after them.
    are_told: bool,
}

struct Pipeline<'a, S, F> {
    send: F,
    heartbeat: Duration,
    settled: Settled,
    /// `None` once there are no more.
    requests: Option<S>,
    /// Oldest first.
    under_way: FuturesOrdered<BoxFuture<'a, Said>>,
    entries: Option<Entries>,
    /// Came instead of news, and waits for the entries under way.
    held: Option<Request>,
}

impl<'a, S, F> Pipeline<'a, S, F>
where
    S: Stream<Item = Request> + Unpin,
    F: Fn(Request, Duration) -> BoxFuture<'a, Reply>,
{
    /// Sends what may be sent until the oldest under way is answered; `None` at the end.
    async fn next(&mut self) -> Option<Said> {
        loop {
            let asks = self.requests.is_some() && self.may_ask();
            tokio::select! {
                biased;
                Some(said) = self.under_way.next() => {
                    if said.to_entries {
                        self.entries = None;
                        if let Some(held) = self.held.take() {
                            self.put_under_way(held);
                        }
                    }
                    return Some(said);
                }
                request = next(&mut self.requests), if asks => match request {
                    Some(request) if self.entries.is_some() && !request.entries.is_empty() => {
                        self.held = Some(request);
                    }
                    Some(request) => self.put_under_way(request),
                    None => self.requests = None,
                },
                Ok(()) = self.settled.changed(), if self.entries.is_some() && !asks => {}
                else => return None,
            }
        }
    }

    /// Whether to look for something to send. What comes while entries are under way is news only when there is nothing
    /// else in the log; otherwise it would be a few entries, which had better wait for more.
    fn may_ask(&mut self) -> bool {
        let is_news_due = |entries: &Entries| {
            !entries.are_told && *self.settled.borrow_and_update() == entries.last
        };
        self.held.is_none()
            && self.under_way.len() < UNDER_WAY_MAX
            && self.entries.as_ref().is_none_or(is_news_due)
    }

    fn put_under_way(&mut self, mut request: Request) {
        let last = request.entries.last().map(|entry| entry.log_id);
        let last = last.or(request.prev_log_id);
        let mut deadline = append_deadline(&request, self.heartbeat);
        let to_entries = !request.entries.is_empty();
        if let Some(entries) = &mut self.entries {
            entries.are_told = true;
            request.prev_log_id = entries.prev;
            // The node answers when all that it has taken is durable.
            deadline = entries.deadline;
        } else if to_entries {
            self.entries = Some(Entries {
                prev: request.prev_log_id,
                last,
                deadline,
                are_told: false,
            });
        }
        let prev = request.prev_log_id;
        let reply = (self.send)(request, deadline);
        self.under_way.push_back(Box::pin(async move {
            let answer = answer(reply.await, prev, last);
            Said {
                is_whole: matches!(answer, Ok(Ok(matched)) if matched == last),
                answer,
                to_entries,
            }
        }));
    }
}

async fn next(requests: &mut Option<impl Stream<Item = Request> + Unpin>) -> Option<Request> {
    requests.as_mut()?.next().await
}

/// What a reply says of the entries after `prev`, up to `last`.
pub(super) fn answer(reply: Reply, prev: Option<RaftLogId>, last: Option<RaftLogId>) -> Answer {
    reply?.result(prev, last).ok_or_else(|| {
        let why = CallError::Refused("the follower is missing preceding entries".into());
        RPCError::Network(NetworkError::new(&why))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::{Arc, Mutex};

    use futures_util::{FutureExt, stream};
    use openraft::EntryPayload;
    use tokio::sync::{mpsc, oneshot, watch};

    use super::*;
    use crate::consensus::types::{RaftEntry, RaftVote, raft_log_id};
    use crate::storage::log::LogId;

    fn id(index: u64) -> RaftLogId {
        raft_log_id(LogId { term: 1, index })
    }

    fn news(prev: u64) -> Request {
        with_entries(prev, prev)
    }

    fn with_entries(prev: u64, last: u64) -> Request {
        let entry = |index| RaftEntry {
            log_id: id(index),
            payload: EntryPayload::Blank,
        };
        AppendEntriesRequest {
            vote: RaftVote::new_committed(1, 1),
            prev_log_id: (prev > 0).then(|| id(prev)),
            entries: (prev + 1..=last).map(entry).collect(),
            leader_commit: None,
        }
    }

    /// A node that answers what and when the test says.
    #[derive(Clone, Default)]
    struct Node(Arc<Mutex<Waiting>>);

    type Waiting = VecDeque<(Request, oneshot::Sender<Reply>)>;

    const HEARTBEAT: Duration = Duration::from_millis(50);

    impl Node {
        fn take(&self) -> impl Fn(Request, Duration) -> BoxFuture<'static, Reply> + Send + 'static {
            let node = self.clone();
            move |request, deadline| {
                assert!(!request.entries.is_empty() || deadline >= 2 * HEARTBEAT);
                let (answer, answered) = oneshot::channel();
                node.0.lock().unwrap().push_back((request, answer));
                async { answered.await.unwrap() }.boxed()
            }
        }

        /// The last index of each message that waits for its answer.
        fn waiting(&self) -> Vec<u64> {
            let waiting = self.0.lock().unwrap();
            let last = |request: &Request| {
                let entry = request.entries.last().map(|entry| entry.log_id.index);
                entry
                    .or(request.prev_log_id.map(|id| id.index))
                    .unwrap_or(0)
            };
            waiting.iter().map(|(request, _)| last(request)).collect()
        }

        fn answer(&self, at: usize, reply: AppendResponse) {
            let (_, answer) = self.0.lock().unwrap().remove(at).unwrap();
            answer.send(Ok(reply)).unwrap();
        }
    }

    const OK: AppendResponse = AppendResponse::Success;

    fn pipeline(node: &Node, requests: Vec<Request>) -> Answers<'static> {
        let settled = watch::Sender::new(None);
        answers(
            stream::iter(requests),
            settled.subscribe(),
            HEARTBEAT,
            node.take(),
        )
    }

    /// The next answer as an index, if there is one already.
    fn next(answers: &mut Answers<'_>) -> Option<u64> {
        let answer = answers.next().now_or_never()?;
        Some(
            answer
                .expect("it goes on")
                .unwrap()
                .unwrap()
                .map_or(0, |id| id.index),
        )
    }

    #[test]
    fn entries_wait_for_entries_only() {
        let node = Node::default();
        let requests = vec![news(1), with_entries(1, 3), news(3), with_entries(3, 4)];
        let mut answers = pipeline(&node, requests);
        assert_eq!(next(&mut answers), None);
        assert_eq!(
            node.waiting(),
            [1, 3],
            "the second news follows the entries"
        );
        node.answer(0, OK);
        assert_eq!(next(&mut answers), Some(1));
        assert_eq!(next(&mut answers), None);
        assert_eq!(node.waiting(), [3]);
        node.answer(0, OK);
        assert_eq!(next(&mut answers), Some(3));
        assert_eq!(next(&mut answers), None);
        assert_eq!(node.waiting(), [3, 4]);
        node.answer(1, OK);
        assert_eq!(next(&mut answers), None, "answers keep their order");
        node.answer(0, OK);
        assert_eq!(next(&mut answers), Some(3));
        assert_eq!(next(&mut answers), Some(4));
        assert!(answers.next().now_or_never().unwrap().is_none());
    }

    /// A node with a slow disk hears that entries are committed while it still writes them.
    #[test]
    fn news_does_not_wait_for_the_entries_that_it_is_about() {
        let (node, settled) = (Node::default(), watch::Sender::new(None));
        let (requests, mut coming) = mpsc::unbounded_channel();
        let coming = stream::poll_fn(move |context| coming.poll_recv(context));
        let mut answers = answers(coming, settled.subscribe(), HEARTBEAT, node.take());
        requests.send(with_entries(1, 3)).unwrap();
        assert_eq!(next(&mut answers), None);
        requests.send(with_entries(3, 4)).unwrap();
        assert_eq!(next(&mut answers), None);
        assert_eq!(node.waiting(), [3]);
        node.answer(0, OK);
        assert_eq!(next(&mut answers), Some(3));

        assert_eq!(next(&mut answers), None);
        assert_eq!(node.waiting(), [4]);
        settled.send_replace(Some(id(3)));
        requests.send(news(4)).unwrap();
        assert_eq!(next(&mut answers), None);
        assert_eq!(node.waiting(), [4], "an older one is committed");
        settled.send_replace(Some(id(4)));
        assert_eq!(next(&mut answers), None);
        assert_eq!(node.waiting(), [4, 3], "it follows what the node has");

        // What comes then is sent when the entries are answered, though the news is not.
        requests.send(with_entries(4, 6)).unwrap();
        assert_eq!(next(&mut answers), None);
        assert_eq!(node.waiting(), [4, 3]);
        node.answer(0, OK);
        assert_eq!(next(&mut answers), Some(4));
        assert_eq!(next(&mut answers), None);
        assert_eq!(node.waiting(), [3, 6]);
        node.answer(0, OK);
        assert_eq!(
            next(&mut answers),
            Some(4),
            "it has what the news was about"
        );
    }

    /// They were proposed when the news was due.
    #[test]
    fn entries_that_come_instead_of_news_wait() {
        let (node, settled) = (Node::default(), watch::Sender::new(Some(id(3))));
        let requests = stream::iter(vec![with_entries(1, 3), with_entries(3, 4), news(4)]);
        let mut answers = answers(requests, settled.subscribe(), HEARTBEAT, node.take());
        assert_eq!(next(&mut answers), None);
        assert_eq!(node.waiting(), [3]);
        node.answer(0, OK);
        assert_eq!(next(&mut answers), Some(3));
        assert_eq!(node.waiting(), [4]);
        node.answer(0, OK);
        assert_eq!(next(&mut answers), Some(4));
        assert_eq!(next(&mut answers), None);
        assert_eq!(node.waiting(), [4]);
    }

    #[test]
    fn news_under_way_is_bounded() {
        let node = Node::default();
        let mut answers = pipeline(&node, vec![news(1); 2 * UNDER_WAY_MAX]);
        assert_eq!(next(&mut answers), None);
        assert_eq!(node.waiting().len(), UNDER_WAY_MAX);
    }

    #[test]
    fn what_is_not_taken_whole_ends_it() {
        for (reply, whole) in [
            (AppendResponse::PartialSuccess(Some(id(2))), false),
            (AppendResponse::PartialSuccess(Some(id(3))), true),
            (AppendResponse::Conflict, false),
            (AppendResponse::HigherVote(RaftVote::new(2, 2)), false),
        ] {
            let node = Node::default();
            let mut answers = pipeline(&node, vec![with_entries(1, 3), news(3)]);
            assert_eq!(next(&mut answers), None);
            node.answer(0, reply.clone());
            assert!(answers.next().now_or_never().flatten().is_some());
            match whole {
                true => assert_eq!(next(&mut answers), None, "{reply:?}"),
                false => assert!(
                    answers.next().now_or_never().unwrap().is_none(),
                    "{reply:?}"
                ),
            }
        }
    }

    #[test]
    fn a_node_that_lacks_what_precedes_everything_is_refused() {
        let node = Node::default();
        let mut answers = pipeline(&node, vec![with_entries(0, 1)]);
        assert_eq!(next(&mut answers), None);
        node.answer(0, AppendResponse::Conflict);
        assert!(answers.next().now_or_never().flatten().unwrap().is_err());
    }
}
