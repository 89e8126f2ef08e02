//! ClickHouse over HTTP, as a sink and as a backend for results. The SQL runs on versions from 18.16 on.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{HeaderValue, Request, Uri};
use pennon_raft_store::exposures::{Body, Event};
use pennon_raft_store::values::{MetricKind, PhaseSums};
use serde::Deserialize;

use super::SinkError;
use crate::experiments::sums::{Cohorts, DAY_MS, MULTIPLE, Query, window_ms};
use crate::outbound::{self, Sender};

const RESPONSE_LEN_MAX: usize = 64 << 20;

/// Of the rows with one id, merges and `FINAL` keep the highest precedence: the earliest time.
const DEFINITION: &str = "(environment String, type String, id String, subject_key String, time_ms UInt64, \
    flag String, variant String, version UInt64, experiment String, metric String, value Float64, precedence UInt64) \
    ENGINE = ReplacingMergeTree(precedence) ORDER BY (environment, type, id)";
const COLUMNS: &str = "environment, id, subject_key, time_ms, precedence, type, flag, variant, version, experiment, metric, value";

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Config {
    url: String,
    table: Option<String>,
    user: Option<String>,
    password_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
}

pub(super) struct ClickHouse {
    config: Config,
    url: Uri,
    table: String,
    sender: Sender,
    has_table: AtomicBool,
}

impl Config {
    pub(super) fn open(self) -> Result<ClickHouse, SinkError> {
        // Without this parameter, an error can follow a status of 200.
        let url = format!("{}/?wait_end_of_query=1", self.url.trim_end_matches('/'))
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
        let table = self.table.as_deref().unwrap_or("pennon_events");
        if !table.splitn(2, '.').all(|part| {
            !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        }) {
            return Err(
                "table must be NAME or DATABASE.NAME, with letters, digits and underscores".into(),
            );
        }
        outbound::password(self.password_file.as_ref())?;
        Ok(ClickHouse {
            url,
            table: format!("`{}`", table.replace('.', "`.`")),
            sender: Sender::new(self.ca_file.as_ref())?,
            has_table: AtomicBool::new(false),
            config: self,
        })
    }
}

impl ClickHouse {
    async fn execute(&self, sql: String) -> Result<String, SinkError> {
        let mut password =
            HeaderValue::try_from(outbound::password(self.config.password_file.as_ref())?)?;
        password.set_sensitive(true);
        let request = Request::post(&self.url)
            .header(
                "X-ClickHouse-User",
                self.config.user.as_deref().unwrap_or("default"),
            )
            .header("X-ClickHouse-Key", password);
        let (head, body) = self
            .sender
            .send(request.body(sql.into())?, RESPONSE_LEN_MAX)
            .await?
            .into_parts();
        let text = String::from_utf8_lossy(&body);
        match head.status.is_success() {
            true => Ok(text.into_owned()),
            false => {
                Err(format!("ClickHouse returned {}: {:.300}", head.status, text.trim()).into())
            }
        }
    }

    /// Creates the table unless it exists, so that a user without that permission can use a prepared one.
    async fn prepare(&self) -> Result<(), SinkError> {
        let table = &self.table;
        if !self.has_table.load(Ordering::Relaxed)
            && self.execute(format!("EXISTS TABLE {table}")).await?.trim() != "1"
        {
            self.execute(format!("CREATE TABLE IF NOT EXISTS {table} {DEFINITION}"))
                .await?;
        }
        self.has_table.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(super) async fn send(&self, events: Vec<Event>) -> Result<(), SinkError> {
        self.prepare().await?;
        let rows = tokio::task::spawn_blocking(move || {
            events.iter().map(row).collect::<Vec<_>>().join(",")
        })
        .await?;
        self.execute(format!(
            "INSERT INTO {} ({COLUMNS}) VALUES {rows}",
            self.table
        ))
        .await
        .map(drop)
    }

    /// The same sums as [`crate::experiments::sums::local`].
    pub(super) async fn sums(&self, query: &Query) -> Result<PhaseSums, SinkError> {
        self.prepare().await?;
        let mut cohorts = Cohorts::default();
        for line in self.execute(select(&self.table, query)).await?.lines() {
            match line
                .split('\t')
                .map(str::parse)
                .collect::<Result<Vec<f64>, _>>()
                .as_deref()
            {
                Ok([day, variant, subjects, sums @ ..])
                    if sums.len() == 2 * query.metrics.len() =>
                {
                    cohorts.add(
                        *day as u32,
                        *variant as i32,
                        *subjects as u64,
                        sums.as_chunks().0.iter().copied(),
                    )
                }
                _ => return Err(format!("unexpected row from ClickHouse: {line:.200}").into()),
            }
        }
        Ok(cohorts.finish(query))
    }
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

fn row(event: &Event) -> String {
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
    format!(
        "({head},{},{},{body})",
        event.time_ms,
        u64::MAX - event.time_ms
    )
}

/// Groups events by subject, computes each subject's values, and sums them by day and variant.
fn select(table: &str, query: &Query) -> String {
    let (mut arrays, mut values, mut sums) = (String::new(), String::new(), String::new());
    for (n, (key, metric)) in query.metrics.iter().enumerate() {
        let (key, window) = (literal(key), window_ms(metric));
        arrays += &format!(
            ", groupArrayIf(time_ms, metric = {key}) AS t{n}, groupArrayIf(value, metric = {key}) AS v{n}"
        );
        let combine = if metric.kind == MetricKind::Sum {
            "arraySum"
        } else {
            "length"
        };
        let value = format!(
            "toFloat64({combine}(arrayFilter((v, t) -> t >= first_ms AND t <= first_ms + {window}, v{n}, t{n})))"
        );
        values += &match metric.limit() {
            Some(limit) => format!(", greatest(least({value}, {limit:?}), -{limit:?}) AS y{n}"),
            None => format!(", {value} AS y{n}"),
        };
        sums += &format!(", sumKahan(y{n}), sumKahan(y{n} * y{n})");
    }
    let [environment, experiment, flag] =
        [&query.environment, &query.experiment, &query.flag].map(|text| literal(text));
    let variants = list(query.variants.iter().map(String::as_str));
    let metrics = list(query.metrics.iter().map(|(key, _)| key.as_str()));
    let (from, before, until) = (query.versions.start, query.versions.end, query.until_ms);
    format!(
        "SELECT first_day, arm, count(){sums} FROM (
           SELECT intDiv(first_ms, {DAY_MS}) AS first_day, if(lowest = highest, toInt32(lowest) - 1, {MULTIPLE}) AS arm{values} FROM (
             SELECT minIf(time_ms, type = 'exposure') AS first_ms,
               minIf(indexOf([{variants}], variant), type = 'exposure') AS lowest,
               maxIf(indexOf([{variants}], variant), type = 'exposure') AS highest{arrays}
             FROM {table} FINAL
             WHERE environment = {environment} AND time_ms > 0 AND time_ms <= {until} AND (metric IN ({metrics})
               OR experiment = {experiment} AND flag = {flag} AND version >= {from} AND version < {before})
             GROUP BY subject_key HAVING countIf(type = 'exposure') > 0))
         GROUP BY first_day, arm FORMAT TabSeparated"
)
}
