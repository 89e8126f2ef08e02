//! Sends exposures: one batch at a time, to any node, beside the stream.
//!
//! The order, at each turn: move what waits from the queue to the batch, ask what to send, send it, tell
//! what became of it. Turns come with everything that happens to the client but messages of its stream, when the
//! queue is filling, and once a second.
//!
//! What must hold: nothing here can disturb the stream; whatever goes wrong is an answer that is told.
//!
//! Left out: when, where to and how often (`uploads.rs`).

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use pennon_client_core::{request, response};
use rand::rngs::{StdRng, SysRng};
use rand::{SeedableRng, TryRng};
use tokio::time::Instant;

use super::uploads::{Answer, Upload, UploadId, Uploads};
use super::{Exposures, LossLog, Queue, Recorder};
use crate::error::Error;
use crate::net::endpoint::{Connector, Endpoint};
use crate::net::http1::{self, Connection, NoAnswer, Outgoing};
use crate::net::refusal::{Refusal, refusal};
use crate::net::token::Token;
use crate::platform::clock::Clock;
use crate::platform::logging::emit;

/// The longest answer that is read: a line for each of a thousand events.
const ANSWER_LEN_MAX: usize = 1 << 20;
/// How soon the queue is looked at again.
const LOOK_TIME_MAX: Duration = Duration::from_secs(1);
/// How long a connection is kept for the next batch.
const REST_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a client that is closed goes on sending: without progress, and in all.
const CLOSE_STALL_MAX: Duration = Duration::from_secs(5);
const CLOSE_TIME_MAX: Duration = Duration::from_secs(60);

/// Where exposures go.
pub(crate) struct Destination {
    pub(crate) endpoints: Arc<[Endpoint]>,
    pub(crate) connector: Arc<dyn Connector>,
    pub(crate) environment: String,
    pub(crate) token: Option<HeaderValue>,
}

type Sending = Pin<Box<dyn Future<Output = (Option<Open>, Result<Answer, Unsettled>)> + Send>>;

/// Why nothing is known of the events.
struct Unsettled {
    refusal: Refusal,
    /// Whether no node has stored any of them.
    unsent: bool,
}

impl Unsettled {
    fn unsent(error: Error) -> Unsettled {
        let refusal = Refusal::no_answer(error);
        Unsettled {
            refusal,
            unsent: true,
        }
    }

    fn lost(error: Error) -> Unsettled {
        let refusal = Refusal::no_answer(error);
        Unsettled {
            refusal,
            unsent: false,
        }
    }
}

/// A connection and where it leads.
struct Open {
    endpoint: Endpoint,
    connection: Connection,
}

/// The sending end of a client. Dropping it closes its connection.
pub(crate) struct Sender {
    uploads: Uploads,
    /// Whether ids must be repeatable, for a simulation.
    is_seeded: bool,
    recorder: Arc<Recorder>,
    waiting: Queue,
    losses: LossLog,
    destination: Destination,
    sending: Option<(UploadId, Sending)>,
    /// The answer to the last upload, until the next turn.
    answered: Option<(UploadId, Answer)>,
    kept: Option<Open>,
    /// When the last upload was sent.
    sent: Duration,
    /// Since when the stream that was seen last is open.
    stream: Option<Duration>,
    /// When the next turn is due at the latest.
    due: Duration,
    /// Whether the last upload failed, so that it is said once.
    failing: bool,
    /// Whether a node has rejected the token since `take_denied`.
    denied: bool,
}

impl Sender {
    pub(crate) fn new(
        mode: Exposures,
        capacity: usize,
        destination: Destination,
        seed: Option<u64>,
        clock: Arc<dyn Clock>,
    ) -> Sender {
        let (recorder, waiting) = Recorder::with_capacity(mode, clock, capacity);
        let rng = seed.map_or_else(rand::make_rng, StdRng::seed_from_u64); // I10
        Sender {
            uploads: Uploads::new(destination.endpoints.len(), rng),
            is_seeded: seed.is_some(),
            recorder: Arc::new(recorder),
            waiting,
            losses: LossLog::default(),
            destination,
            sending: None,
            answered: None,
            kept: None,
            sent: Duration::ZERO,
            stream: None,
            due: Duration::ZERO,
            failing: false,
            denied: false,
        }
    }

    /// What evaluations tell.
    pub(crate) fn recorder(&self) -> &Arc<Recorder> {
        &self.recorder
    }

    /// Returns whether a node has rejected the token since the last call.
    pub(crate) fn take_denied(&mut self) -> bool {
        std::mem::take(&mut self.denied)
    }

    /// Uses a new token, and retries at once.
    pub(crate) fn set_token(&mut self, token: &Token) {
        self.destination.token = token.header().cloned();
        self.uploads.hurry();
    }

    fn renew_id_prefix(&mut self) {
        let mut random = [0; 16];
        // If the operating system fails, the last prefix still gives this process unique ids.
        if SysRng.try_fill_bytes(&mut random).is_ok() {
            self.uploads.renew_prefix(u128::from_le_bytes(random));
        }
    }

    fn log_losses(&mut self, now: Duration) {
        if let Some(warning) = self.losses.warning(&self.recorder, now) {
            let environment = self.destination.environment.as_str();
            emit!(warn, environment = environment, "{warning}");
        }
    }

    /// Waits for something that a turn should follow. Dropping the future loses nothing.
    pub(crate) async fn next(&mut self) {
        let sending = async {
            match &mut self.sending {
                Some((_, sending)) => sending.await,
                None => std::future::pending().await,
            }
        };
        let (kept, answer) = tokio::select! {
            biased;
            sent = sending => sent,
            () = self.recorder.flush_requested() => return self.uploads.hurry(),
            () = self.recorder.filling() => return,
        };
        self.kept = kept;
        let upload = self.sending.take().map(|(upload, _)| upload);
        let answer = self.told(answer);
        self.answered = upload.map(|upload| (upload, answer));
    }

    /// Says what went wrong, the first time.
    fn told(&mut self, answer: Result<Answer, Unsettled>) -> Answer {
        let failed_before = std::mem::replace(&mut self.failing, answer.is_err());
        answer.unwrap_or_else(|Unsettled { refusal, unsent }| {
            self.denied |= refusal.error.is_denied();
            if !failed_before {
                emit!(warn, "exposure upload will be retried: {}", refusal.error);
            }
            Answer::Later {
                retry_after: refusal.retry_after,
                unsent,
            }
        })
    }

    /// Does what is to be done, and returns when the next turn is due at the latest. `stream` is since when
    /// the stream of the client is open.
    pub(crate) fn turn(&mut self, stream: Option<Duration>, now: Duration) -> Duration {
        if stream.is_some() && stream != self.stream {
            self.stream = stream;
            self.uploads.connected();
        }
        if let Some((upload, answer)) = self.answered.take() {
            self.uploads.landed(upload, answer, now);
        }
        if !self.is_seeded && self.uploads.have_room() && !self.waiting.is_empty() {
            self.renew_id_prefix();
        }
        while self.uploads.have_room()
            && let Some(event) = self.waiting.try_recv()
        {
            self.uploads.add(&event, now);
        }
        match self.uploads.next(now) {
            Some(upload) => self.send(upload, now),
            // It took too long.
            None if !self.uploads.are_sending() => self.sending = None,
            None => {}
        }
        if now > self.sent.saturating_add(REST_TIME_MAX) {
            self.kept = None;
        }
        self.recorder.follow(&self.uploads);
        self.log_losses(now);
        // The queue may have filled again before evaluations were allowed to wake the task.
        let look = match self.uploads.have_room() && self.recorder.is_filling() {
            true => now,
            false => now.saturating_add(LOOK_TIME_MAX),
        };
        self.due = self.uploads.wake_at().map_or(look, |at| at.min(look));
        self.due
    }

    /// The same after a message of the stream, which is no news here: mostly nothing is to be done.
    pub(crate) fn turn_if_due(&mut self, stream: Option<Duration>, now: Duration) -> Duration {
        match now >= self.due || stream != self.stream {
            true => self.turn(stream, now),
            false => self.due,
        }
    }

    pub(crate) fn select(&mut self, endpoint: usize) {
        self.uploads.select(endpoint);
    }

    fn send(&mut self, upload: Upload, now: Duration) {
        self.sent = now;
        let Destination {
            endpoints,
            connector,
            environment,
            token,
        } = &self.destination;
        let Some(endpoint) = endpoints.get(upload.endpoint).cloned() else {
            return;
        };
        let id = upload.id;
        let outgoing = request::upload(environment, token.as_ref(), upload);
        let kept = self.kept.take().filter(|kept| kept.endpoint == endpoint);
        let sending = deliver(kept, Arc::clone(connector), endpoint, outgoing);
        self.sending = Some((id, Box::pin(sending)));
    }

    /// Sends what is left, after the last client is gone.
    pub(crate) async fn close(mut self, mut token: Token, clock: Arc<dyn Clock>) {
        self.uploads.hurry();
        let closing = async {
            let mut progress = (self.recorder.settled(), Instant::now());
            loop {
                let now = clock.now();
                if self.take_denied() && token.reload(now) {
                    self.set_token(&token);
                }
                let wake = self.turn(None, now);
                if self.recorder.settled() > progress.0 {
                    progress = (self.recorder.settled(), Instant::now());
                }
                let time_left = CLOSE_STALL_MAX.saturating_sub(progress.1.elapsed());
                if time_left.is_zero() || self.uploads.are_empty() && self.waiting.is_empty() {
                    break;
                }
                let wait = wake.saturating_sub(now).max(Duration::from_millis(1));
                // Its end is as good as an answer: a turn follows either.
                let _ = tokio::time::timeout(wait.min(time_left), self.next()).await;
            }
        };
        let _ = tokio::time::timeout(CLOSE_TIME_MAX, closing).await;
    }
}

/// Also runs when the runtime ends under the client.
impl Drop for Sender {
    fn drop(&mut self) {
        self.recorder.abandon();
        self.log_losses(Duration::MAX);
    }
}

/// Sends a batch, and returns the connection if it can be used again.
async fn deliver(
    kept: Option<Open>,
    connector: Arc<dyn Connector>,
    endpoint: Endpoint,
    outgoing: Outgoing,
) -> (Option<Open>, Result<Answer, Unsettled>) {
    let kept = kept.map(|kept| kept.connection);
    let mut connection = match kept.filter(Connection::is_usable) {
        Some(kept) => kept,
        None => match Connection::open(&*connector, &endpoint).await {
            Ok(opened) => opened,
            Err(error) => return (None, Err(Unsettled::unsent(error))),
        },
    };
    match ask(&mut connection, &endpoint, &outgoing).await {
        Ok(answer) => {
            let open = Open {
                endpoint,
                connection,
            };
            (Some(open), Ok(answer))
        }
        Err(unsettled) => (None, meaning(unsettled)),
    }
}

async fn ask(
    connection: &mut Connection,
    endpoint: &Endpoint,
    outgoing: &Outgoing,
) -> Result<Answer, Unsettled> {
    let answer = connection.send(outgoing, endpoint).await;
    let answer = answer.map_err(|why| match why {
        NoAnswer::NotSent(error) => Unsettled::unsent(error),
        NoAnswer::Lost(error) => Unsettled::lost(error),
    })?;
    if !answer.status().is_success() {
        let refusal = refusal(answer, outgoing, endpoint).await;
        let unsent = refusal.is_unsent();
        return Err(Unsettled { refusal, unsent });
    }
    let body = http1::read_body(answer.into_body(), ANSWER_LEN_MAX).await;
    let body = body.map_err(Unsettled::lost)?;
    let answer = response::upload_answer(&body).map_err(|e| Unsettled::lost(e.at(endpoint)))?;
    if let Answer::Outcomes(outcomes) = &answer
        && let Some(why) = outcomes.iter().find_map(|one| one.detail.as_ref())
    {
        emit!(warn, "a node rejected an event: {why}");
    }
    Ok(answer)
}

/// What it means that exposures were not taken.
fn meaning(unsettled: Unsettled) -> Result<Answer, Unsettled> {
    let answer = unsettled.refusal.final_upload_answer();
    if answer == Some(Answer::Refused) {
        let why = &unsettled.refusal.error;
        emit!(warn, "exposures were rejected and dropped: {why}");
    }
    answer.ok_or(unsettled)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::net::endpoint::TcpConnector;

    #[tokio::test]
    async fn the_queue_is_looked_at_once_a_second_though_messages_come_all_the_time() {
        let destination = Destination {
            endpoints: Arc::from([Endpoint::parse("http://127.0.0.1:1").unwrap()]),
            connector: Arc::new(TcpConnector),
            environment: "production".to_owned(),
            token: None,
        };
        let mut sender = Sender::new(
            Exposures::Automatic,
            100,
            destination,
            Some(1),
            Arc::new(crate::BootClock),
        );
        let ms = Duration::from_millis;
        sender.turn(None, ms(0));
        let subject = crate::Subject::new("user-1");
        sender.recorder.track("purchase", &subject, None);
        for now in (100..1_000).step_by(100) {
            assert_eq!(sender.turn_if_due(None, ms(now)), ms(1_000));
        }
        assert!(sender.uploads.are_empty());
        sender.turn_if_due(None, ms(1_000));
        assert!(!sender.uploads.are_empty());
    }
}
