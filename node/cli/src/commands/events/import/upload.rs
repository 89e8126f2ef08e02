//! Sends events in batches.

use std::time::Duration;

use pennon_client::api::{Event, Events, ops};
use pennon_editing::limits::EVENTS_MAX;
use serde_json::json;

use super::report::Report;

use crate::failure::Failure;
use crate::output::terminal::counted;
use crate::remote::connection::Asking;

/// Two of these fit into a request.
const BATCH_BYTES_MAX: usize = 500_000;
/// How long a batch is retried while the node's rate limit refuses it, and the pause between attempts.
const THROTTLED_MAX: Duration = Duration::from_secs(120);
const THROTTLED_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Upload<'a> {
    asking: &'a Asking,
    report: &'a Report,
    environment: String,
    /// Events with their line numbers.
    batch: Vec<(u64, Event)>,
    bytes: usize,
    pub(super) accepted: u64,
    pub(super) duplicate: u64,
}

impl<'a> Upload<'a> {
    pub(super) fn new(asking: &'a Asking, environment: &str, report: &'a Report) -> Self {
        Self {
            asking,
            report,
            environment: environment.into(),
            batch: Vec::new(),
            bytes: 0,
            accepted: 0,
            duplicate: 0,
        }
    }

    pub(super) async fn add(&mut self, line: u64, event: &Event) -> Result<(), Failure> {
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

    pub(super) async fn send(&mut self) -> Result<(), Failure> {
        let (lines, events): (Vec<u64>, Vec<Event>) = self.batch.drain(..).unzip();
        let post = ops::PostEvents::new(&self.environment, &build!(Events { events }));
        let deadline = tokio::time::Instant::now() + THROTTLED_MAX;
        let sent = loop {
            match self.asking.question(post.clone()).await {
                Err(failure)
                    if failure.refusal().status == 429
                        && tokio::time::Instant::now() < deadline =>
                {
                    tokio::time::sleep(THROTTLED_PAUSE).await
                }
                sent => break sent,
            }
        };
        let answer = sent.map_err(|failure| {
            failure.hint(format!(
                "{} were recorded. It is safe to import the file again.",
                counted(self.accepted as usize, "event")
            ))
        })?;
        let taken = answer.into_inner();
        for (line, result) in lines.into_iter().zip(taken.results) {
            if let Some(why) = result.detail {
                self.report.reject(line, &why);
            }
        }
        self.accepted += taken.accepted;
        self.duplicate += taken.duplicate;
        self.bytes = 0;
        Ok(())
    }
}
