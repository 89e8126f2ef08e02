//! Numbers for Prometheus: `GET /metrics`, one node each.
//!
//! What happens is counted as it happens; how things stand is looked up when somebody asks. A node has
//! numbers of its own, also where several are in one process.

pub(crate) mod fleet;

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::StatusCode;
use pennon_client::api::EventStatus;
use pennon_cluster::peer::messages::{SpaceReport, Stalls};
use pennon_cluster::store::replica::Replica;
use pennon_editing::limits::WRITE_MAX;
use pennon_raft_store::command::Kind;
use pennon_raft_store::raft::{MemberStatus, Role};
use pennon_raft_store::values::Obstacle;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::webhook_queues::queue::QueueHealth;

/// Prometheus's text format, which both metrics pages use.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Bounds of the times that are counted apart, in seconds: from a sync of a good disk to a request that
/// waits for a leader.
const TIMES: [f64; 15] = [
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    10.0,
];

/// About so many of the latest writes count when a node says how many are slow.
const LATEST: f64 = 1_000.0;

/// How recently a leader must have been confirmed to count. A follower that is cut off still remembers one.
const LEADER_AGE_MAX: Duration = Duration::from_secs(5);

/// The log lines that this process did not write. The nodes of one process share its log.
pub static LOG_LINES_DROPPED: AtomicU64 = AtomicU64::new(0);

/// Names with their values.
type Labels<const N: usize> = [(&'static str, String); N];
type OperationLabel = [(&'static str, &'static str); 1];

#[derive(Clone, Debug, PartialEq, Eq, Hash, prometheus_client::encoding::EncodeLabelSet)]
struct RequestLabels {
    operation: &'static str,
    status: u16,
}

/// Provides the values that are read at each scrape.
pub(crate) trait Source {
    fn sample(&self) -> Sample;
}

/// The state of a node at one scrape.
pub(crate) struct Sample {
    pub(crate) name: String,
    /// Readiness by purpose.
    pub(crate) ready: Vec<(&'static str, bool)>,
    /// `None` until the node belongs to a cluster.
    pub(crate) member: Option<MemberSample>,
    pub(crate) connections: usize,
    pub(crate) connections_max: usize,
    pub(crate) is_relay: bool,
    pub(crate) has_data: Option<bool>,
    /// By the name of the setting.
    pub(crate) setting_digests: Vec<(&'static str, String)>,
    /// Simulated nodes share a process, whose figures would make two runs of a seed differ.
    pub(crate) owns_process: bool,
    pub(crate) relay: Option<RelaySample>,
    /// The broken entries of `--workloads-file`, by their number.
    pub(crate) workload_problems: Vec<(usize, &'static str)>,
}

/// The part of a [`Sample`] that a relay has once it serves.
pub(crate) struct RelaySample {
    pub(crate) version: u64,
    pub(crate) staleness: Option<Duration>,
    pub(crate) streams: u64,
    pub(crate) dropped_exposures: u64,
}

/// The part of a [`Sample`] that only a cluster member has.
pub(crate) struct MemberSample {
    pub(crate) replica: Replica,
    pub(crate) space: SpaceReport,
    /// The probed members, each with its lag in versions if it is reachable.
    pub(crate) members: Vec<(MemberStatus, Option<u64>)>,
    /// The ids of those that serve an old state.
    pub(crate) stale: Vec<u64>,
    pub(crate) stalls: Stalls,
    pub(crate) disk_hung: Option<Duration>,
    pub(crate) failure_tolerance: i64,
    pub(crate) voter_target: Option<u32>,
    pub(crate) streams: u64,
    pub(crate) fleet: fleet::FleetSample,
    pub(crate) has_health_error: bool,
    /// By environment.
    pub(crate) events: Vec<(String, EventStatus)>,
    pub(crate) dropped_exposures: u64,
    pub(crate) events_copied: f64,
    /// The members with another state than this node at the same version.
    pub(crate) diverged: usize,
    pub(crate) skew_ms: i64,
    /// One for each pending change that has one.
    pub(crate) obstacles: Vec<Obstacle>,
    /// By key.
    pub(crate) webhooks: Vec<(String, QueueHealth)>,
}

/// What a node counts.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// By operation of the HTTP surface and status.
    requests: Family<RequestLabels, Counter>,
    /// By operation.
    request_times: Family<OperationLabel, Histogram, fn() -> Histogram>,
    log_writes: Histogram,
    pub(crate) propagation: Histogram,
    /// The part of the latest ones that was slow: each write takes a thousandth of the way to what it was.
    slow_writes: Value,
    last_write_seconds: Value,
    last_backup_seconds: Value,
    /// By what they are for.
    certificates: Family<Labels<1>, Value>,
    failed_reloads: Family<Labels<1>, Value>,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics {
            requests: Family::default(),
            request_times: Family::new_with_constructor(times),
            log_writes: times(),
            propagation: times(),
            slow_writes: Value::default(),
            last_write_seconds: Value::default(),
            last_backup_seconds: Value::default(),
            certificates: Family::default(),
            failed_reloads: Family::default(),
        }
    }
}

fn times() -> Histogram {
    Histogram::new(TIMES)
}

impl Metrics {
    /// Counts an answer. Of a stream it is the beginning.
    pub(crate) fn answered(&self, operation: &'static str, status: StatusCode, took: Duration) {
        let status = status.as_u16();
        let labels = RequestLabels { operation, status };
        self.requests.get_or_create(&labels).inc();
        let times = self
            .request_times
            .get_or_create(&[("operation", operation)]);
        times.observe(took.as_secs_f64());
    }

    /// Counts a write to the log, with its sync.
    pub(crate) fn log_written(&self, took: Duration) {
        self.log_writes.observe(took.as_secs_f64());
        self.last_write_seconds.set(took.as_secs_f64());
        let slow = truth(took > WRITE_MAX);
        let part = self.slow_writes.get(); // Only the log's own thread changes it.
        self.slow_writes.set(part + (slow - part) / LATEST);
    }

    /// Notes that a whole backup was sent.
    pub(crate) fn backup_sent(&self, unix_ms: u64) {
        self.last_backup_seconds.set((unix_ms / 1_000) as f64);
    }

    /// Notes when a certificate ends, since 1970.
    pub fn certificate_ends(&self, purpose: &'static str, end: Duration) {
        let of = [("for", purpose.to_owned())];
        let certificate = self.certificates.get_or_create(&of);
        certificate.set(end.as_secs_f64());
    }

    pub fn certificate_reloaded(&self, purpose: &'static str, has_succeeded: bool) {
        self.failed_reloads
            .get_or_create(&[("for", purpose.to_owned())])
            .set(f64::from(!has_succeeded));
    }

    /// All numbers as text.
    pub(crate) fn text(&self, source: &impl Source) -> Result<String, fmt::Error> {
        let sample = source.sample();
        let mut page = Page(Registry::default());
        page.0.register(
            "pennon_http_requests",
            "HTTP requests handled",
            self.requests.clone(),
        );
        page.0.register(
            "pennon_http_request_duration_seconds",
            "HTTP request latency; for streams, the time until the stream starts",
            self.request_times.clone(),
        );
        page.0.register(
            "pennon_log_write_duration_seconds",
            "Raft log write latency, including fsync",
            self.log_writes.clone(),
        );
        page.0.register(
            "pennon_propagation_seconds",
            "Time from the leader's timestamp of a change until it is handed to a stream; \
             includes clock skew",
            self.propagation.clone(),
        );
        page.0.register(
            "pennon_log_slow_writes_ratio",
            "Fraction of roughly the last 1,000 log writes that took more than 0.1 s",
            self.slow_writes.clone(),
        );
        page.0.register(
            "pennon_log_last_write_seconds",
            "Duration of the latest log write, with its sync",
            self.last_write_seconds.clone(),
        );
        page.0.register(
            "pennon_certificate_expiry_timestamp_seconds",
            "Earliest expiry time in this node's certificate chain, or that \
             of its CA, in Unix seconds",
            self.certificates.clone(),
        );
        page.0.register(
            "pennon_certificate_reload_failed",
            "1 while the certificate files are unusable, and an earlier certificate is served",
            self.failed_reloads.clone(),
        );
        let workloads = Family::<Labels<2>, Gauge>::default();
        for (entry, problem) in &sample.workload_problems {
            let labels = [
                ("entry", entry.to_string()),
                ("problem", problem.to_string()),
            ];
            workloads.get_or_create(&labels).set(1);
        }
        page.0.register(
            "pennon_workload_problem",
            "1 for each broken entry of --workloads-file",
            workloads,
        );
        page.0.register(
            "pennon_connections",
            "Open connections to the API, and further concurrent HTTP/2 requests",
            ConstGauge::new(sample.connections as i64),
        );
        page.0.register(
            "pennon_connections_limit",
            "Maximum open connections to the API",
            ConstGauge::new(sample.connections_max as i64),
        );
        let release = env!("CARGO_PKG_VERSION").to_owned();
        let mut about = vec![("node", sample.name), ("release", release)];
        if let Some(member) = &sample.member {
            about.push(("cluster", member.replica.raft.cluster().to_string()));
        }
        // Parsers of the classic text format refuse the type `info`.
        let info = Family::<_, Gauge>::default();
        info.get_or_create(&about).set(1);
        // Alerts take whatever has `pennon_node_info` for a member.
        let (name, help) = match sample.is_relay {
            true => ("pennon_relay_info", "Relay name and release"),
            false => ("pennon_node_info", "Node name, release and cluster ID"),
        };
        page.0.register(name, help, info);
        if !sample.is_relay {
            page.setup(sample.has_data, sample.setting_digests);
            page.0.register(
                "pennon_last_backup_timestamp_seconds",
                "When this node last sent a whole backup, in Unix seconds; \
                 0 if it has sent none since its start",
                self.last_backup_seconds.clone(),
            );
        }
        let ready = sample.ready.into_iter();
        let ready = ready.map(|(purpose, is_ready)| ("for", purpose, truth(is_ready)));
        page.several(
            "pennon_ready",
            "Whether the node is ready for traffic, as reported by /readyz",
            ready,
        );
        if let Some(member) = &sample.member {
            page.member(member);
            page.peers(member);
            page.fleet(&member.fleet);
            page.events(member);
            page.obstacles(&member.obstacles);
            page.webhooks(&member.webhooks);
        }
        if let Some(relay) = &sample.relay {
            page.relay(relay);
        }
        page.logging();
        if sample.owns_process {
            page.process();
        }
        let mut text = String::new();
        encode(&mut text, &page.0)?;
        Ok(with_counter_suffixes(&with_sorted_series(&text)))
    }
}

/// The encoder writes a metric's series in the order of a hash table. Sorted, equal states give equal pages.
fn with_sorted_series(text: &str) -> String {
    let mut lines = Vec::from_iter(text.split_inclusive('\n'));
    for metric in lines.split_mut(|line| line.starts_with('#')) {
        // The sort is stable, so the lines of one histogram keep their order.
        metric.sort_by_key(|line| series_labels(line));
    }
    lines.concat()
}

/// The labels of a sample, without the bound of a histogram's bucket, which the encoder writes first.
fn series_labels(line: &str) -> &str {
    let (Some(open), Some(close)) = (line.find('{'), line.rfind('}')) else {
        return "";
    };
    let labels = &line[open + 1..close];
    if !labels.starts_with("le=") {
        return labels;
    }
    labels.split_once(',').map_or("", |(_, others)| others)
}

/// The encoder writes OpenMetrics, which describes the counter `x_total` as `x`. Prometheus's format uses the full name.
fn with_counter_suffixes(text: &str) -> String {
    let mut page = text.to_owned();
    let counters = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"));
    for name in counters {
        for comment in ["# HELP", "# TYPE"] {
            page = page.replace(
                &format!("{comment} {name} "),
                &format!("{comment} {name}_total "),
            );
        }
    }
    page
}

fn truth(holds: bool) -> f64 {
    f64::from(u8::from(holds))
}

/// Numbers up to 2^53 are exact.
fn whole(number: impl Into<u128>) -> f64 {
    number.into() as f64
}

/// What one scrape gets.
struct Page(Registry);

type Value = Gauge<f64, AtomicU64>;

impl Page {
    fn setup(&mut self, has_data: Option<bool>, digests: Vec<(&'static str, String)>) {
        if let Some(has_data) = has_data {
            self.one(
                "pennon_has_data",
                "0 while a node that was started with an empty data directory has received nothing",
                truth(has_data),
            );
        }
        let settings = Family::<Labels<2>, Gauge>::default();
        for (setting, digest) in digests {
            let labels = [("setting", setting.to_owned()), ("digest", digest)];
            settings.get_or_create(&labels).set(1);
        }
        self.0.register(
            "pennon_setting_info",
            "A digest of each setting that must be equal on all members",
            settings,
        );
    }

    fn peers(&mut self, sample: &MemberSample) {
        if let Some(target) = sample.voter_target {
            self.one(
                "pennon_autopilot_voter_target",
                "Number of voters that autopilot aims for",
                whole(target),
            );
        }
        if sample.members.is_empty() {
            return; // Not probed yet.
        }
        let [reachable, lag, stale] = [(); 3].map(|()| Family::<Labels<2>, Value>::default());
        for (member, behind) in &sample.members {
            let role = if member.vote.counts() {
                "voter"
            } else {
                "learner"
            };
            // The encoder does not escape label values.
            let name = member
                .member
                .name
                .replace('\\', r"\\")
                .replace('"', r#"\""#);
            let labels = [("member", name), ("role", role.to_owned())];
            reachable
                .get_or_create(&labels)
                .set(truth(behind.is_some()));
            if let Some(behind) = behind {
                lag.get_or_create(&labels).set(whole(*behind));
                stale
                    .get_or_create(&labels)
                    .set(truth(sample.stale.contains(&member.id)));
            }
        }
        self.0.register(
            "pennon_member_reachable",
            "Whether a member responds to this node",
            reachable,
        );
        self.0.register(
            "pennon_member_lag_versions",
            "Versions by which a reachable member is behind this node",
            lag,
        );
        self.0.register(
            "pennon_member_stale",
            "Whether a reachable member has not been fresh for 10 seconds",
            stale,
        );
        let voters = sample
            .members
            .iter()
            .filter(|(member, _)| member.vote.counts());
        self.one(
            "pennon_voters",
            "Number of voters",
            whole(voters.count() as u64),
        );
        self.one(
            "pennon_failure_tolerance",
            "Voters that can still fail without loss of quorum or events, \
             as this node sees it; negative without quorum",
            sample.failure_tolerance as f64,
        );
    }

    fn events(&mut self, member: &MemberSample) {
        let [retained, limit] = [(); 2].map(|()| Family::<Labels<1>, Value>::default());
        let [lag, stalled, gap, last_gap] = [(); 4].map(|()| Family::<Labels<2>, Value>::default());
        let (evicted, dropped) = (
            Family::<Labels<1>, Counter>::default(),
            Counter::<u64>::default(),
        );
        for (environment, status) in &member.events {
            let labels = [("environment", environment.clone())];
            retained.get_or_create(&labels).set(whole(status.retained));
            limit.get_or_create(&labels).set(whole(status.max_events));
            evicted.get_or_create(&labels).inc_by(status.evicted);
            for sink in &status.sinks {
                let labels = [("sink", sink.name.clone()), labels[0].clone()];
                lag.get_or_create(&labels).set(whole(sink.lag));
                stalled
                    .get_or_create(&labels)
                    .set(whole(sink.stalled_seconds));
                gap.get_or_create(&labels).set(truth(sink.gap));
                let seconds = sink.last_gap_ms.unwrap_or(0) / 1_000;
                last_gap.get_or_create(&labels).set(whole(seconds));
            }
        }
        dropped.inc_by(member.dropped_exposures);
        self.one(
            "pennon_events_copied_ratio",
            "How far this node has copied the events that were accepted without it; \
             1 once it has all",
            member.events_copied,
        );
        self.one(
            "pennon_diverged_members",
            "Members whose state differs from this node's, or that have just stopped for that",
            member.diverged as f64,
        );
        self.one(
            "pennon_clock_skew_seconds",
            "How far this node's clock is ahead of the median of the voters",
            member.skew_ms as f64 / 1e3,
        );
        let reversions = Counter::<u64>::default();
        reversions.inc_by(member.replica.raft.reversions());
        let page = &mut self.0;
        page.register(
            "pennon_log_reversions",
            "Times that this node, as the leader, found a member to have lost acknowledged entries",
            reversions,
        );
        page.register("pennon_events_retained", "Stored events", retained);
        page.register("pennon_events_limit", "Maximum stored events", limit);
        page.register("pennon_events_evicted", "Evicted events", evicted);
        page.register(
            "pennon_exposures_dropped",
            "Exposures of evaluations on this node that were not recorded",
            dropped,
        );
        page.register("pennon_sink_lag_events", "Undelivered events", lag);
        page.register(
            "pennon_sink_stalled_seconds",
            "Time for which undelivered events have made no progress",
            stalled,
        );
        page.register(
            "pennon_sink_gap",
            "Whether events were evicted before delivery, or lost by the sink",
            gap,
        );
        page.register(
            "pennon_sink_last_gap_timestamp_seconds",
            "When the sink was last found to have lost events",
            last_gap,
        );
    }

    fn obstacles(&mut self, found: &[Obstacle]) {
        let counts = Obstacle::ALL.iter().map(|obstacle| {
            let count = found.iter().filter(|one| *one == obstacle).count();
            ("state", obstacle.as_str(), whole(count as u64))
        });
        self.several(
            "pennon_pending_changes_stuck",
            "Pending changes that do not go ahead by themselves",
            counts,
        );
    }

    fn webhooks(&mut self, webhooks: &[(String, QueueHealth)]) {
        let mut gauge = |name, help, value: fn(&QueueHealth) -> u64| {
            let values = webhooks
                .iter()
                .map(|(key, health)| ("webhook", key.as_str(), whole(value(health))));
            self.several(name, help, values);
        };
        gauge(
            "pennon_webhook_waiting_events",
            "Events in a webhook's queue",
            |health| health.waiting,
        );
        gauge(
            "pennon_webhook_failing_seconds",
            "Time since the first failure of an event that is still retried",
            |health| health.failing_seconds.unwrap_or(0),
        );
        gauge(
            "pennon_webhook_disabled",
            "Whether a 410 response has disabled a webhook",
            |health| health.is_disabled.into(),
        );
        gauge(
            "pennon_webhook_failed_events",
            "Events that were given up and are kept for redelivery",
            |health| health.failed,
        );
        gauge(
            "pennon_webhook_dropped_events",
            "Failed events that are no longer kept, since the last discard",
            |health| health.missed.dropped,
        );
        gauge(
            "pennon_webhook_history_gaps",
            "Times that the history lost changes before they were queued, since the last discard",
            |health| health.missed.history_gaps,
        );
    }

    fn one(&mut self, name: &str, help: &str, value: f64) {
        let gauge = Value::default();
        gauge.set(value);
        self.0.register(name, help, gauge);
    }

    /// One number for each value of a label.
    fn several<'a>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (&'static str, &'a str, f64)>,
    ) {
        let family = Family::<Labels<1>, Value>::default();
        for (label, of, value) in values {
            family.get_or_create(&[(label, of.to_owned())]).set(value);
        }
        self.0.register(name, help, family);
    }

    fn relay(&mut self, relay: &RelaySample) {
        self.one(
            "pennon_version",
            "Latest version applied on this relay",
            whole(relay.version),
        );
        self.one("pennon_streams", "Open streams", whole(relay.streams));
        if let Some(staleness) = relay.staleness {
            let help = "Upper bound on this relay's lag behind the cluster";
            self.one("pennon_staleness_seconds", help, staleness.as_secs_f64());
        }
        let dropped = Counter::<u64>::default();
        dropped.inc_by(relay.dropped_exposures);
        let help = "Exposures of evaluations on this relay that were not recorded";
        self.0.register("pennon_exposures_dropped", help, dropped);
    }

    /// How the cluster is, as far as this node knows.
    fn member(&mut self, member: &MemberSample) {
        let MemberSample { replica, space, .. } = member;
        // The proof before the view, as for every answer. (I5)
        if let Some(staleness) = replica.staleness() {
            self.one(
                "pennon_staleness_seconds",
                "Upper bound on this node's lag behind the cluster",
                staleness.as_secs_f64(),
            );
        }
        let (view, status) = (replica.raft.view(), replica.raft.status());
        let role = match status.role {
            Role::Leader => 1.0,
            _ => 0.0,
        };
        let index = |index: Option<u64>| whole(index.unwrap_or(0));
        for (name, help, value) in [
            ("pennon_is_leader", "Whether this node is the leader", role),
            (
                "pennon_has_leader",
                "Whether this node has confirmed a leader within the last 5 seconds",
                truth(
                    status.leader.is_some()
                        && replica.staleness().is_some_and(|age| age <= LEADER_AGE_MAX),
                ),
            ),
            ("pennon_term", "Current Raft term", whole(status.term)),
            (
                "pennon_members",
                "Number of cluster members",
                whole(status.members.len() as u64),
            ),
            (
                "pennon_version",
                "Latest version applied on this node",
                whole(view.version().get()),
            ),
            (
                "pennon_log_last_index",
                "Index of the last log entry",
                index(status.last_log),
            ),
            (
                "pennon_log_applied_index",
                "Index of the last applied log entry",
                index(status.applied),
            ),
            (
                "pennon_log_snapshot_index",
                "Index of the last log entry included in a snapshot",
                index(status.snapshot),
            ),
            (
                "pennon_log_uncommitted_seconds",
                "Time for which the leader has had entries and committed none",
                whole(member.stalls.uncommitted_ms) / 1e3,
            ),
            (
                "pennon_disk_hung_seconds",
                "Time for which a write to the log or the history has hung; 0 below 5 seconds",
                member.disk_hung.unwrap_or_default().as_secs_f64(),
            ),
            (
                "pennon_events_refused_seconds",
                "Time for which this node has refused every request with events",
                whole(member.stalls.refused.as_ref().map_or(0, |(ms, _)| *ms)) / 1e3,
            ),
            ("pennon_streams", "Open streams", whole(member.streams)),
            (
                "pennon_tokens_expiring",
                "Tokens that clients use and that expire within 7 days",
                whole(member.fleet.expiring_tokens),
            ),
            (
                "pennon_disk_free_bytes",
                "Free space on the disk that holds the log",
                whole(space.free_bytes),
            ),
            (
                "pennon_disk_kept_bytes",
                "Free space below which writes are rejected",
                whole(space.min_free_bytes),
            ),
            (
                "pennon_complains",
                "Whether the node has a health error; see its log for details",
                truth(member.has_health_error),
            ),
        ] {
            self.one(name, help, value);
        }
        let count = |kind: Kind| ("kind", kind.as_str(), whole(view.count(kind) as u64));
        let kinds = [Kind::Environment, Kind::Flag, Kind::Policy, Kind::Segment];
        self.several("pennon_objects", "Objects in the cluster", kinds.map(count));
    }

    fn logging(&mut self) {
        let dropped = Counter::<u64>::default();
        dropped.inc_by(LOG_LINES_DROPPED.load(Ordering::Relaxed));
        let help = "Log lines that were dropped because standard error did not accept them";
        self.0.register("pennon_log_lines_dropped", help, dropped);
    }

    /// What every exporter says of its process, under the names that all use; only where `/proc` is.
    fn process(&mut self) {
        let Some(found) = Process::look() else { return };
        let cpu = Counter::<f64, AtomicU64>::default();
        cpu.inc_by(found.cpu_seconds);
        let help = "Total user and system CPU time";
        self.0.register("process_cpu_seconds", help, cpu);
        for (name, help, value) in [
            (
                "process_resident_memory_bytes",
                "Resident memory size",
                found.resident_bytes,
            ),
            (
                "process_open_fds",
                "Number of open file descriptors",
                found.open_files,
            ),
            (
                "process_max_fds",
                "Maximum number of open file descriptors",
                rustix::process::getrlimit(rustix::process::Resource::Nofile)
                    .current
                    .map_or(f64::INFINITY, whole),
            ),
        ] {
            self.one(name, help, value);
        }
    }
}

struct Process {
    cpu_seconds: f64,
    resident_bytes: f64,
    open_files: f64,
}

impl Process {
    fn look() -> Option<Process> {
        let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
        // Behind the name, which may hold anything.
        let (_, numbers) = stat.rsplit_once(") ")?;
        let number = |at: usize| numbers.split(' ').nth(at)?.parse::<u64>().ok();
        let ticks = number(11)? + number(12)?;
        Some(Process {
            cpu_seconds: whole(ticks) / whole(rustix::param::clock_ticks_per_second()),
            resident_bytes: whole(number(21)? * rustix::param::page_size() as u64),
            open_files: whole(std::fs::read_dir("/proc/self/fd").ok()?.count() as u64),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_histograms_give_equal_pages_with_their_buckets_in_order() {
        let page = || {
            let metrics = Metrics::default();
            for operation in ["a", "b", "c", "d", "e", "f", "g", "h"] {
                metrics.answered(operation, StatusCode::OK, Duration::ZERO);
            }
            let mut registry = Registry::default();
            registry.register("time", "", metrics.request_times);
            let mut text = String::new();
            encode(&mut text, &registry).unwrap();
            text
        };
        let unsorted = page();
        let sorted = with_sorted_series(&unsorted);
        assert_eq!(sorted, with_sorted_series(&page()));
        let of_first = unsorted.lines().filter(|line| line.contains("\"a\""));
        let of_first = Vec::from_iter(of_first).join("\n");
        assert!(sorted.contains(&of_first), "{sorted}");
    }

    #[test]
    fn a_disk_that_became_slow_shows_soon_however_long_it_was_quick() {
        let metrics = Metrics::default();
        let write = |count: usize, ms| {
            (0..count).for_each(|_| metrics.log_written(Duration::from_millis(ms)));
            metrics.slow_writes.get()
        };
        assert_eq!(write(100_000, 100), 0.0);
        let slow = write(20, 101);
        assert!((0.019..0.02).contains(&slow), "{slow}");
        // And one that is quick again is forgiven.
        assert!(write(1_000, 1) < 0.01);
    }
}
