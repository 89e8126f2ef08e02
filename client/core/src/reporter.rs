//! Decides which counts to report and when, and what a failed report means. The host sends one request at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use http::header::USER_AGENT;
use http::{HeaderMap, HeaderValue};
use pennon_evaluator::wire::HEADER_ENCODINGS;
use serde::Serialize;
use serde_json::json;

use crate::error::Error;
use crate::proposals::ProposalCount;
use crate::request::{Outgoing, Requests, segment};
use crate::snapshot::held::ClientSnapshot;
use crate::usage::{Counts, Key, ReadResult, shortened};

/// The timeout of one report.
pub const SEND_TIME_MAX: Duration = Duration::from_secs(3);
/// How long a closing client tries to send its last reports.
pub const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Shorter, because an edge runtime discards a client without notice.
const INTERVAL_ON_DEMAND: Duration = Duration::from_secs(10);
const INTERVAL_PROPOSALS: Duration = Duration::from_millis(500);
/// Lets the host read its stream between two states of a proposal.
const LOAD_PAUSE: Duration = Duration::from_millis(1);
const ENTRIES_MAX: usize = 2_000;
const UNKNOWN_KEYS_MAX: usize = 100;

/// The headers that say who evaluates flags.
#[derive(Clone, Debug)]
pub struct Origin(HeaderMap);

impl Origin {
    pub fn new(language: &str, service: Option<&str>, host: Option<&str>) -> Origin {
        let agent = format!("pennon-{language}/{}", env!("CARGO_PKG_VERSION"));
        let mut headers = HeaderMap::new();
        for (name, value) in [
            (USER_AGENT.as_str(), Some(agent)),
            ("pennon-service", service.map(encoded)),
            ("pennon-host", host.map(encoded)),
        ] {
            // Percent-encoded text is always a valid value.
            if let Some(Ok(value)) = value.map(HeaderValue::try_from) {
                headers.insert(name, value);
            }
        }
        Origin(headers)
    }

    /// Takes the result of [`service_version`](crate::settings::service_version).
    pub fn service_version(mut self, version: Option<&str>) -> Origin {
        if let Some(Ok(value)) = version.map(encoded).map(HeaderValue::try_from) {
            self.0.insert("pennon-service-version", value);
        }
        self
    }

    pub fn on_demand(mut self, is_on_demand: bool) -> Origin {
        if is_on_demand {
            self.0.insert("pennon-on-demand", HeaderValue::from(1));
        }
        self
    }

    /// Asks for the proposals of live reviews. The host must pass them to `Session::on_frame`.
    pub fn live_review(mut self, takes_part: bool) -> Origin {
        if takes_part {
            self.0.insert(
                HEADER_ENCODINGS,
                HeaderValue::from_static("patch, deflate, visibility, proposals"),
            );
        }
        self
    }

    pub fn add_to(&self, mut request: Outgoing) -> Outgoing {
        request.headers.extend(self.0.clone());
        request
    }
}

/// A name as the value of a header.
fn encoded(name: &str) -> String {
    segment(shortened(name)).to_string()
}

/// What became of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Delivery {
    Counted,
    NotCounted,
    Uncertain,
}

impl Delivery {
    /// Of a report that was written and got an error response, or none.
    pub fn of_error(error: &Error) -> Delivery {
        let is_from_node = error.version().is_some() || error.problem().is_some();
        match error.status() {
            Some(401 | 403 | 404 | 408 | 429) => Delivery::NotCounted,
            Some(503) if is_from_node => Delivery::NotCounted,
            _ => Delivery::Uncertain,
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Open,
    /// Each failure moves on to the next endpoint.
    Closing {
        failures: usize,
        endpoints: usize,
    },
    Closed,
}

#[derive(Default)]
struct Report {
    entries: Vec<Entry>,
    lost: u64,
    is_closing: bool,
    is_goodbye: bool,
}

#[derive(Serialize)]
struct Entry {
    #[serde(flatten)]
    key: Key,
    count: u64,
}

#[derive(Default)]
pub struct Reporter {
    /// Whether the last stream or poll that succeeded offered to take reports.
    is_accepted: bool,
    phase: Phase,
    /// Counts that wait for their time.
    waiting: BTreeMap<Key, u64>,
    /// Counts to send now.
    due: BTreeMap<Key, u64>,
    in_flight: Option<Report>,
    /// What a node has seen. Early reports do not repeat it, because each opens a connection.
    reported: BTreeSet<Key>,
    /// Reads that no node has counted, and whether they need a report even without entries.
    lost: u64,
    is_gap_due: bool,
    next_at: Duration,
    interval: Duration,
    /// Counts of live reviews to send now, and when to take the next.
    proposals: Vec<ProposalCount>,
    proposals_at: Option<Duration>,
    /// When to load the next state of a proposal.
    load_at: Option<Duration>,
}

impl Reporter {
    /// Takes the `Pennon-Usage` header of a stream or poll that succeeded.
    pub fn learn(&mut self, header: Option<&HeaderValue>) {
        self.is_accepted = header.is_some();
    }

    /// Makes counts due by the timer: new results early on, then all of them every minute.
    pub fn tick(&mut self, counts: &Counts, held: Option<&ClientSnapshot>, now: Duration) {
        self.collect_proposals(counts, now);
        if self.phase != Phase::Open || !self.is_accepted || now < self.next_at {
            return;
        }
        self.interval = (self.interval * 2).clamp(INTERVAL_MIN, INTERVAL_MAX);
        self.next_at = now.saturating_add(self.interval);
        self.collect(counts, held, self.interval == INTERVAL_MAX);
    }

    /// When `tick` is due for a live review.
    pub fn wake_at(&self) -> Option<Duration> {
        self.load_at.or(self.proposals_at)
    }

    fn collect_proposals(&mut self, counts: &Counts, now: Duration) {
        if self.proposals_at.take_if(|at| *at <= now).is_some() {
            counts.proposals.expire(now);
            // While a slow report holds up the last ones, the counters go on adding.
            if self.proposals.is_empty() {
                self.proposals = counts.proposals.take();
            }
        }
        self.load_at = None;
        if counts.proposals.are_active() {
            let loaded = counts
                .proposals
                .load_next()
                .inspect_err(|why| counts.warn_of_proposal(why));
            self.load_at = (loaded != Ok(false)).then_some(now + LOAD_PAUSE);
            self.proposals_at.get_or_insert(now + INTERVAL_PROPOSALS);
        }
    }

    /// Instead of `tick`, for a client without timers: new results are due at once.
    pub fn flush(&mut self, counts: &Counts, held: Option<&ClientSnapshot>, now: Duration) {
        let takes_all = now >= self.next_at;
        if takes_all {
            self.next_at = now + INTERVAL_ON_DEMAND;
        }
        self.collect(counts, held, takes_all);
    }

    /// Makes all counts due.
    pub fn flush_all(&mut self, counts: &Counts, held: Option<&ClientSnapshot>) {
        if self.phase == Phase::Open {
            self.collect(counts, held, true);
        }
    }

    /// Makes all counts due, and the goodbye.
    pub fn close(&mut self, counts: &Counts, held: Option<&ClientSnapshot>, endpoints: usize) {
        if !self.is_accepted {
            self.phase = Phase::Closed;
        } else if self.phase == Phase::Open {
            self.phase = Phase::Closing {
                failures: 0,
                endpoints,
            };
            self.collect(counts, held, true);
        }
    }

    /// Resumes if flags were read after the goodbye, and says so. The host must then connect as a new instance.
    pub fn reopen(&mut self, counts: &Counts) -> bool {
        let mut reads = BTreeMap::new();
        if self.phase == Phase::Closed {
            self.lost += counts.drain(&mut reads);
        }
        for (key, count) in &reads {
            *self.waiting.entry(key.clone()).or_default() += count;
            self.phase = Phase::Open;
        }
        !reads.is_empty()
    }

    /// Starts again without any counts. In a forked process, they are the parent's to report.
    pub fn forget(&mut self, counts: &Counts) {
        counts.drain(&mut BTreeMap::new());
        *self = Reporter::default();
    }

    fn collect(&mut self, counts: &Counts, held: Option<&ClientSnapshot>, takes_all: bool) {
        self.lost += counts.drain(&mut self.waiting);
        self.postpone();
        let mut unknown = BTreeSet::new();
        for (key, count) in std::mem::take(&mut self.waiting) {
            let is_known = key.result == ReadResult::Bulk
                || held.is_some_and(|held| held.snapshot.has_flag(&key.flag));
            if !is_known && unknown.len() < UNKNOWN_KEYS_MAX {
                unknown.insert(Arc::clone(&key.flag));
            }
            if !is_known && !unknown.contains(&key.flag) {
                self.lose(&key, count);
            } else if takes_all || !self.reported.contains(&key) {
                self.due.insert(key, count);
            } else {
                self.waiting.insert(key, count);
            }
        }
        self.is_gap_due = takes_all && self.lost > 0;
    }

    fn lose(&mut self, key: &Key, count: u64) {
        if key.result.is_read() {
            self.lost += count;
        }
    }

    /// The next request, and how many endpoints after the session's it is for. `settle` must follow.
    pub fn next(&mut self, requests: Requests<'_>) -> Option<(usize, Outgoing)> {
        let (offset, is_closing) = match self.phase {
            _ if self.in_flight.is_some() || !self.is_accepted => return None,
            Phase::Open => (0, false),
            Phase::Closing { failures, .. } => (failures, true),
            Phase::Closed => return None,
        };
        if !is_closing && self.due.is_empty() && !self.proposals.is_empty() {
            let proposals = self
                .proposals
                .split_off(self.proposals.len().saturating_sub(ENTRIES_MAX));
            let body = json!({ "flags": [], "client": requests.client_id, "proposals": proposals });
            self.in_flight = Some(Report::default());
            return Some((offset, requests.usage_counts(body)));
        }
        let is_goodbye = is_closing && self.due.len() <= ENTRIES_MAX;
        let entries = std::iter::from_fn(|| self.due.pop_first()).take(ENTRIES_MAX);
        let entries = Vec::from_iter(entries.map(|(key, count)| Entry { key, count }));
        let is_gap_due = std::mem::take(&mut self.is_gap_due);
        if entries.is_empty() && !is_goodbye && !is_gap_due {
            return None;
        }
        let report = Report {
            entries,
            lost: std::mem::take(&mut self.lost),
            is_closing,
            is_goodbye,
        };
        let request = requests.usage_counts(json!({
            "flags": [],
            "client": requests.client_id,
            "lost": report.lost,
            "closing": is_goodbye,
            "counts": report.entries,
        }));
        self.in_flight = Some(report);
        Some((offset, request))
    }

    /// Takes the outcome of the request in flight.
    pub fn settle(&mut self, delivery: Delivery) {
        let Some(report) = self.in_flight.take() else {
            return;
        };
        if delivery == Delivery::Counted {
            self.reported
                .extend(report.entries.into_iter().map(|entry| entry.key));
            if report.is_goodbye {
                self.phase = Phase::Closed;
            }
            return;
        }
        self.lost += report.lost;
        for Entry { key, mut count } in report.entries {
            // It is never counted twice: a load balancer may send a repeat to another node.
            if delivery == Delivery::Uncertain {
                self.lose(&key, std::mem::take(&mut count));
            }
            *self.due.entry(key).or_default() += count;
        }
        match &mut self.phase {
            // A report from before `close` does not use up an endpoint.
            Phase::Closing { .. } if !report.is_closing => {}
            Phase::Closing {
                failures,
                endpoints,
            } if *failures + 1 < *endpoints => *failures += 1,
            Phase::Closing { .. } => self.phase = Phase::Closed,
            Phase::Open | Phase::Closed => self.postpone(),
        }
    }

    /// Has the counts that are due wait for the next report.
    fn postpone(&mut self) {
        for (key, count) in std::mem::take(&mut self.due) {
            self.reported.remove(&key);
            *self.waiting.entry(key).or_default() += count;
        }
    }
}
