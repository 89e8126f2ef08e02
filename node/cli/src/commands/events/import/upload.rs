//! Sends events in batches, to be recorded or only checked.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Stdout;
use std::time::Duration;

use pennon_client::api::{Event, Events, ExposuresTaken, ops};
use pennon_editing::limits::EVENTS_MAX;
use pennon_raft_store::exposures::parse_time;
use serde_json::json;

use super::report::Report;
use crate::commands::events::writer::EventWriter;
use crate::failure::Failure;
use crate::output::terminal::counted;
use crate::remote::connection::CliContext;

/// Two of these fit into a request.
const BATCH_BYTES_MAX: usize = 500_000;
/// How long a batch is retried while the node's rate limit refuses it, and the pause between attempts.
const THROTTLED_MAX: Duration = Duration::from_secs(120);
const THROTTLED_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Upload<'a> {
    context: &'a CliContext,
    report: &'a Report,
    environment: String,
    /// Events with their line numbers.
    batch: Vec<(u64, Event)>,
    bytes: usize,
    /// In a dry run, where the valid events are printed.
    printer: Option<EventWriter<Stdout>>,
    /// Whether a dry run has no node to ask.
    is_unchecked: bool,
    /// The attributes that outcomes keep, once a node has said so, and those of the file's exposures.
    pub(super) expected_attributes: Option<Vec<String>>,
    pub(super) accepted: u64,
    pub(super) duplicate: u64,
    /// By event name, the earliest and the latest time of the new outcomes.
    pub(super) spans: BTreeMap<String, [u64; 2]>,
}

impl<'a> Upload<'a> {
    pub(super) fn new(
        context: &'a CliContext,
        environment: &str,
        report: &'a Report,
        printer: Option<EventWriter<Stdout>>,
    ) -> Self {
        Self {
            context,
            report,
            environment: environment.into(),
            batch: Vec::new(),
            bytes: 0,
            printer,
            is_unchecked: false,
            expected_attributes: None,
            accepted: 0,
            duplicate: 0,
            spans: BTreeMap::new(),
        }
    }

    pub(super) async fn add(&mut self, line: u64, event: &Event) -> Result<(), Failure> {
        self.check_attributes(line, event);
        match json!(event).to_string().len() {
            BATCH_BYTES_MAX.. => self.report.reject(line, "the event is too large"),
            len => {
                self.bytes += len;
                self.batch.push((line, event.clone()));
            }
        }
        if self.batch.len() == EVENTS_MAX || self.bytes >= BATCH_BYTES_MAX {
            self.send().await?;
        }
        Ok(())
    }

    fn check_attributes(&mut self, line: u64, event: &Event) {
        let Some(expected) = &mut self.expected_attributes else {
            return;
        };
        for name in event.attributes.iter().flat_map(BTreeMap::keys) {
            if expected.contains(name) {
                continue;
            }
            // Exposures come first. In a file of both types, their columns have values for outcomes too.
            if event.metric.is_none() {
                expected.push(name.clone());
                continue;
            }
            let warning = format!(
                "the attribute {name} is not stored, because no metric's filter or experiment's unit names it; \
                 create that before the import"
            );
            self.report.warn(line, 1, &warning);
        }
    }

    pub(super) async fn send(&mut self) -> Result<(), Failure> {
        let (lines, events): (Vec<u64>, Vec<Event>) = self.batch.drain(..).unzip();
        let events = build!(Events { events });
        self.bytes = 0;
        let taken = match self.post(&events, self.printer.is_some()).await {
            Ok(taken) => taken,
            Err(failure) if self.printer.is_some() => {
                let why = failure.text().replacen("error: ", "", 1);
                self.report.note(&format!(
                    "warning: a node cannot check the events, so an import may reject more: {why}"
                ));
                self.is_unchecked = true;
                ExposuresTaken::default()
            }
            Err(failure) => {
                let recorded = counted(self.accepted as usize, "event");
                return Err(failure.hint(format!(
                    "{recorded} were recorded. It is safe to import the file again."
                )));
            }
        };
        if self.expected_attributes.is_none() {
            self.expected_attributes = taken.outcome_attributes;
        }
        let mut results = taken.results.into_iter();
        for (line, event) in lines.into_iter().zip(events.events) {
            let result = results.next().unwrap_or_default();
            if let Some(time) = result.recorded_at {
                let warning = format!(
                    "this outcome was already recorded with the time {time} and keeps it; \
                     to correct times, import them under a new event name"
                );
                self.report.warn(line, 1, &warning);
            }
            if result.outcome == "accepted"
                && let Some((name, ms)) = event
                    .metric
                    .clone()
                    .zip(event.at.as_deref().and_then(parse_time))
            {
                let span = self.spans.entry(name).or_insert([ms; 2]);
                *span = [span[0].min(ms), span[1].max(ms)];
            }
            match (result.detail, &mut self.printer) {
                (Some(why), _) => self.report.reject(line, &why),
                (None, Some(printer)) => {
                    self.report.clear_progress();
                    printer.write(&[event])?;
                    self.accepted += u64::from(self.is_unchecked);
                }
                (None, None) => {}
            }
        }
        self.accepted += taken.accepted;
        self.duplicate += taken.duplicate;
        Ok(())
    }

    /// Those of the event names whose value a metric reads. The token may be unable to list metrics, so a node checks
    /// one outcome of each name.
    pub(super) async fn needing_values(
        &self,
        names: &BTreeSet<String>,
    ) -> Result<Vec<String>, Failure> {
        let probe = |name: &String| {
            build!(Event {
                id: "probe".into(),
                subject_key: "probe".into(),
                metric: Some(name.clone())
            })
        };
        let mut needing = Vec::new();
        for names in Vec::from_iter(names).chunks(EVENTS_MAX) {
            let events = names.iter().copied().map(probe).collect();
            let checked = self.post(&build!(Events { events }), true).await?;
            needing.extend(checked.missing_values.unwrap_or_default());
        }
        Ok(needing)
    }

    async fn post(&self, events: &Events, only_checks: bool) -> Result<ExposuresTaken, Failure> {
        let deadline = tokio::time::Instant::now() + THROTTLED_MAX;
        loop {
            let sent = match only_checks {
                true if self.is_unchecked => return Ok(ExposuresTaken::default()),
                true => {
                    self.context
                        .question(ops::CheckEvents::new(&self.environment, events).import())
                        .await
                }
                false => {
                    self.context
                        .question(ops::PostEvents::new(&self.environment, events).import())
                        .await
                }
            };
            match sent {
                Err(failure)
                    if failure.refusal().status == 429
                        && tokio::time::Instant::now() < deadline =>
                {
                    tokio::time::sleep(THROTTLED_PAUSE).await;
                }
                sent => return Ok(sent?.into_inner()),
            }
        }
    }
}
