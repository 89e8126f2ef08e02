//! The background task of a client: connections, bytes and time around the session.
//!
//! The order, for every event: read the clock, tell the session, do its effects in their order
//! (make the new state readable, then say that it changed), publish the status. The clock is read
//! *before* a request is written, and that instant is what ages are counted from (I5).
//!
//! What must hold: no buffer without a bound (hyper reads ahead `http1::READ_AHEAD_LEN_MAX`, the
//! decoder holds one frame of at most `FRAME_LEN_MAX_DEFAULT`); every wait ends, because the
//! session names a time for each; dropping the task closes the connection, and so does dropping the
//! last client, after which only the disk cache is written for the last time and exposures
//! that are left are sent, for some seconds.
//!
//! Left out: every decision. They are the session's.

mod alarm;
pub(crate) mod bare;
mod polling;
mod probing;
pub(crate) mod receipts;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Frame, Incoming};
use pennon_client_core::probes::Probes;
use pennon_client_core::request::Requests;
use pennon_client_core::response::{expect_frames, pull_frames};
use pennon_evaluator::wire::Visibility;
use pennon_evaluator::wire::{FrameDecoder, HEADER_NODE, PROTOCOL_FRAMES};
use pennon_evaluator::{EnvironmentKey, Version};
use tokio::sync::oneshot;

use crate::cache::Cache;
use crate::error::Error;
use crate::eval::flags::{Shared, TaskGuard};
use crate::exposures;
use crate::net::endpoint::{Connector, Endpoint};
use crate::net::http1::{Connection, Outgoing};
use crate::net::refusal::{Refusal, refusal};
use crate::net::token::Token;
use crate::platform::logging::emit;
use crate::platform::process::Instance;
use crate::session::{Attempt, Effect, Event, Polled, ReceiptId, Session};
use crate::snapshot::held::{FreshnessLog, Restored};
use crate::transport::alarm::Alarm;
use crate::transport::bare::{News, Offered, Offers, UpgradedStream};
use crate::transport::polling::Poll;
use crate::transport::receipts::Receipts;

/// What the application wants called with every version.
pub(crate) type OnVersion = Box<dyn FnMut(Version) + Send>;

/// How often each failure came in a row, by its words.
type Failures = BTreeMap<String, u64>;
/// Failures that are counted at once; as many that differ are told anyway.
const FAILURES_MAX: usize = 256;

/// The `Requests` of a driver. A method would borrow all of its fields.
macro_rules! requests {
    ($driver:ident) => {
        Requests {
            environment: $driver.environment.as_str(),
            application: $driver.application.as_deref(),
            client_id: &$driver.client_id,
            instance: $driver.instance.id(),
            token: $driver.token.header(),
        }
    };
}

/// What the task needs besides the session.
pub(crate) struct Driver {
    pub(crate) session: Session,
    pub(crate) shared: Arc<Shared>,
    pub(crate) connector: Arc<dyn Connector>,
    pub(crate) environment: EnvironmentKey,
    pub(crate) application: Option<String>,
    pub(crate) client_id: String,
    pub(crate) instance: Instance,
    pub(crate) token: Token,
    pub(crate) link: Link,
    pub(crate) offers: Offers,
    pub(crate) receipts: Receipts,
    pub(crate) usage: usage::Usage,
    pub(crate) freshness_log: FreshnessLog,
    pub(crate) on_version: Option<OnVersion>,
    pub(crate) cache: Option<Cache>,
    pub(crate) bootstrap: Option<Restored>,
    pub(crate) exposures: exposures::Sender,
    /// How much had come at the last failure, and what failed how often since then.
    pub(crate) failing: (u64, Failures),
}

impl Driver {
    /// Runs until the last client is gone, or it is dropped.
    pub(crate) async fn run(mut self, mut gone: oneshot::Receiver<()>, _guard: TaskGuard) {
        self.restore().await;
        let mut choosing = None;
        let mut now = self.tell(Event::Tick);
        let mut alarm = Alarm::new();
        let mut is_message = false;
        loop {
            if choosing.is_none() {
                choosing = self.session.due_probes(now).map(|probes| {
                    let (connector, shared) = (Arc::clone(&self.connector), &self.shared);
                    Box::pin(probing::run(
                        connector,
                        Arc::clone(&shared.endpoints),
                        probes,
                        Arc::clone(&shared.clock),
                    ))
                });
            }
            let stream = self.session.connected_since();
            let exposures = match is_message {
                true => self.exposures.turn_if_due(stream, now),
                false => self.exposures.turn(stream, now),
            };
            let wake = self.session.wake_at(now).into_iter().chain([exposures]);
            let wake = wake.chain(self.session.probes_at().filter(|_| choosing.is_none()));
            let held = self.session.held().map(Arc::as_ref);
            self.usage
                .report(requests!(self), self.session.endpoint(), held, now);
            let wake = wake.chain(self.usage.wake_at());
            alarm.set(wake.chain(self.reload_token_at()).min(), now);
            let event = tokio::select! {
                biased;
                _ = &mut gone => break,
                probes = once(&mut choosing) => self.on_probed(&probes),
                () = alarm.ring() => Event::Tick,
                event = self.link.next(&mut self.session, &self.shared) => event,
                event = self.receipts.next() => event,
                event = saved(&mut self.cache) => event,
                () = self.exposures.next() => Event::Tick,
                () = self.usage.next() => Event::Tick,
            };
            if self.instance.renew_after_fork() {
                // A single-threaded runtime can go on in the child. The connections are the
                // parent's; the session opens new ones when they stay silent.
                (self.link, self.receipts) = (Link::Closed, Receipts::default());
                self.usage.forget();
                if matches!(event, Event::Message { .. } | Event::Polled { .. }) {
                    continue;
                }
            }
            is_message = matches!(event, Event::Message { .. } | Event::Bytes { .. });
            self.reload_token(&event);
            now = self.tell(event);
        }
        drop(choosing);
        (self.link, self.receipts) = (Link::Closed, Receipts::default());
        if let Some(cache) = self.cache.take() {
            cache.close(self.session.held().cloned()).await;
        }
        if self.instance.renew_after_fork() {
            self.usage.forget();
        }
        let clock = Arc::clone(&self.shared.clock);
        drop(self.shared); // Who watches the client is told of its end now.
        let held = self.session.held().map(Arc::as_ref);
        tokio::join!(
            self.exposures.close(self.token.clone(), clock),
            self.usage
                .close(requests!(self), self.session.endpoint(), held),
        );
    }

    fn on_probed(&mut self, probes: &Probes) -> Event {
        if !self.session.on_probed(probes, self.shared.clock.now()) {
            return Event::Tick;
        }
        if self.session.has_fallbacks() {
            self.exposures.select(probes.best());
        }
        Event::Start
    }

    fn reload_token_at(&self) -> Option<Duration> {
        let is_rejected = self.session.is_token_rejected();
        self.token.reload_at().filter(|_| is_rejected)
    }

    /// Reads the token file again if any request was denied. This comes before the session learns of the
    /// failure, so that a token that has been rotated already is never reported as rejected.
    fn reload_token(&mut self, event: &Event) {
        let error = match event {
            Event::Failed { error, .. } => Some(error),
            Event::Receipt { outcome, .. } => outcome.as_ref().err(),
            _ => None,
        };
        // Not `||`: both flags are to be cleared.
        let is_denied = error.is_some_and(Error::is_denied)
            | self.exposures.take_denied()
            | std::mem::take(&mut self.usage.denied);
        let clock = &self.shared.clock;
        let is_due = self.reload_token_at().is_some_and(|at| at <= clock.now());
        if (is_denied || is_due) && self.token.reload(clock.now()) {
            self.session.token_changed(clock.now());
            self.exposures.set_token(&self.token);
        }
    }

    /// Looks for a state to begin with.
    async fn restore(&mut self) {
        if let Some(cache) = &mut self.cache {
            let (restored, ours) = (cache.load().await, cache.is_ours());
            if let Some(restored) = restored {
                self.tell(Event::Restored(restored));
            }
            if ours {
                self.tell(Event::Caching);
            }
        }
        if let Some(bootstrap) = self.bootstrap.take() {
            self.tell(Event::Restored(bootstrap));
        }
    }

    /// Tells the session of an event, and returns when that was.
    pub(crate) fn tell(&mut self, event: Event) -> Duration {
        let now = self.shared.clock.now(); // I5: before the request is written
        if let Event::Restored(restored) = &event
            && let Some(warning) = restored.warning()
        {
            emit!(warn, environment = self.environment.as_str(), "{warning}");
        }
        let requested = matches!(event, Event::Requested { .. });
        // Bytes of a message to come are nothing to report.
        let is_news = !matches!(event, Event::Bytes { .. });
        let failures = self.session.counters().failures;
        let effects = self.session.on_event(event, now);
        if self.session.counters().failures > failures {
            self.warn();
        }
        if requested {
            self.link
                .request(&self.connector, self.usage.reporter.clone());
        }
        for effect in effects {
            match effect {
                Effect::Disconnect => {
                    self.link = Link::Closed;
                    self.receipts = Receipts::default();
                }
                Effect::Connect {
                    attempt,
                    endpoint,
                    since,
                    cluster_id,
                } => {
                    let request = requests!(self).stream(since, cluster_id.as_deref());
                    let mut wanted = self.usage.origin.add_to(request);
                    let offered = self.offers.offer(endpoint);
                    if offered.is_some() {
                        let switch = HeaderValue::from_static("upgrade");
                        wanted.headers.insert(CONNECTION, switch);
                        let to = HeaderValue::from_static(PROTOCOL_FRAMES);
                        wanted.headers.insert(UPGRADE, to);
                    }
                    self.connect(attempt, endpoint, Wanted::Stream(wanted, offered));
                }
                Effect::Poll {
                    attempt,
                    endpoint,
                    since,
                    cluster_id,
                } => {
                    self.receipts.rest();
                    let request = requests!(self).poll(since, cluster_id.as_deref());
                    let poll = Poll {
                        environment: self.environment.clone(),
                        outgoing: self.usage.origin.add_to(request),
                    };
                    self.connect(attempt, endpoint, Wanted::Poll(poll));
                }
                Effect::Publish => self.publish(),
                Effect::Acknowledge {
                    receipt,
                    endpoint,
                    version,
                } => self.acknowledge(receipt, endpoint, version),
                Effect::Save => self.save(),
            }
        }
        if let Some(warning) = self
            .freshness_log
            .warning(self.session.held().map(Arc::as_ref), now)
        {
            emit!(warn, environment = self.environment.as_str(), "{warning}");
        }
        let counts = self.shared.exposures.counts();
        counts.mark_reported(self.freshness_log.last());
        let cache = self.cache.as_ref().map(Cache::status);
        if is_news {
            self.shared.report(&self.session, cache, now);
        }
        now
    }

    /// Says what went wrong last. Of the same in a row, while nothing comes in between, the first, second,
    /// fourth time and so on are told: a night without nodes is some 15 lines for each.
    fn warn(&mut self) {
        let counters = self.session.counters();
        let came = counters.messages + counters.polls;
        if self.failing.0 != came {
            self.failing = (came, BTreeMap::new());
        }
        let Some(error) = self.session.last_error() else {
            return;
        };
        if self.failing.1.len() > FAILURES_MAX {
            self.failing.1.clear();
        }
        let times = self.failing.1.entry(error.to_string());
        let times = times.and_modify(|times| *times += 1).or_insert(1_u64);
        let environment = self.environment.as_str();
        if times.is_power_of_two() {
            emit!(
                warn,
                environment = environment,
                times = times,
                "reconnecting: {error}"
            );
        }
    }

    /// Makes what is held readable, and says so to who asked for that; receipts come behind it. (D6)
    fn publish(&mut self) {
        let held = self.session.held();
        if self.shared.publish(held)
            && let (Some(call), Some(held)) = (&mut self.on_version, held)
        {
            let version = held.snapshot.version();
            // A panic of the application's must not leave it with a state that nobody renews.
            if catch_unwind(AssertUnwindSafe(|| call(version))).is_err() {
                emit!(
                    error,
                    version = tracing::field::display(version),
                    "the on_version callback panicked"
                );
            }
        }
    }

    fn save(&mut self) {
        if let (Some(cache), Some(held)) = (&mut self.cache, self.session.held()) {
            cache.save(Arc::clone(held));
        }
    }

    fn connect(&mut self, attempt: Attempt, endpoint: usize, wanted: Wanted) {
        let Some(endpoint) = self.shared.endpoints.get(endpoint).cloned() else {
            return;
        };
        let connector = Arc::clone(&self.connector);
        let at = endpoint.clone();
        let lone = matches!(wanted, Wanted::Stream(..));
        let (tell, reached) = oneshot::channel();
        let opening = Box::pin(async move {
            let io = connector.connect(&at).await;
            let _ = tell.send(()); // Nobody listens when it was given up.
            let connection = Connection::over(io, &at).await?;
            Ok(match lone {
                true => connection,
                false => connection.apart(),
            })
        });
        self.link = Link::Dialing {
            attempt,
            endpoint,
            wanted,
            opening,
            reached: Some(reached),
        };
    }

    fn acknowledge(&mut self, receipt: ReceiptId, endpoint: usize, version: Version) {
        if let Link::Streaming {
            source: Source::UpgradedStream(bare),
            ..
        } = &mut self.link
        {
            return bare.tell(receipt, version);
        }
        let Some(endpoint) = self.shared.endpoints.get(endpoint).cloned() else {
            return;
        };
        let outgoing = self.usage.origin.add_to(requests!(self).receipt(version));
        let connector = Arc::clone(&self.connector);
        self.receipts.send(receipt, connector, endpoint, outgoing);
    }
}

/// Waits for a future and removes it. Without one, waits forever.
async fn once<F: Future + Unpin>(slot: &mut Option<F>) -> F::Output {
    let output = match slot {
        Some(future) => future.await,
        None => std::future::pending().await,
    };
    *slot = None;
    output
}

/// Waits for the outcome of a write to the disk cache. Dropping the future loses nothing.
async fn saved(cache: &mut Option<Cache>) -> Event {
    match cache {
        Some(cache) => cache.next().await,
        None => std::future::pending().await,
    }
}

type Opening = Pin<Box<dyn Future<Output = Result<Connection, Error>> + Send>>;
type Polling = Pin<Box<dyn Future<Output = Result<(Polled, Option<Visibility>), Refusal>> + Send>>;
type Asking = Pin<Box<dyn Future<Output = Result<(Source, FrameDecoder), Refusal>> + Send>>;

/// What a connection is opened for.
pub(crate) enum Wanted {
    /// Perhaps over the connection itself.
    Stream(Outgoing, Option<Offered>),
    Poll(Poll),
}

/// Where the bytes of a stream come from.
pub(crate) enum Source {
    /// The body of an answer.
    Body(Connection, Incoming),
    /// The connection itself.
    UpgradedStream(UpgradedStream),
}

/// The one connection of a client, wherever it stands. Replacing it closes it.
pub(crate) enum Link {
    Closed,
    Dialing {
        attempt: Attempt,
        endpoint: Endpoint,
        wanted: Wanted,
        opening: Opening,
        /// Somebody is there, who may have to be trusted yet; none once that was told.
        reached: Option<oneshot::Receiver<()>>,
    },
    /// Open, the request is not written yet.
    Dialed {
        attempt: Attempt,
        endpoint: Endpoint,
        wanted: Wanted,
        connection: Connection,
    },
    Asking {
        attempt: Attempt,
        endpoint: Endpoint,
        asking: Asking,
    },
    Polling {
        attempt: Attempt,
        polling: Polling,
    },
    Streaming {
        attempt: Attempt,
        endpoint: Endpoint,
        source: Source,
        decoder: FrameDecoder,
    },
}

impl Link {
    /// Waits for the next thing to tell the session. Dropping the future loses nothing.
    async fn next(&mut self, session: &mut Session, shared: &Shared) -> Event {
        loop {
            match self {
                Link::Closed | Link::Dialed { .. } => std::future::pending().await,
                Link::Dialing {
                    attempt,
                    opening,
                    reached,
                    ..
                } => {
                    let opened = tokio::select! {
                        biased;
                        opened = opening => opened,
                        _ = once(reached) => return Event::Reached { attempt: *attempt },
                    };
                    return self.dialed(opened);
                }
                Link::Asking { asking, .. } => {
                    let answer = asking.await;
                    if let Some(failed) = self.answered(answer) {
                        return failed;
                    }
                }
                Link::Polling { attempt, polling } => {
                    let (attempt, polled) = (*attempt, polling.await);
                    *self = Link::Closed;
                    return match polled {
                        Ok((polled, visibility)) => {
                            session.on_visibility(attempt, visibility);
                            Event::Polled { attempt, polled }
                        }
                        Err(refusal) => refusal.of(attempt),
                    };
                }
                Link::Streaming {
                    attempt,
                    endpoint,
                    source,
                    decoder,
                } => {
                    let note = &mut |frame| {
                        session.on_frame(
                            *attempt,
                            frame,
                            shared.exposures.counts(),
                            shared.clock.now(),
                        )
                    };
                    let event = match (pull_frames(*attempt, decoder, note), &mut *source) {
                        (Some(event), _) => event,
                        (None, Source::Body(connection, body)) => {
                            let frame = connection.drive(body.frame()).await;
                            read(*attempt, endpoint, frame, decoder)
                        }
                        (None, Source::UpgradedStream(bare)) => {
                            let news = bare.next(decoder).await;
                            read_bare(*attempt, endpoint, news)
                        }
                    };
                    // Most messages come in one piece: then that they came is no event of its own.
                    let event = match event {
                        Event::Bytes { .. } => {
                            pull_frames(*attempt, decoder, note).unwrap_or(event)
                        }
                        _ => event,
                    };
                    if let (Event::Message { .. }, Source::UpgradedStream(bare)) = (&event, source)
                    {
                        bare.works();
                    }
                    return event;
                }
            }
        }
    }

    fn dialed(&mut self, opened: Result<Connection, Error>) -> Event {
        match (std::mem::replace(self, Link::Closed), opened) {
            (
                Link::Dialing {
                    attempt,
                    endpoint,
                    wanted,
                    ..
                },
                Ok(connection),
            ) => {
                *self = Link::Dialed {
                    attempt,
                    endpoint,
                    wanted,
                    connection,
                };
                Event::Requested { attempt }
            }
            (Link::Dialing { attempt, .. }, Err(error)) => failed(attempt, error),
            _ => Event::Tick,
        }
    }

    /// Writes the request, if the connection is open and waits for that.
    fn request(&mut self, connector: &Arc<dyn Connector>, reporter: usage::SharedReporter) {
        match std::mem::replace(self, Link::Closed) {
            Link::Dialed {
                attempt,
                endpoint,
                wanted: Wanted::Poll(poll),
                connection,
            } => {
                let polling = Box::pin(poll.ask(connection, endpoint, reporter));
                *self = Link::Polling { attempt, polling };
            }
            Link::Dialed {
                attempt,
                endpoint,
                wanted: Wanted::Stream(outgoing, offered),
                connection,
            } => {
                let asking = Box::pin(ask(
                    Arc::clone(connector),
                    connection,
                    outgoing,
                    offered,
                    endpoint.clone(),
                    reporter,
                ));
                *self = Link::Asking {
                    attempt,
                    endpoint,
                    asking,
                };
            }
            other => *self = other,
        }
    }

    fn answered(&mut self, answer: Result<(Source, FrameDecoder), Refusal>) -> Option<Event> {
        let Link::Asking {
            attempt, endpoint, ..
        } = std::mem::replace(self, Link::Closed)
        else {
            return None;
        };
        match answer {
            Ok((source, decoder)) => {
                *self = Link::Streaming {
                    attempt,
                    endpoint,
                    source,
                    decoder,
                };
                None
            }
            Err(refusal) => Some(refusal.of(attempt)),
        }
    }
}

/// Takes in what came next: bytes, or the end of the stream.
fn read(
    attempt: Attempt,
    endpoint: &Endpoint,
    frame: Option<hyper::Result<Frame<Bytes>>>,
    decoder: &mut FrameDecoder,
) -> Event {
    match frame {
        Some(Ok(frame)) => {
            if let Some(bytes) = frame.data_ref() {
                decoder.push(bytes);
            }
            Event::Bytes { attempt }
        }
        Some(Err(error)) => {
            let error = Error::unreachable(format!("the stream was cut off: {error}"));
            failed(attempt, error.at(endpoint))
        }
        None => ended(attempt, endpoint),
    }
}

/// The same of a connection that is a stream itself.
fn read_bare(attempt: Attempt, endpoint: &Endpoint, news: io::Result<News>) -> Event {
    match news {
        Ok(News::Bytes) => Event::Bytes { attempt },
        Ok(News::Sent(receipt)) => Event::ReceiptSent { receipt },
        Ok(News::End) => ended(attempt, endpoint),
        Err(error) => {
            let error = Error::unreachable(format!("the stream was cut off: {error}"));
            failed(attempt, error.at(endpoint))
        }
    }
}

fn ended(attempt: Attempt, endpoint: &Endpoint) -> Event {
    let error = Error::unreachable("the node ended the stream unexpectedly");
    failed(attempt, error.at(endpoint))
}

fn failed(attempt: Attempt, error: Error) -> Event {
    Event::Failed {
        attempt,
        error,
        retry_after: None,
    }
}

/// Asks for the stream. If a proxy refuses the upgrade, that is no failure, and it asks again without one.
async fn ask(
    connector: Arc<dyn Connector>,
    connection: Connection,
    mut outgoing: Outgoing,
    offered: Option<Offered>,
    endpoint: Endpoint,
    reporter: usage::SharedReporter,
) -> Result<(Source, FrameDecoder), Refusal> {
    let is_upgrade = offered.is_some();
    match ask_once(connection, &outgoing, offered, &endpoint, &reporter).await {
        Err(refusal)
            if is_upgrade
                && refusal.retry_after.is_none()
                && refusal.error.proxy_message().is_some() => {}
        answer => return answer,
    }
    outgoing.headers.remove(CONNECTION);
    outgoing.headers.remove(UPGRADE);
    let connection = Connection::over(connector.connect(&endpoint).await, &endpoint).await;
    ask_once(
        connection.map_err(Refusal::no_answer)?,
        &outgoing,
        None,
        &endpoint,
        &reporter,
    )
    .await
}

async fn ask_once(
    mut connection: Connection,
    outgoing: &Outgoing,
    mut offered: Option<Offered>,
    endpoint: &Endpoint,
    reporter: &usage::SharedReporter,
) -> Result<(Source, FrameDecoder), Refusal> {
    let no_answer = Refusal::no_answer;
    if let Some(offered) = &mut offered {
        offered.make();
    }
    let response = connection.send(outgoing, endpoint).await;
    let response = response.map_err(|e| no_answer(e.into_error()))?;
    reporter.learn(response.status(), response.headers());
    let switched = response.status() == StatusCode::SWITCHING_PROTOCOLS
        && response
            .headers()
            .get(UPGRADE)
            .is_some_and(|to| to == PROTOCOL_FRAMES);
    match offered {
        Some(offered) if switched => {
            let Some((io, behind)) = connection.into_switched().await else {
                let why = "the connection closed during the protocol upgrade";
                return Err(no_answer(Error::unreachable(why).at(endpoint)));
            };
            let mut decoder = FrameDecoder::default();
            decoder.push(&behind);
            return Ok((
                Source::UpgradedStream(UpgradedStream::new(io, offered)),
                decoder,
            ));
        }
        // A node understood it, whatever it says; whoever else answers is not asked for it again soon.
        Some(offered) if response.headers().contains_key(HEADER_NODE) => offered.keep(),
        _ => {}
    }
    if response.status() != StatusCode::OK {
        let refusal = refusal(response, outgoing, endpoint);
        return Err(connection.drive(refusal).await);
    }
    expect_frames(response.headers()).map_err(|e| no_answer(e.at(endpoint)))?;
    let source = Source::Body(connection, response.into_body());
    Ok((source, FrameDecoder::default()))
}
