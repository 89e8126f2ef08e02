//! The attempts of one request: when each begins, and which answer counts.
//!
//! An attempt begins when the last one has failed. For a hedged request, one also begins when all open attempts have
//! been silent for a second. A kill switch waits for neither (I16). A final answer cancels the others. Any other answer waits
//! for them, because an open attempt may still apply the write (I9), or bring the warnings that a repeated write lacks.
//!
//! A lone URL may be that of a load balancer, so it has several turns, each with a connection of its own.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use http::StatusCode;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::{Instant, sleep_until};

use super::{ATTEMPT_MIN, Attempt, Limits, Next, Pool, RawAnswer, Repeat, decide, hedging, locked};
use crate::admin::HEADER_FINAL;
use crate::error::{Error, Problem};
use crate::net::http1::{NoAnswer, Outgoing};

/// How long the open attempts may be silent before another begins.
const HEDGE_AFTER: Duration = Duration::from_secs(1);

/// How soon a kill switch is sent again where it has failed. It doubles twice.
const KILL_SWITCH_AGAIN: Duration = Duration::from_millis(250);
/// The turns of a lone URL. A balancer that goes round gives one of them to a sound node, even if two are faulty.
const LONE_TURNS: usize = 3;
/// The attempts on each turn, unless the caller has set a limit.
pub(in crate::admin) const ROUNDS_MAX: u32 = 3;

type Outcome = Result<RawAnswer, NoAnswer>;

/// How far an open attempt is.
pub(super) struct Progress {
    /// When it began, or last received a part of its answer.
    silent_since: Mutex<Instant>,
    may_have_arrived: AtomicBool,
}

impl Progress {
    pub(super) fn note_sending(&self) {
        self.may_have_arrived.store(true, Ordering::Relaxed);
    }

    pub(super) fn note_received(&self) {
        *locked(&self.silent_since) = Instant::now();
    }
}

/// An endpoint, and what this request has tried there.
struct Turn {
    endpoint: usize,
    attempts: u32,
    /// The earliest time for its next attempt while another endpoint has one open.
    hedge_at: Instant,
}

struct OpenAttempt<'a> {
    /// Attempts are numbered as they begin.
    number: u32,
    turn: Turn,
    progress: Arc<Progress>,
    outcome: Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>,
}

/// The error of the attempt that began last.
#[derive(Default)]
struct LatestError(Option<(u32, Error)>);

impl LatestError {
    fn offer(&mut self, number: u32, error: &Error) {
        if self.0.as_ref().is_none_or(|(kept, _)| *kept < number) {
            self.0 = Some((number, error.clone()));
        }
    }
}

pub(super) struct Race<'a> {
    pool: &'a Pool,
    outgoing: &'a Outgoing,
    repeat: Repeat,
    limits: Limits,
    deadline: Instant,
    open: Vec<OpenAttempt<'a>>,
    /// The turns without an open attempt, next first.
    turns: VecDeque<Turn>,
    is_kill_switch: bool,
    /// The attempts between two pauses.
    round_len: u32,
    tried: u32,
    /// The end of the pause after a round.
    resume_at: Instant,
    /// Whether an attempt that has ended may have applied the write.
    doubt: bool,
    /// Whether an attempt has ended in a way that rules out further ones.
    is_closed: bool,
    /// The best answer that is not final. It counts once no attempt is open.
    held: Option<(Attempt, RawAnswer)>,
    failed: LatestError,
    /// The same among those that reached a node, and among those that got an answer.
    reached: LatestError,
    answered: LatestError,
}

impl<'a> Race<'a> {
    pub(super) fn new(
        pool: &'a Pool,
        outgoing: &'a Outgoing,
        repeat: Repeat,
        limits: Limits,
        deadline: Instant,
    ) -> Race<'a> {
        debug_assert!(!(limits.allows_hedging && repeat == Repeat::Never)); // I9
        let now = Instant::now();
        let first = locked(&pool.preferred).endpoint;
        let turn = |endpoint, hedge_at| Turn {
            endpoint,
            attempts: 0,
            hedge_at,
        };
        let endpoints = (first..pool.len()).chain(0..first);
        let mut turns = VecDeque::from_iter(endpoints.map(|endpoint| turn(endpoint, now)));
        let is_kill_switch = limits.allows_hedging && hedging::is_kill_switch(outgoing);
        let mut round_len = pool.len();
        if limits.allows_hedging && pool.len() == 1 {
            turns.resize_with(LONE_TURNS, || turn(0, now));
            if is_kill_switch {
                round_len = LONE_TURNS;
                // A balancer that chooses at random may give all of those to the faulty node.
                turns.extend((1..=3).map(|later| turn(0, now + HEDGE_AFTER * later)));
            }
        }
        Race {
            pool,
            outgoing,
            repeat,
            limits,
            deadline,
            open: Vec::new(),
            turns,
            is_kill_switch,
            round_len: u32::try_from(round_len).unwrap_or(u32::MAX),
            tried: 0,
            resume_at: now,
            doubt: false,
            is_closed: false,
            held: None,
            failed: LatestError::default(),
            reached: LatestError::default(),
            answered: LatestError::default(),
        }
    }

    pub(super) async fn run(mut self) -> Result<RawAnswer, Error> {
        self.begin(0);
        loop {
            let next = self.next_turn();
            let now = Instant::now();
            let wake_at = match next {
                Some((at, _)) if at > now => Some(at),
                // A node that has no time to answer would only leave more in doubt.
                Some((_, turn)) if now + ATTEMPT_MIN < self.deadline => {
                    self.begin(turn);
                    continue;
                }
                _ if self.open.is_empty() => return self.conclude(),
                _ => None,
            };
            // The timer only wakes the loop: an answer that is arriving meanwhile postpones the next attempt.
            let (ended, outcome) = tokio::select! {
                biased;
                ended = first_to_end(&mut self.open) => ended,
                () = sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => continue,
            };
            if let Some(answer) = self.end(ended, outcome) {
                self.pool.prefer(answer.endpoint);
                return Ok(answer);
            }
        }
    }

    /// Returns when the next attempt is due, and its place in `turns`.
    fn next_turn(&self) -> Option<(Instant, usize)> {
        if self.is_closed || self.tried >= self.attempts_max() {
            return None;
        }
        let silences = self.open.iter();
        let Some(silent_since) = silences
            .map(|one| *locked(&one.progress.silent_since))
            .max()
        else {
            return Some((self.resume_at, 0));
        };
        if !self.limits.allows_hedging {
            return None;
        }
        let turns = self.turns.iter().enumerate();
        let (place, turn) = turns.min_by_key(|(_, turn)| turn.hedge_at)?;
        if self.is_kill_switch {
            return Some((turn.hedge_at, place));
        }
        Some((turn.hedge_at.max(silent_since + HEDGE_AFTER), place))
    }

    fn attempts_max(&self) -> u32 {
        match self.limits.attempts_max {
            Some(attempts_max) => attempts_max,
            // A node that is starting, or has no leader yet, will take it soon. A wrong URL still fails at once.
            None if self.is_kill_switch && self.reached.0.is_some() => u32::MAX,
            None => self.round_len.saturating_mul(ROUNDS_MAX),
        }
    }

    fn begin(&mut self, place: usize) {
        let Some(mut turn) = self.turns.remove(place) else {
            unreachable!("a turn is in `turns` unless it has an open attempt");
        };
        let now = Instant::now();
        turn.attempts += 1;
        // Nodes that refuse at once, as during an election, must not use up all attempts while one hangs.
        turn.hedge_at = match self.is_kill_switch {
            true => now + KILL_SWITCH_AGAIN * (1 << (turn.attempts - 1).min(2)),
            false => now + HEDGE_AFTER * (1 << turn.attempts.min(2)),
        };
        let progress = Arc::new(Progress {
            silent_since: Mutex::new(now),
            may_have_arrived: AtomicBool::new(false),
        });
        // Only the commit is hedged. Otherwise every node would wait for the receipts.
        let commit = match self.open.is_empty() {
            true => None,
            false => hedging::without_ack(self.outgoing),
        };
        let (pool, outgoing, endpoint) = (self.pool, self.outgoing, turn.endpoint);
        let (deadline, limits) = (self.deadline, self.limits);
        let shared = Arc::clone(&progress);
        // An idle connection to a balancer may lead to the node that has just failed.
        let idle = match self.tried == 0 || pool.len() > 1 {
            true => pool.take_idle(endpoint),
            false => None,
        };
        let outcome = Box::pin(async move {
            let (commit, skipped_ack) = commit.unzip();
            let outgoing = commit.as_ref().unwrap_or(outgoing);
            let attempt = pool.attempt(endpoint, idle, outgoing, deadline, limits, &shared);
            Ok(RawAnswer {
                skipped_ack,
                ..attempt.await?
            })
        });
        self.tried += 1;
        self.open.push(OpenAttempt {
            number: self.tried,
            turn,
            progress,
            outcome,
        });
    }

    /// Takes the outcome of an attempt, and returns it if it is final.
    fn end(&mut self, ended: OpenAttempt<'a>, outcome: Outcome) -> Option<RawAnswer> {
        self.turns.push_back(ended.turn);
        let attempt = match &outcome {
            Ok(answer) if self.is_too_stale(answer) => {
                Attempt::Answered(StatusCode::SERVICE_UNAVAILABLE)
            }
            Ok(answer) => Attempt::of(answer),
            Err(NoAnswer::NotSent(_)) => Attempt::NotSent,
            Err(NoAnswer::Lost(_)) => Attempt::Lost,
        };
        let may_repeat = decide(self.repeat, self.doubt, attempt, true) == Next::Again;
        // I9: whether this attempt alone leaves the outcome unknown.
        self.doubt |= decide(self.repeat, false, attempt, false) == Next::Unknown;
        self.is_closed |= !may_repeat;
        match outcome {
            Ok(answer) if is_final(self.repeat, attempt, &answer) => return Some(answer),
            Ok(answer) if is_success(attempt) => {
                // The write is applied. An attempt that is still connecting could only repeat it.
                let open = &mut self.open;
                open.retain(|one| one.progress.may_have_arrived.load(Ordering::Relaxed));
                self.hold(attempt, answer);
            }
            Ok(answer) => {
                let error = Error::of_response(answer.status, &answer.headers, &answer.body);
                self.note_error(ended.number, attempt, &error);
                if matches!(attempt, Attempt::Answered(_)) && !self.open.is_empty() {
                    // A node that refuses is a better start for the next request than one that hangs.
                    locked(&self.pool.preferred).endpoint = answer.endpoint;
                }
                if !may_repeat {
                    self.hold(attempt, answer);
                }
            }
            Err(no_answer) => self.note_error(ended.number, attempt, &no_answer.into_error()),
        }
        if may_repeat && self.open.is_empty() {
            let pause = self.pool.pause(self.tried, self.round_len);
            self.resume_at = (Instant::now() + pause).min(self.deadline);
        }
        None
    }

    fn is_too_stale(&self, answer: &RawAnswer) -> bool {
        let staleness = answer.staleness_ms().map(Duration::from_millis);
        let both = staleness.zip(self.limits.staleness_max);
        both.is_some_and(|(staleness, max)| staleness > max)
    }

    fn note_error(&mut self, number: u32, attempt: Attempt, error: &Error) {
        self.failed.offer(number, error);
        if attempt != Attempt::NotSent {
            self.reached.offer(number, error);
        }
        if !matches!(attempt, Attempt::NotSent | Attempt::Lost) {
            self.answered.offer(number, error);
        }
    }

    /// Keeps a success rather than a refusal, and of two successes the one with more warnings.
    fn hold(&mut self, attempt: Attempt, answer: RawAnswer) {
        let rank = |attempt, answer: &RawAnswer| is_success(attempt).then(|| warnings(answer));
        let is_better = match &self.held {
            Some((held, held_answer)) => rank(attempt, &answer) >= rank(*held, held_answer),
            None => true,
        };
        if is_better {
            self.held = Some((attempt, answer));
        }
    }

    /// Returns the result when no attempt was final, and none is open or can follow.
    fn conclude(self) -> Result<RawAnswer, Error> {
        debug_assert!(self.open.is_empty(), "an open attempt is doubt"); // I9
        if let Some((attempt, answer)) = self.held
            && decide(self.repeat, self.doubt, attempt, false) == Next::Take
        {
            self.pool.prefer(answer.endpoint);
            return Ok(answer);
        }
        // That another node is away tells less than what one said. But a node's "nothing was changed" must not
        // describe a write that a later attempt left in doubt.
        let answered = self.answered.0.filter(|_| !self.doubt);
        let Some((_, error)) = answered.or(self.reached.0).or(self.failed.0) else {
            unreachable!("an attempt that is not taken has an error");
        };
        match self.doubt {
            true => Err(error.into_outcome_unknown()), // I9
            false => Err(error),
        }
    }
}

/// Waits for an attempt to end, and removes it. Without an open attempt it never returns.
async fn first_to_end<'a>(open: &mut Vec<OpenAttempt<'a>>) -> (OpenAttempt<'a>, Outcome) {
    poll_fn(|context| {
        for place in 0..open.len() {
            if let Poll::Ready(outcome) = open[place].outcome.as_mut().poll(context) {
                return Poll::Ready((open.remove(place), outcome));
            }
        }
        Poll::Pending
    })
    .await
}

fn is_success(attempt: Attempt) -> bool {
    matches!(attempt, Attempt::Answered(status) if status.as_u16() < 400)
}

/// Whether no other attempt can bring a better answer.
fn is_final(repeat: Repeat, attempt: Attempt, answer: &RawAnswer) -> bool {
    match (repeat, attempt) {
        // Another 404 may come from a relay that lacks the route.
        (Repeat::Safe, Attempt::Answered(StatusCode::NOT_FOUND)) => {
            Problem::parse(&answer.body).is_some_and(|problem| problem.slug() == "not-found")
        }
        (Repeat::Safe, _) => is_success(attempt),
        // Only the node knows whether the log decided it.
        (Repeat::Keyed | Repeat::Never, _) => answer.headers.contains_key(HEADER_FINAL),
    }
}

/// Counts the warnings of a successful write.
fn warnings(answer: &RawAnswer) -> usize {
    #[derive(Deserialize)]
    struct Written {
        warnings: Vec<IgnoredAny>,
    }
    // A response without warnings omits the field.
    serde_json::from_slice::<Written>(&answer.body).map_or(0, |written| written.warnings.len())
}
