//! Produces events to a Kafka topic, with acks=all and the event id as the key.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use pennon_raft_store::exposures::Event;
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use serde::Deserialize;
use tokio::sync::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::SinkError;
use crate::outbound;

/// Half of a broker's default `message.max.bytes`.
const BATCH_BYTES_MAX: usize = 512 << 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Config {
    brokers: Vec<String>,
    topic: String,
    #[serde(default)]
    tls: bool,
    ca_file: Option<PathBuf>,
    user: Option<String>,
    password_file: Option<PathBuf>,
    #[serde(default)]
    mechanism: Mechanism,
}

#[derive(Default, Deserialize)]
enum Mechanism {
    #[default]
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    Scram256,
    #[serde(rename = "SCRAM-SHA-512")]
    Scram512,
}

pub(super) struct Kafka {
    config: Config,
    /// Empty until connected, and after a failure.
    partitions: Mutex<Vec<PartitionClient>>,
}

impl Config {
    pub(super) fn open(self) -> Result<Kafka, SinkError> {
        if self.brokers.is_empty() {
            return Err("brokers must list at least one host:port".into());
        }
        if self.user.is_some() != self.password_file.is_some() {
            return Err("user and password-file must be set together".into());
        }
        self.builder()?;
        Ok(Kafka {
            config: self,
            partitions: Mutex::default(),
        })
    }

    fn builder(&self) -> Result<ClientBuilder, SinkError> {
        // The sender retries, and reports the error meanwhile.
        let backoff = BackoffConfig {
            deadline: Some(Duration::from_millis(200)),
            ..BackoffConfig::default()
        };
        let mut builder = ClientBuilder::new(self.brokers.clone())
            .client_id("pennon")
            .backoff_config(backoff);
        if self.tls || self.ca_file.is_some() {
            builder = builder.tls_config(Arc::new(outbound::tls(self.ca_file.as_ref())?));
        }
        let Some(user) = &self.user else {
            return Ok(builder);
        };
        let credentials = Credentials::new(
            user.clone(),
            outbound::password(self.password_file.as_ref())?,
        );
        Ok(builder.sasl_config(match self.mechanism {
            Mechanism::Plain => SaslConfig::Plain(credentials),
            Mechanism::Scram256 => SaslConfig::ScramSha256(credentials),
            Mechanism::Scram512 => SaslConfig::ScramSha512(credentials),
        }))
    }

    async fn connect(&self) -> Result<Vec<PartitionClient>, SinkError> {
        let client = self.builder()?.build().await?;
        let topic = client
            .list_topics()
            .await?
            .into_iter()
            .find(|topic| topic.name == self.topic && !topic.partitions.is_empty());
        let topic = topic.ok_or_else(|| {
            format!(
                "topic {:?} was not found; create it, or grant access to it",
                self.topic
            )
        })?;
        Ok(try_join_all(topic.partitions.into_iter().map(|partition| {
            client.partition_client(self.topic.clone(), partition, UnknownTopicHandling::Error)
        }))
        .await?)
    }
}

impl Kafka {
    /// Records carry the time of sending, since brokers expire them by it. The event's time is in the value.
    pub(super) async fn send(&self, events: &[Event], now_ms: u64) -> Result<(), SinkError> {
        let mut kept = self.partitions.lock().await;
        let partitions = match kept.is_empty() {
            true => self.config.connect().await?,
            false => std::mem::take(&mut *kept),
        };
        let timestamp = DateTime::from_timestamp_millis(now_ms as i64).unwrap_or_default();
        let mut batches = vec![Vec::new(); partitions.len()];
        for event in events {
            let key = event.sent_id().as_bytes();
            let record = Record {
                key: Some(key.into()),
                value: Some(super::line(event).into()),
                headers: BTreeMap::new(),
                timestamp,
            };
            batches[(xxh3_64(key) % partitions.len() as u64) as usize].push(record);
        }
        try_join_all(
            batches
                .into_iter()
                .enumerate()
                .map(|(at, records)| produce(&partitions[at], records)),
        )
        .await?;
        *kept = partitions;
        Ok(())
    }
}

async fn produce(partition: &PartitionClient, records: Vec<Record>) -> Result<(), SinkError> {
    let largest = records
        .iter()
        .map(Record::approximate_size)
        .max()
        .unwrap_or(1);
    for batch in records.chunks((BATCH_BYTES_MAX / largest).max(1)) {
        partition
            .produce(batch.to_vec(), Compression::NoCompression)
            .await?;
    }
    Ok(())
}
