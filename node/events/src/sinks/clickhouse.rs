//! ClickHouse over HTTP, as a sink and as a backend for results. The SQL runs on versions from 18.16 on.

mod filters;
mod results;
mod select;
mod server;
mod tally;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, Uri};
use pennon_analysis::erased::Erased;
use pennon_analysis::sums::DAY_MS;
use pennon_cluster::outbound::{self, Sender};
use pennon_raft_store::exposures::{Body, Event};
use serde::Deserialize;
use tokio::time::Instant;

pub(super) use self::results::SumsRequest;
use super::SinkError;
use super::slot::{RowCounts, Rows, Slot};

const KILL_MAX: Duration = Duration::from_secs(10);
const RESPONSE_LEN_MAX: usize = 64 << 20;
/// A user's profile can make ClickHouse answer from part of the rows when a query reaches a limit.
const NO_PARTIAL_RESULTS: &str = "&timeout_overflow_mode=throw&read_overflow_mode=throw\
    &group_by_overflow_mode=throw&sort_overflow_mode=throw&result_overflow_mode=throw";

/// Of the rows with one sort key, merges and `FINAL` keep the highest precedence: the earliest time.
const DEFINITION: &str = "environment String, type String, id String, subject_key String, time_ms UInt64, \
    flag String, variant String, version UInt64, experiment String, metric String, value Float64, precedence UInt64, \
    id_scope String, epoch UInt64, browser UInt8, unit String, attribute_names Array(String), attribute_values Array(String)";
/// What a table of 0.2.0 lacks.
/// One id can have an outcome of each metric. A sort key can only gain new columns, so `id_scope` repeats the metric.
/// `epoch` counts the deletions of the environment.
const UPGRADE: &str = "ADD COLUMN id_scope String, ADD COLUMN epoch UInt64, ADD COLUMN browser UInt8, ADD COLUMN unit String, \
    ADD COLUMN attribute_names Array(String), ADD COLUMN attribute_values Array(String), \
    MODIFY ORDER BY (environment, type, id, id_scope, epoch)";
const NEW_COLUMNS: &str = ", epoch, id_scope, browser, unit, attribute_names, attribute_values";
const COLUMNS: &str = "environment, id, subject_key, time_ms, precedence, type, flag, variant, version, experiment, metric, value";

const TABLE: &str = "pennon_events";

const PARTITION_MS: u64 = 30 * DAY_MS;
/// ClickHouse refuses an insert into more than 100 partitions.
const PARTITIONS_MAX: u64 = 64;
/// ClickHouse's default limit for a statement, apart from the rows of an insert.
const STATEMENT_LEN_MAX: usize = 256 << 10;

#[derive(Debug, thiserror::Error)]
#[error("ClickHouse returned {status}: {text}")]
struct Refusal {
    status: http::StatusCode,
    text: String,
}

impl Refusal {
    fn has_code(&self, code: u32) -> bool {
        let rest = self.text.strip_prefix(&format!("Code: {code}"));
        rest.is_some_and(|rest| rest.starts_with([',', '.']))
    }

    fn is_unknown_table(&self) -> bool {
        self.has_code(60)
    }

    fn is_unknown_setting(&self) -> bool {
        self.has_code(115)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Config {
    url: String,
    table: Option<String>,
    cluster: Option<String>,
    user: Option<String>,
    password_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
}

pub(super) struct ClickHouse {
    config: Config,
    url: Uri,
    table: String,
    sender: Sender,
    is_prepared: AtomicBool,
    has_warned: AtomicBool,
    /// What the server said when the table was last prepared.
    has_replicated_database: AtomicBool,
    knows_deduplicate_insert: AtomicBool,
    /// The `max_execution_time` of the user's profile, or 0.
    profile_seconds_max: AtomicU64,
}

impl Config {
    pub(super) fn open(self) -> Result<ClickHouse, SinkError> {
        // Without the first parameter, an error can follow a status of 200. Without the second, a replicated table
        // ignores a batch that it has seen before, even if those rows were deleted.
        let parameters = "wait_end_of_query=1&insert_deduplicate=0";
        let url = format!("{}/?{parameters}", self.url.trim_end_matches('/'))
            .parse::<Uri>()
            .ok();
        let url = url.filter(|url| {
            matches!(url.scheme_str(), Some("http" | "https"))
                && !self.url.contains(['@', '?', '#'])
        });
        let url = url.ok_or(
            "url must look like https://host:8443; put credentials in user and password-file",
        )?;
        if self.ca_file.is_some() && url.scheme_str() == Some("http") {
            return Err("ca-file needs an https url".into());
        }
        let table = self.table.as_deref().unwrap_or(TABLE);
        if !table.splitn(2, '.').all(|part| {
            !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        }) {
            return Err(
                "table must be NAME or DATABASE.NAME, with letters, digits and underscores".into(),
            );
        }
        let is_name = |name: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
            !name.is_empty() && name.chars().all(is_allowed)
        };
        if !self.cluster.as_deref().is_none_or(is_name) {
            return Err(
                "cluster must be a name from system.clusters, with letters, digits and _-.".into(),
            );
        }
        outbound::password(self.password_file.as_ref())?;
        Ok(ClickHouse {
            url,
            table: format!("`{}`", table.replace('.', "`.`")),
            sender: Sender::new(self.ca_file.as_ref())?,
            is_prepared: AtomicBool::new(false),
            has_warned: AtomicBool::new(false),
            has_replicated_database: AtomicBool::new(false),
            knows_deduplicate_insert: AtomicBool::new(false),
            profile_seconds_max: AtomicU64::new(0),
            config: self,
        })
    }
}

impl ClickHouse {
    /// Runs a statement, and creates the table if the server that answers lacks it.
    async fn execute(&self, sql: String) -> Result<String, SinkError> {
        self.execute_with(sql, "").await
    }

    /// Runs a query that the server ends at the deadline. A `KILL QUERY` can reach another replica than the query did.
    async fn query(&self, sql: String, deadline: Instant) -> Result<String, SinkError> {
        let left = deadline.saturating_duration_since(Instant::now());
        // 0 would mean no limit.
        let seconds = left.as_secs() + 1;
        let seconds = match self.profile_seconds_max.load(Ordering::Relaxed) {
            0 => seconds,
            seconds_max => seconds.min(seconds_max),
        };
        let settings = format!("&max_execution_time={seconds}");
        self.execute_with(sql, &settings).await
    }

    async fn execute_with(&self, sql: String, settings: &str) -> Result<String, SinkError> {
        let sql = Bytes::from(sql);
        match self.post_with(sql.clone(), settings).await {
            Err(why) if why.downcast_ref().is_some_and(Refusal::is_unknown_table) => {
                tracing::warn!(
                    table = self.table,
                    "the ClickHouse table is missing; creating it"
                );
                self.is_prepared.store(false, Ordering::Relaxed);
                self.post(self.create_statement().into()).await?;
                self.post_with(sql, settings).await
            }
            // Another server answers now, or this one was replaced. The next attempt asks what it knows.
            Err(why) if why.downcast_ref().is_some_and(Refusal::is_unknown_setting) => {
                self.is_prepared.store(false, Ordering::Relaxed);
                Err(why)
            }
            result => result,
        }
    }

    fn create_statement(&self) -> String {
        let (on_cluster, engine) = match &self.config.cluster {
            // Such a database replicates only definitions. It fills in the path itself, and refuses ON CLUSTER.
            _ if self.has_replicated_database.load(Ordering::Relaxed) => (
                String::new(),
                "ReplicatedReplacingMergeTree(precedence)".into(),
            ),
            None => (String::new(), "ReplacingMergeTree(precedence)".into()),
            Some(cluster) => {
                // The path has no {shard}, so every server has all rows.
                let table = self.config.table.as_deref().unwrap_or(TABLE);
                let path = format!("/clickhouse/pennon/{cluster}/{table}");
                (
                    format!(" ON CLUSTER `{cluster}`"),
                    format!("ReplicatedReplacingMergeTree('{path}', '{{replica}}', precedence)"),
                )
            }
        };
        format!(
            "CREATE TABLE IF NOT EXISTS {}{on_cluster} ({DEFINITION}) ENGINE = {engine} \
             PARTITION BY intDiv(time_ms, {PARTITION_MS}) \
             ORDER BY (environment, experiment, intDiv(time_ms, {DAY_MS}), type, id_scope, id, epoch)",
            self.table
        )
    }

    /// `parameters` continue the query string.
    fn request(&self, sql: Bytes, parameters: &str) -> Result<Request<Bytes>, SinkError> {
        let mut password =
            HeaderValue::try_from(outbound::password(self.config.password_file.as_ref())?)?;
        password.set_sensitive(true);
        let request = Request::post(format!("{}{parameters}", self.url))
            .header(
                "X-ClickHouse-User",
                self.config.user.as_deref().unwrap_or("default"),
            )
            .header("X-ClickHouse-Key", password);
        Ok(request.body(sql)?)
    }

    async fn post(&self, sql: Bytes) -> Result<String, SinkError> {
        self.post_with(sql, "").await
    }

    /// `settings` continue the query string.
    async fn post_with(&self, sql: Bytes, settings: &str) -> Result<String, SinkError> {
        let mut running = RunningQuery {
            server: self,
            id: None,
        };
        let mut parameters = settings.to_owned();
        // From version 26.2 on, `insert_deduplicate` has no effect.
        if sql.starts_with(b"INSERT") && self.knows_deduplicate_insert.load(Ordering::Relaxed) {
            parameters += "&deduplicate_insert=disable";
        }
        if sql.starts_with(b"SELECT") {
            let id = running
                .id
                .insert(format!("pennon-{:016x}", RandomState::new().hash_one(0)));
            parameters += &format!("&query_id={id}{NO_PARTIAL_RESULTS}");
            // Millions of subjects would otherwise exceed the default memory limit of 10 GB.
            parameters += "&max_bytes_before_external_group_by=2000000000";
            // Many erasures make a long query.
            if sql.len() >= STATEMENT_LEN_MAX {
                parameters += &format!("&max_query_size={}", 2 * sql.len());
            }
        }
        let response = self
            .sender
            .send(self.request(sql, &parameters)?, RESPONSE_LEN_MAX)
            .await?;
        running.id = None;
        let (head, body) = response.into_parts();
        match head.status.is_success() {
            true => Ok(String::from_utf8_lossy(&body).into_owned()),
            false => Err(Box::new(Refusal {
                status: head.status,
                text: outbound::excerpt(&body),
            })),
        }
    }

    /// Creates the table and adds its new columns where needed, so that a user without those permissions can use a prepared
    /// one. If it still lacks them, returns what that means for results.
    async fn prepare(&self) -> Result<Option<String>, SinkError> {
        let table = &self.table;
        if self.is_prepared.load(Ordering::Relaxed) {
            return Ok(None);
        }
        self.ask_server().await?;
        if self.execute(format!("EXISTS TABLE {table}")).await?.trim() != "1" {
            self.post(self.create_statement().into()).await?;
        }
        let upgrade = format!("ALTER TABLE {table} {UPGRADE}");
        // Another node may add the columns first.
        if !self.has_new_columns().await?
            && let Err(why) = self.execute(upgrade.clone()).await
            && !self.has_new_columns().await?
        {
            let problem = format!(
                "the ClickHouse table keeps no units or attributes, and only one outcome per id; run: {upgrade}"
            );
            if !self.has_warned.swap(true, Ordering::Relaxed) {
                tracing::warn!(%why, "{problem}");
            }
            return Ok(Some(problem));
        }
        self.is_prepared.store(true, Ordering::Relaxed);
        Ok(None)
    }

    async fn has_new_columns(&self) -> Result<bool, SinkError> {
        let columns = self
            .execute(format!("DESCRIBE TABLE {}", self.table))
            .await?;
        Ok(columns.lines().any(|line| line.starts_with("id_scope\t")))
    }

    pub(super) async fn probe(&self) -> Result<(), SinkError> {
        self.post("SELECT 1".into()).await.map(drop)
    }

    /// Counts an environment's rows of some days by name; `None` if the table still has the columns of 0.2.0, and so merges distinct outcomes.
    pub(super) async fn row_counts(
        &self,
        environment: &str,
        epoch: u64,
        days: &BTreeSet<u64>,
        erased: &Erased,
        deadline: Instant,
    ) -> Result<Option<RowCounts>, SinkError> {
        if self.prepare().await?.is_some() {
            return Ok(None);
        }
        let sql = format!(
            "SELECT day, hex(experiment), hex(metric), rows FROM (
               SELECT intDiv(time_ms, {DAY_MS}) AS day, experiment, metric, count() AS rows
               FROM {} FINAL WHERE {} GROUP BY day, experiment, metric) FORMAT TabSeparated",
            self.table,
            is_counted(environment, Some(epoch), &runs(days), erased)
        );
        let mut counts = RowCounts::new();
        for line in self.query(sql, deadline).await?.lines() {
            let (slot, rows) = read_count(line).ok_or_else(|| unexpected(line))?;
            counts.insert(slot, rows);
        }
        Ok(Some(counts))
    }

    pub(super) async fn send(&self, events: Vec<Event>, epoch: u64) -> Result<(), SinkError> {
        let is_outdated = self.prepare().await?.is_some();
        let epoch = (!is_outdated).then_some(epoch);
        let more = if is_outdated { "" } else { NEW_COLUMNS };
        for rows in tokio::task::spawn_blocking(move || inserts(&events, epoch)).await? {
            self.execute(format!(
                "INSERT INTO {} ({COLUMNS}{more}) VALUES {rows}",
                self.table
            ))
            .await?;
        }
        Ok(())
    }
}

/// Cancels a query whose response is no longer awaited. ClickHouse does not do so when the connection closes.
struct RunningQuery<'a> {
    server: &'a ClickHouse,
    id: Option<String>,
}

impl Drop for RunningQuery<'_> {
    fn drop(&mut self) {
        let (Some(id), Ok(runtime)) = (&self.id, tokio::runtime::Handle::try_current()) else {
            return;
        };
        let cluster = self.server.config.cluster.as_ref();
        let on_cluster = cluster.map_or(String::new(), |name| format!(" ON CLUSTER `{name}`"));
        let sql = format!("KILL QUERY{on_cluster} WHERE query_id = '{id}' ASYNC");
        let request = self.server.request(sql.into(), "");
        let sender = self.server.sender.clone();
        runtime.spawn(async move {
            let kill = async { sender.send(request?, RESPONSE_LEN_MAX).await };
            // A server that does not answer is reported by the sink's status.
            if let Ok(response) = outbound::attempt(KILL_MAX, kill).await
                && !response.status().is_success()
            {
                let why = outbound::excerpt(response.body());
                tracing::warn!(why, "cannot cancel a ClickHouse query");
            }
        });
    }
}

/// The rows of each insert.
fn inserts(events: &[Event], epoch: Option<u64>) -> Vec<String> {
    let mut inserts = BTreeMap::<u64, Vec<String>>::new();
    for event in events {
        for one in superseded(event).iter().chain([event]) {
            let rows = inserts
                .entry(one.time_ms / (PARTITIONS_MAX * PARTITION_MS))
                .or_default();
            rows.push(row(one, epoch));
        }
    }
    Vec::from_iter(inserts.into_values().map(|rows| rows.join(",")))
}

/// The day is part of the sort key. So an event whose time moves to another day needs an empty row in place of its first one.
fn superseded(event: &Event) -> Option<Event> {
    let time_ms = event
        .corrects
        .filter(|time_ms| time_ms / DAY_MS != event.time_ms / DAY_MS)?;
    Some(Event {
        id: event.sent_id().into(),
        subject_key: "".into(),
        time_ms,
        ..event.clone()
    })
}

/// Whether a row is an event of the environment as it exists now, on one of some days, and not erased.
fn is_counted(
    environment: &str,
    epoch: Option<u64>,
    days: &[Range<u64>],
    erased: &Erased,
) -> String {
    // The day selects from the sort key, and the time from the partitions.
    let day = format!("intDiv(time_ms, {DAY_MS})");
    let ranges = days.iter().map(|Range { start, end }| {
        format!(
            "{day} >= {start} AND {day} < {end} AND time_ms >= {} AND time_ms < {}",
            start * DAY_MS,
            end * DAY_MS
        )
    });
    let ranges = Vec::from_iter(ranges).join(" OR ");
    let mut test = format!(
        "{} AND ({ranges}) AND subject_key != ''",
        is_here(environment, epoch)
    );
    test += &is_not_erased(erased, days.first().map_or(0, |days| days.start * DAY_MS));
    test
}

fn is_here(environment: &str, epoch: Option<u64>) -> String {
    let epoch = epoch.map_or(String::new(), |epoch| format!(" AND epoch = {epoch}"));
    format!("environment = {}{epoch}", literal(environment))
}

/// Continues a test of rows from this time on.
fn is_not_erased(erased: &Erased, since_ms: u64) -> String {
    let relevant = erased
        .until_ms
        .iter()
        .filter(|(_, until_ms)| **until_ms >= since_ms);
    let (hashes, times): (Vec<_>, Vec<_>) = relevant
        .map(|(hash, until_ms)| (format!("'{hash:016X}'"), (until_ms + 1).to_string()))
        .unzip();
    match hashes.is_empty() {
        true => String::new(),
        false => format!(
            " AND time_ms >= transform(substring(hex(SHA256(subject_key)), 1, 16), [{}], [{}], toUInt64(0))",
            hashes.join(","),
            times.join(",")
        ),
    }
}

/// The runs of consecutive days.
fn runs(days: &BTreeSet<u64>) -> Vec<Range<u64>> {
    let days = Vec::from_iter(days.iter().copied());
    let runs = days.chunk_by(|day, next| day + 1 == *next);
    runs.map(|run| run[0]..run[0] + run.len() as u64).collect()
}

fn read_count(line: &str) -> Option<(Slot, u64)> {
    let mut fields = line.split('\t');
    let day = fields.next()?.parse().ok()?;
    let experiment = from_hex(fields.next()?)?;
    let rows = match from_hex(fields.next()?)? {
        metric if metric.is_empty() => Rows::Exposures(experiment.into()),
        metric => Rows::Outcomes(metric.into()),
    };
    Some((Slot { day, rows }, fields.next()?.parse().ok()?))
}

fn unexpected(line: &str) -> SinkError {
    format!("unexpected row from ClickHouse: {line:.200}").into()
}

/// Text travels in hexadecimal, so that it needs no escaping.
fn from_hex(hex: &str) -> Option<String> {
    let bytes = (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok());
    String::from_utf8(bytes.collect::<Option<_>>()?).ok()
}

fn literal(text: &str) -> String {
    format!(
        "'{}'",
        text.replace('\\', "\\\\")
            .replace('\'', "\\'")
            .replace('\0', "\\0")
    )
}

fn list<'a>(texts: impl Iterator<Item = &'a str>) -> String {
    texts.map(literal).collect::<Vec<_>>().join(",")
}

/// Without an epoch, it has only the columns of 0.2.0.
fn row(event: &Event, epoch: Option<u64>) -> String {
    let head = list([&*event.environment, event.sent_id(), &event.subject_key].into_iter());
    let body = match &event.body {
        Body::Exposure {
            flag,
            variant,
            version,
            experiment,
            ..
        } => {
            let [flag, variant, experiment] =
                [flag, variant, experiment.as_deref().unwrap_or_default()].map(literal);
            format!("'exposure',{flag},{variant},{version},{experiment},'',0")
        }
        Body::Outcome { metric, value } => {
            format!("'outcome','','',0,'',{},{value:?}", literal(metric))
        }
    };
    let more = epoch.map_or(String::new(), |epoch| new_values(event, epoch));
    format!(
        "({head},{},{},{body}{more})",
        event.time_ms,
        // An empty row outranks the row that it replaces.
        u64::MAX - event.time_ms + u64::from(event.subject_key.is_empty())
    )
}

/// The values of [`NEW_COLUMNS`].
fn new_values(event: &Event, epoch: u64) -> String {
    let context = event.context();
    let scope = match &event.body {
        Body::Exposure { .. } => "",
        Body::Outcome { metric, .. } => metric,
    };
    format!(
        ",{epoch},{},{},{},[{}],[{}]",
        literal(scope),
        u8::from(event.is_from_browser()),
        literal(context.unit.as_deref().unwrap_or_default()),
        list(context.attributes.keys().map(String::as_str)),
        list(context.attributes.values().map(String::as_str))
    )
}
