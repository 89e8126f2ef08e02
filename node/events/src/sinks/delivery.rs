//! Sends one batch from a sink's checkpoint, and advances the checkpoint once the destination has acknowledged it.

use std::sync::Arc;

use pennon_analysis::erased::Erased;
use pennon_raft_store::exposures::{Checkpoint, Event, Exposures, Select};
use pennon_raft_store::raft::Blocking;

use super::{BATCH_LEN, Destination, Sink, SinkError};

/// What sending needs to know of the node.
pub(super) struct Delivery {
    pub(super) blocking: Blocking,
    pub(super) node: u64,
    pub(super) voters: Vec<u64>,
    pub(super) now_ms: u64,
    /// The generation up to which this node has just learned from its peers what it missed.
    pub(super) informed: Option<u64>,
    pub(super) erased: Erased,
}

impl Delivery {
    /// Returns whether more events are waiting.
    pub(super) async fn send(
        &self,
        sink: &Sink,
        store: &Arc<Exposures>,
        environment: &str,
    ) -> Result<bool, SinkError> {
        let ledger = sink.ledger(store, environment);
        let epoch = store.epoch(environment);
        let Checkpoint {
            sequence,
            cursor,
            mut lost_until_ms,
        } = ledger.checkpoint();
        let len = match &sink.destination {
            #[cfg(feature = "kafka")]
            Destination::Kafka(brokers) => brokers.batch_len(),
            _ => BATCH_LEN,
        };
        let read = {
            let store = store.clone();
            let environment = environment.to_owned();
            let after = cursor.clone();
            let voters = self.voters.clone();
            move || store.events(&environment, Select::All, &after, len, &voters)
        };
        let mut page = self.blocking.run(read).await??;
        if store.epoch(environment) != epoch {
            return Ok(true);
        }
        if let Some(generation) = self.informed {
            page.next.cover(generation);
        }
        // The gap is real whether or not the destination is up.
        if page.gap {
            ledger.unsent().set(1);
            ledger.last_gap_ms().set(self.now_ms);
        }
        let mut events = Vec::from_iter(page.events.into_iter().map(|(_, event)| event));
        events.retain(|event| !self.erased.hides(&event.subject_key, event.time_ms));
        let oversized = self.write(sink, events, epoch).await?;
        for event in &oversized {
            tracing::error!(
                sink = sink.name,
                environment,
                id = event.sent_id(),
                "skipped an event that exceeds the topic's max.message.bytes"
            );
            ledger.oversized().set(ledger.oversized().get() + 1);
        }
        if page.gap {
            tracing::error!(
                sink = sink.name,
                environment,
                "events were evicted before the sink received them"
            );
            lost_until_ms = Some(store.usage(environment).evicted_until_ms);
        }
        if !oversized.is_empty() {
            ledger.last_gap_ms().set(self.now_ms);
        }
        if page.next != cursor {
            let checkpoint = Checkpoint {
                sequence: sequence + 1,
                cursor: page.next,
                lost_until_ms,
            };
            store.set_checkpoint(&ledger.consumer(), &checkpoint);
        }
        Ok(page.more)
    }

    /// Returns the events that are too large for the destination.
    async fn write(
        &self,
        sink: &Sink,
        events: Vec<Event>,
        epoch: u64,
    ) -> Result<Vec<Event>, SinkError> {
        let Self { node, now_ms, .. } = *self;
        match &sink.destination {
            _ if events.is_empty() => {}
            Destination::ClickHouse(server) => server.send(events, epoch).await?,
            #[cfg(feature = "kafka")]
            Destination::Kafka(brokers) => {
                let oversized = brokers.send(&events, now_ms).await?;
                return Ok(oversized.into_iter().cloned().collect());
            }
            Destination::File(directory) => {
                let directory = directory.clone();
                self.blocking
                    .run(move || directory.append(&events, node, now_ms))
                    .await??;
            }
        }
        Ok(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use pennon_raft_store::values::Erasure;
    use tempfile::TempDir;

    use super::*;
    use crate::sinks::testing::{ENVIRONMENT, TIME_MS, add, evict_all, ledger, outcomes, store};

    /// A store with a file sink.
    struct Rig {
        folder: TempDir,
        store: Arc<Exposures>,
        sink: Sink,
        erased: Erased,
    }

    impl Rig {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let settings = serde_json::json!({"directory": folder.path().join("out")});
            let sink = Sink {
                name: "sink".into(),
                environments: None,
                destination: Destination::File(serde_json::from_value(settings).unwrap()),
            };
            Self {
                folder,
                store: store(),
                sink,
                erased: Erased::default(),
            }
        }

        async fn send(&self, now_ms: u64) -> Result<bool, SinkError> {
            let delivery = Delivery {
                blocking: Blocking::Inline,
                node: 1,
                voters: vec![1],
                now_ms,
                informed: None,
                erased: self.erased.clone(),
            };
            delivery.send(&self.sink, &self.store, ENVIRONMENT).await
        }

        fn delivered(&self) -> usize {
            let file = self.folder.path().join("out/events-1970-01-01-1.ndjson");
            fs::read_to_string(file).unwrap().lines().count()
        }
    }

    #[tokio::test]
    async fn a_backlog_is_sent_once_in_batches() {
        let rig = Rig::new();
        add(&rig.store, outcomes(0..BATCH_LEN + 1));
        for (more, delivered) in [
            (true, BATCH_LEN),
            (false, BATCH_LEN + 1),
            (false, BATCH_LEN + 1),
        ] {
            assert_eq!(rig.send(1).await.unwrap(), more);
            assert_eq!(rig.delivered(), delivered);
        }
    }

    #[tokio::test]
    async fn erased_events_are_not_sent_but_later_ones_are() {
        let mut rig = Rig::new();
        rig.erased
            .until_ms
            .insert(Erasure::hash("subject"), TIME_MS);
        let mut events = outcomes(0..3);
        events[2].time_ms += 1;
        add(&rig.store, events);
        rig.send(1).await.unwrap();
        assert_eq!(rig.delivered(), 1);
    }

    #[tokio::test]
    async fn a_failed_batch_is_sent_again() {
        let rig = Rig::new();
        add(&rig.store, outcomes(0..3));
        let obstacle = rig.folder.path().join("out");
        fs::write(&obstacle, "").unwrap();
        assert!(rig.send(1).await.is_err());
        fs::remove_file(obstacle).unwrap();
        rig.send(2).await.unwrap();
        assert_eq!(rig.delivered(), 3);
    }

    #[tokio::test]
    async fn every_gap_is_recorded_with_its_time() {
        let rig = Rig::new();
        for (ids, now_ms) in [(0..3, 100), (3..6, 200)] {
            add(&rig.store, outcomes(ids));
            evict_all(&rig.store);
            rig.send(now_ms).await.unwrap();
            rig.send(now_ms + 1).await.unwrap();
            assert_eq!(ledger(&rig.store).last_gap_ms().get(), now_ms);
        }
    }

    #[tokio::test]
    async fn a_gap_is_recorded_while_the_destination_is_down() {
        let rig = Rig::new();
        fs::write(rig.folder.path().join("out"), "").unwrap();
        add(&rig.store, outcomes(0..3));
        evict_all(&rig.store);
        add(&rig.store, outcomes(3..4));
        assert!(rig.send(100).await.is_err());
        assert_eq!(ledger(&rig.store).last_gap_ms().get(), 100);
    }

    #[tokio::test]
    async fn an_eviction_after_delivery_is_no_gap() {
        let rig = Rig::new();
        add(&rig.store, outcomes(0..3));
        rig.send(1).await.unwrap();
        evict_all(&rig.store);
        assert!(!rig.send(2).await.unwrap());
        assert_eq!(ledger(&rig.store).last_gap_ms().nonzero(), None);
    }
}
