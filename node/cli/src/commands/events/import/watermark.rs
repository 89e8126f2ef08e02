//! `--complete-until`: advances the watermarks of a file's outcomes.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use pennon_client::api::ops;
use pennon_editing::time::Direction;
use pennon_raft_store::command::Kind;
use pennon_raft_store::values::Watermark;
use serde_json::json;

use super::reader::ReadOptions;
use super::report::{Report, quoted};
use crate::failure::Failure;
use crate::remote::connection::{CliContext, decode};

pub(super) struct Advance<'a> {
    context: &'a CliContext,
    environment: &'a str,
    until: Timestamp,
    stored: BTreeMap<String, Watermark>,
}

impl<'a> Advance<'a> {
    /// Finds a wrong time or token before any event is sent.
    pub(super) async fn prepare(
        context: &'a CliContext,
        environment: &'a str,
        text: &str,
        options: &ReadOptions,
    ) -> Result<Self, Failure> {
        let now = Timestamp::now();
        let until =
            super::time::instant(text.trim(), options.timezone.as_ref(), options.date_order)
                .or_else(|why| {
                    pennon_editing::time::parse(text, now, Direction::Past).map_err(|_| why)
                })
                .map_err(|why| {
                    Failure::usage(format!("--complete-until {} {why}", quoted(text)))
                })?;
        if until > now {
            return Err(Failure::usage(format!(
                "--complete-until {until} is in the future"
            )));
        }
        let listed = context
            .list(Kind::Watermark, Some(environment))
            .await
            .map_err(|failure| {
                failure.hint(
                    "--complete-until needs a writer token for this environment, \
                     and upgraded nodes.",
                )
            })?;
        let mut stored = BTreeMap::new();
        for item in listed.into_inner().items {
            stored.insert(item.key, decode(&item.value)?);
        }
        Ok(Self {
            context,
            environment,
            until,
            stored,
        })
    }

    /// Call once every row is recorded.
    pub(super) async fn commit(
        self,
        names: &BTreeSet<String>,
        report: &Report,
    ) -> Result<(), Failure> {
        let (mut changes, mut notes) = (Vec::new(), Vec::new());
        for name in names {
            match self.stored.get(name) {
                Some(stored) if stored.time_ms() as i64 >= self.until.as_millisecond() => {
                    notes.push(format!(
                        "{name} was already complete until {}",
                        stored.complete_until
                    ));
                }
                _ => {
                    changes.push(json!({
                        "op": "put", "kind": Kind::Watermark.as_str(),
                        "environment": self.environment, "key": name,
                        "value": {"complete_until": self.until.to_string()},
                    }));
                    notes.push(format!("{name} is complete until {}", self.until));
                }
            }
        }
        if !changes.is_empty() {
            self.context
                .call(ops::PostChanges::new(&json!(changes)))
                .await
                .map_err(|failure| {
                    failure.hint(
                        "The events were recorded, but --complete-until failed. \
                         It is safe to import the file again.",
                    )
                })?;
        }
        notes.iter().for_each(|note| report.note(note));
        Ok(())
    }
}
