//! Turns the effects of the session and the exposure queue into HTTP requests, and responses into events.

use std::collections::BTreeMap;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use pennon_client_core::cache::{self, Identity};
use pennon_client_core::error::Error;
use pennon_client_core::exposures::uploads::{Answer, UploadId, Uploads};
use pennon_client_core::platform::clock::Clock;
use pennon_client_core::probes::{self, ProbeResult, Probes};
use pennon_client_core::reporter::{Delivery, Origin, Reporter, SEND_TIME_MAX};
use pennon_client_core::request::{self, Outgoing, Requests};
use pennon_client_core::response::{self, Refusal};
use pennon_client_core::session::{Attempt, Effect, Event, ReceiptId, Session, Settings};
use pennon_client_core::settings::{self, Address};
use pennon_client_core::snapshot::held::{ClientSnapshot, FreshnessLog, Restored};
use pennon_client_core::stopped::StopCause;
use pennon_evaluator::Freshness;
use pennon_evaluator::wire::{FRAME_LEN_MAX_DEFAULT, FrameDecoder, HEADER_USAGE};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::clock::{HostClock, from_ms, to_ms};
use crate::flags::Flags;
use crate::messages::{Command, Io, Options};

/// The longest response body other than a snapshot.
const BODY_LEN_MAX: usize = 1 << 20;
/// How soon the exposure queue is read again, unless JavaScript finds it filling.
const LOOK: Duration = Duration::from_secs(1);

enum Purpose {
    Probe,
    Stream(Attempt, FrameDecoder),
    Poll(Attempt),
    Receipt(ReceiptId),
    Upload(UploadId),
    Usage { deadline: Duration },
}

/// A request in flight.
struct Exchange {
    purpose: Purpose,
    endpoint: usize,
    path: String,
    is_written: bool,
    status: Option<StatusCode>,
    headers: HeaderMap,
    body: Vec<u8>,
}

pub(crate) struct Connection {
    pub(crate) identity: Identity,
    addresses: Vec<Address>,
    client_id: String,
    instance: u64,
    token: Option<HeaderValue>,
    probes: Option<Probes>,
    session: Session,
    uploads: Uploads,
    origin: Origin,
    reporter: Reporter,
    freshness_log: FreshnessLog,
    exchanges: BTreeMap<u32, Exchange>,
    last_id: u32,
    commands: Vec<Command>,
    look_at: Duration,
    /// Polls that have ended, with a response or without.
    polls: u64,
    is_edge: bool,
    is_closed: bool,
}

impl Connection {
    pub(crate) fn new(options: Options) -> Result<Connection, Error> {
        let addresses =
            settings::with_fallbacks(&options.urls, &options.fallback_urls).map(Address::parse);
        let addresses: Vec<Address> = addresses.collect::<Result<_, _>>()?;
        settings::check_count(addresses.len())?;
        settings::check_client_id(&options.client_id)?;
        let identity = settings::identity(options.environment.as_deref(), options.application)?;
        let service_version = settings::service_version(
            options.service_version.as_deref(),
            options.resource_attributes.as_deref(),
        );
        let mut rng = StdRng::from_seed(options.seed);
        let mut session = Session::new(Settings {
            environment: identity.environment.clone(),
            endpoints: addresses.iter().map(ToString::to_string).collect(),
            staleness_max: options.staleness_max_ms.map(from_ms),
            polling: options.polling.into(),
            broken: None,
            seed: rng.random(),
        });
        session.prefer_first(options.urls.len());
        Ok(Connection {
            session,
            probes: None,
            instance: rng.random(),
            uploads: Uploads::new(addresses.len(), rng),
            token: options.token.as_deref().map(request::bearer).transpose()?,
            client_id: options.client_id,
            identity,
            addresses,
            origin: Origin::new(
                "javascript",
                options.service.as_deref(),
                options.host.as_deref(),
            )
            .service_version(service_version.as_deref())
            .on_demand(options.on_demand)
            .live_review(options.live_review != Some(false)),
            reporter: Reporter::default(),
            freshness_log: FreshnessLog::default(),
            exchanges: BTreeMap::new(),
            last_id: 0,
            commands: Vec::new(),
            look_at: Duration::ZERO,
            polls: 0,
            is_edge: options.edge,
            is_closed: false,
        })
    }

    pub(crate) fn renew_id_prefix(&mut self, random: [u8; 16]) {
        self.uploads.renew_prefix(u128::from_le_bytes(random));
    }

    /// Fails only for bytes to start from.
    pub(crate) fn handle(
        &mut self,
        io: Io,
        bytes: &[u8],
        flags: &mut Flags,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let is_flush = matches!(io, Io::Flush);
        let may_upload = !self.is_edge || is_flush || matches!(io, Io::Upload);
        let is_tick = matches!(io, Io::Tick);
        let polls = self.polls;
        let event = match io {
            Io::Cache => Some(self.restore(cache::decode(bytes, &self.identity)?)),
            Io::Bootstrap => Some(self.restore(cache::bootstrap_of(bytes, &self.identity)?)),
            Io::Start => {
                self.probes = self.session.due_probes(HostClock.now());
                Some(Event::Caching)
            }
            Io::Tick => Some(Event::Tick),
            Io::Poll => {
                self.tell(Event::Start, flags);
                Some(Event::Tick)
            }
            Io::Upload => None,
            Io::Flush => {
                self.uploads.hurry();
                None
            }
            Io::Report => {
                self.reporter
                    .flush_all(flags.recorder.counts(), flags.held.as_deref());
                None
            }
            Io::Close => {
                self.probes = None;
                self.abort(|purpose| matches!(purpose, Purpose::Probe));
                self.disconnect();
                self.is_closed = true;
                flags.recorder.counts().mark_stopped(StopCause::Closed);
                self.rejoin(flags);
                self.say_goodbye(flags);
                None
            }
            Io::Leave => {
                self.say_goodbye(flags);
                None
            }
            Io::Abandon => {
                flags.abandon();
                return Ok(());
            }
            Io::Token { token } => {
                self.change_token(&token);
                None
            }
            Io::Saved { done } => Some(Event::Saved { done }),
            Io::Reached { id } => self.attempt(id).map(|attempt| Event::Reached { attempt }),
            Io::Requested { id } => {
                self.exchanges.entry(id).and_modify(|e| e.is_written = true);
                self.attempt(id).map(|attempt| Event::Requested { attempt })
            }
            Io::Head {
                id,
                status,
                headers,
            } => self.on_head(id, status, &headers),
            Io::Data { id } => self.on_data(id, bytes, flags),
            Io::End { id } => self.finish(id, None),
            Io::Failed { id, message } => self.finish(id, Some(Error::unreachable(message))),
        };
        if let Some(event) = event {
            self.tell(event, flags);
        }
        self.probe(flags);
        if may_upload {
            self.upload(flags);
        }
        flags.recorder.follow(&self.uploads);

        if is_tick && !self.is_closed {
            self.rejoin(flags);
        }
        if !self.is_edge || is_flush {
            self.report_usage(flags);
        }
        // Between invocations an edge client turns stale by design. Only a poll shows whether that is a problem.
        if !self.is_closed && (!self.is_edge || self.polls != polls) {
            let warning = self
                .freshness_log
                .warning(flags.held.as_deref(), HostClock.now());
            self.commands
                .extend(warning.map(|message| Command::Log { message }));
        }
        // For the same reason, the reads of an edge client do not warn.
        if !self.is_edge {
            let counts = flags.recorder.counts();
            counts.mark_reported(self.freshness_log.last());
        }
        Ok(())
    }

    fn say_goodbye(&mut self, flags: &Flags) {
        let endpoints = self.addresses.len();
        self.reporter
            .close(flags.recorder.counts(), flags.held.as_deref(), endpoints);
    }

    /// If the process reads flags after its goodbye, receipts must count it again.
    fn rejoin(&mut self, flags: &mut Flags) {
        if !self.reporter.reopen(flags.recorder.counts()) {
            return;
        }
        self.instance = self.instance.wrapping_add(1);
        let mut exchanges = self.exchanges.iter();
        let stream =
            exchanges.find(|(_, exchange)| matches!(exchange.purpose, Purpose::Stream(..)));
        let why = Error::unreachable("the process went on after the client's goodbye");
        if let Some(event) = stream
            .map(|(id, _)| *id)
            .and_then(|id| self.finish(id, Some(why)))
        {
            self.tell(event, flags);
        }
    }

    /// Sends the probes that are due, or starts the session at the best endpoint.
    fn probe(&mut self, flags: &mut Flags) {
        let now = HostClock.now();
        let is_return_due = self.session.probes_at().is_some_and(|at| at <= now);
        if is_return_due && self.probes.is_none() && !self.is_closed {
            self.probes = self.session.due_probes(now);
        }
        if let Some(probes) = self.probes.take_if(|probes| probes.are_done(now)) {
            self.abort(|purpose| matches!(purpose, Purpose::Probe));
            if self.session.on_probed(&probes, now) {
                if self.session.has_fallbacks() {
                    self.uploads.select(probes.best());
                }
                self.tell(Event::Start, flags);
            }
            self.probes = self.session.due_probes(now);
        }
        if let Some(probes) = &mut self.probes {
            for endpoint in probes.due(now) {
                self.send(Purpose::Probe, endpoint, probes::request());
            }
        }
    }

    fn restore(&mut self, restored: Restored) -> Event {
        let warning = restored.warning().map(|message| Command::Warn { message });
        self.commands.extend(warning);
        Event::Restored(restored)
    }

    fn change_token(&mut self, token: &str) {
        match request::bearer(token) {
            Ok(token) => {
                self.token = Some(token);
                self.session.token_changed(HostClock.now());
                self.uploads.hurry();
            }
            Err(error) => {
                let message = format!("the old token stays in use: {error}");
                self.commands.push(Command::Warn { message });
            }
        }
    }

    pub(crate) fn describe(&mut self, reply: &mut Value) {
        let (session, status) = (&self.session, &mut reply["status"]);
        status["endpoint"] = json!(self.addresses[session.endpoint()].to_string());
        status["connected"] = json!(session.connected_since().is_some() && !self.is_closed);
        status["polling"] = json!(session.is_polling());
        status["acknowledged"] = json!(session.acknowledged());
        status["failures"] = json!(session.counters().failures);
        status["lastError"] = json!(session.last_error().map(ToString::to_string));
        status["tokenRejected"] = json!(session.is_token_rejected());
        reply["closed"] = json!(self.is_closed);
        reply["endpoints"] = json!(self.addresses.len());
        reply["httpStatus"] = json!(session.last_error().and_then(Error::status));
        let wake = session.wake_at(HostClock.now()).filter(|_| !self.is_closed);
        if self.is_edge {
            let mut exchanges = self.exchanges.values();
            let is_asking = exchanges.any(|exchange| matches!(exchange.purpose, Purpose::Poll(_)));
            reply["pollAt"] = json!(wake.filter(|_| !is_asking).map(to_ms));
            reply["polls"] = json!(self.polls);
        }
        let wake = wake
            .into_iter()
            .chain(self.uploads.wake_at())
            .chain(self.reporter.wake_at());
        let wake = wake.chain(self.usage_in_flight().map(|(_, deadline)| deadline));
        let probes_at = self.session.probes_at().filter(|_| !self.is_closed);
        let wake = wake.chain(self.probes.as_ref().map(Probes::wake_at).or(probes_at));
        reply["wakeAt"] = json!(to_ms(wake.fold(self.look_at, Duration::min)));
        reply["idle"] = json!(self.exchanges.is_empty() && self.uploads.are_empty());
        reply["reporting"] = json!(self.usage_in_flight().is_some());
        reply["commands"] = json!(std::mem::take(&mut self.commands));
    }

    fn tell(&mut self, event: Event, flags: &mut Flags) {
        if self.is_closed {
            return;
        }
        let before = self.session.connected_since();
        for effect in self.session.on_event(event, HostClock.now()) {
            self.perform(effect, flags);
        }
        if before.is_none() && self.session.connected_since().is_some() {
            self.uploads.connected();
        }
    }

    fn perform(&mut self, effect: Effect, flags: &mut Flags) {
        match effect {
            Effect::Disconnect => self.disconnect(),
            Effect::Connect {
                attempt,
                endpoint,
                since,
                cluster_id,
            } => {
                let request = self.requests().stream(since, cluster_id.as_deref());
                let purpose = Purpose::Stream(attempt, FrameDecoder::default());
                self.send(purpose, endpoint, request);
            }
            Effect::Poll {
                attempt,
                endpoint,
                since,
                cluster_id,
            } => {
                let request = self.requests().poll(since, cluster_id.as_deref());
                self.send(Purpose::Poll(attempt), endpoint, request);
            }
            Effect::Publish => flags.held = self.session.held().cloned(),
            // The next poll tells the node the version, at no extra request.
            Effect::Acknowledge { .. } if self.is_edge => {}
            Effect::Acknowledge {
                receipt,
                endpoint,
                version,
            } => {
                self.abort(|purpose| matches!(purpose, Purpose::Receipt(_)));
                let request = self.requests().receipt(version);
                self.send(Purpose::Receipt(receipt), endpoint, request);
            }
            Effect::Save => self.commands.push(Command::Save),
        }
    }

    fn upload(&mut self, flags: &mut Flags) {
        let now = HostClock.now();
        self.look_at = now + LOOK;
        while self.uploads.have_room()
            && let Some(event) = flags.next_event()
        {
            self.uploads.add(&event, now);
        }
        let next = self.uploads.next(now);
        if next.is_some() || !self.uploads.are_sending() {
            self.abort(|purpose| matches!(purpose, Purpose::Upload(_)));
        }
        if let Some(upload) = next {
            let (purpose, endpoint) = (Purpose::Upload(upload.id), upload.endpoint);
            let environment = self.identity.environment.as_str();
            let request = request::upload(environment, self.token.as_ref(), upload);
            self.send(purpose, endpoint, request);
        }
    }

    fn report_usage(&mut self, flags: &Flags) {
        let now = HostClock.now();
        let (counts, held) = (flags.recorder.counts(), flags.held.as_deref());
        let is_fresh = |held: &ClientSnapshot| held.freshness(now).1 == Freshness::Fresh;
        if !self.is_edge {
            if let Some((id, _)) = self
                .usage_in_flight()
                .filter(|(_, deadline)| *deadline <= now)
            {
                self.finish(id, Some(Error::timed_out("no response in time")));
            }
            self.reporter.tick(counts, held, now);
        } else if held.is_some_and(is_fresh) {
            self.reporter.flush(counts, held, now);
        } else {
            // During an outage, a flush without events should not wait for a report.
            return;
        }
        let mut reporter = std::mem::take(&mut self.reporter);
        if let Some((offset, request)) = reporter.next(self.requests()) {
            let endpoint = (self.session.endpoint() + offset) % self.addresses.len();
            let deadline = now + SEND_TIME_MAX;
            self.send(Purpose::Usage { deadline }, endpoint, request);
        }
        self.reporter = reporter;
    }

    fn usage_in_flight(&self) -> Option<(u32, Duration)> {
        self.exchanges
            .iter()
            .find_map(|(id, exchange)| match exchange.purpose {
                Purpose::Usage { deadline } => Some((*id, deadline)),
                _ => None,
            })
    }

    fn requests(&self) -> Requests<'_> {
        Requests {
            environment: self.identity.environment.as_str(),
            application: self.identity.application.as_deref(),
            client_id: &self.client_id,
            instance: self.instance,
            token: self.token.as_ref(),
        }
    }

    fn send(&mut self, purpose: Purpose, endpoint: usize, request: Outgoing) {
        let request = self.origin.add_to(request);
        let address = &self.addresses[endpoint];
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let headers = request.headers.iter();
        let headers = headers.map(|(name, value)| (name.to_string(), text(value.as_bytes())));
        self.last_id = self.last_id.wrapping_add(1);
        self.commands.push(Command::Send {
            id: self.last_id,
            host: address.host().to_owned(),
            port: address.port,
            secure: address.secure,
            method: request.method.to_string(),
            path: format!("{}{}", address.prefix, request.path),
            headers: headers.collect(),
            body: text(&request.body),
            // A report on a connection that the node has just closed would become a gap.
            pooled: !matches!(
                purpose,
                Purpose::Stream(..) | Purpose::Poll(_) | Purpose::Usage { .. }
            ),
        });
        let exchange = Exchange {
            purpose,
            endpoint,
            path: request.path,
            is_written: false,
            status: None,
            headers: HeaderMap::new(),
            body: Vec::new(),
        };
        self.exchanges.insert(self.last_id, exchange);
    }

    fn disconnect(&mut self) {
        self.abort(|purpose| {
            !matches!(
                purpose,
                Purpose::Upload(_) | Purpose::Usage { .. } | Purpose::Probe
            )
        });
    }

    fn abort(&mut self, which: impl Fn(&Purpose) -> bool) {
        for (id, exchange) in self.exchanges.extract_if(.., |_, e| which(&e.purpose)) {
            self.commands.push(Command::Abort { id });
            self.polls += u64::from(matches!(exchange.purpose, Purpose::Poll(_)));
        }
    }

    fn attempt(&self, id: u32) -> Option<Attempt> {
        match self.exchanges.get(&id)?.purpose {
            Purpose::Stream(attempt, _) | Purpose::Poll(attempt) => Some(attempt),
            _ => None,
        }
    }

    fn on_head(&mut self, id: u32, status: u16, headers: &[String]) -> Option<Event> {
        let is_session = self.attempt(id).is_some();
        let exchange = self.exchanges.get_mut(&id)?;
        let header = |[name, value]: &[String; 2]| {
            Some((name.parse::<HeaderName>().ok()?, value.parse().ok()?))
        };
        exchange.headers = headers.as_chunks().0.iter().filter_map(header).collect();
        exchange.status = StatusCode::from_u16(status).ok();
        if is_session && matches!(status, 200 | 304) {
            self.reporter.learn(exchange.headers.get(HEADER_USAGE));
        }
        let is_stream = status == 200 && matches!(exchange.purpose, Purpose::Stream(..));
        let wrong = response::expect_frames(&exchange.headers).err();
        let wrong = wrong.filter(|_| is_stream)?;
        self.finish(id, Some(wrong))
    }

    fn on_data(&mut self, id: u32, mut bytes: &[u8], flags: &mut Flags) -> Option<Event> {
        loop {
            // A message can make the session close this stream.
            let exchange = self.exchanges.get_mut(&id)?;
            let len_max = match (&mut exchange.purpose, exchange.status?) {
                (Purpose::Stream(attempt, decoder), StatusCode::OK) => {
                    decoder.push(std::mem::take(&mut bytes));
                    let note = &mut |frame| {
                        self.session.on_frame(
                            *attempt,
                            frame,
                            flags.recorder.counts(),
                            HostClock.now(),
                        )
                    };
                    match response::pull_frames(*attempt, decoder, note) {
                        Some(event @ (Event::Message { .. } | Event::Tick)) => {
                            self.tell(event, flags)
                        }
                        other => return other.or(Some(Event::Bytes { attempt: *attempt })),
                    }
                    continue;
                }
                (Purpose::Poll(_), StatusCode::OK) => FRAME_LEN_MAX_DEFAULT as usize,
                _ => BODY_LEN_MAX,
            };
            if exchange.body.len() + bytes.len() > len_max {
                let why = format!("the response is longer than {len_max} bytes");
                return self.finish(id, Some(Error::protocol(why)));
            }
            exchange.body.extend_from_slice(bytes);
            return None;
        }
    }

    /// Ends an exchange, with its response or a failure.
    fn finish(&mut self, id: u32, failure: Option<Error>) -> Option<Event> {
        let exchange = self.exchanges.remove(&id)?;
        let (headers, body) = (&exchange.headers, &exchange.body[..]);
        let status = match (failure, exchange.status) {
            (None, Some(status)) if status.is_success() || status == 304 => Ok(status),
            (None, Some(status)) => Err(Refusal::read(status, headers, body, &exchange.path)),
            (failure, _) => {
                self.commands.push(Command::Abort { id });
                let invalid = || Error::protocol("invalid HTTP status");
                Err(Refusal::no_answer(failure.unwrap_or_else(invalid)))
            }
        };
        match exchange.purpose {
            Purpose::Probe => {
                let result = match exchange.status {
                    Some(status) => ProbeResult::of(status, headers),
                    None => ProbeResult::Failed,
                };
                let probes = self.probes.as_mut()?;
                probes.on_result(exchange.endpoint, result, HostClock.now());
                None
            }
            Purpose::Stream(attempt, _) => {
                let ended = Error::unreachable("the node ended the stream unexpectedly");
                Some(
                    status
                        .err()
                        .unwrap_or(Refusal::no_answer(ended))
                        .of(attempt),
                )
            }
            Purpose::Poll(attempt) => {
                self.polls += 1;
                let polled = status.and_then(|status| {
                    let body = Some(body).filter(|_| status != 304);
                    let visibility = response::visibility(body).map_err(Refusal::no_answer)?;
                    self.session.on_visibility(attempt, visibility);
                    let polled = response::polled(headers, body, &self.identity.environment);
                    polled.map_err(Refusal::no_answer)
                });
                Some(match polled {
                    Ok(polled) => Event::Polled { attempt, polled },
                    Err(refusal) => refusal.of(attempt),
                })
            }
            Purpose::Receipt(receipt) => {
                let outcome = status.map(drop).map_err(|refusal| refusal.error);
                Some(Event::Receipt { receipt, outcome })
            }
            Purpose::Upload(upload) => {
                let read = |_| response::upload_answer(body).map_err(Refusal::no_answer);
                let answer = match status.and_then(read) {
                    Ok(answer) => answer,
                    Err(refusal) => {
                        let at = &self.addresses[exchange.endpoint];
                        let message = format!("exposure upload failed: {} [{at}]", refusal.error);
                        self.commands.push(Command::Warn { message });
                        let later = Answer::Later {
                            retry_after: refusal.retry_after,
                            unsent: refusal.is_unsent() || !exchange.is_written,
                        };
                        refusal.final_upload_answer().unwrap_or(later)
                    }
                };
                self.uploads.landed(upload, answer, HostClock.now());
                None
            }
            Purpose::Usage { .. } => {
                self.reporter.settle(match status {
                    Ok(_) => Delivery::Counted,
                    Err(_) if !exchange.is_written => Delivery::NotCounted,
                    Err(refusal) => Delivery::of_error(&refusal.error),
                });
                None
            }
        }
    }
}
