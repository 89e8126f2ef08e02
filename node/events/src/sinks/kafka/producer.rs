//! Sends through librdkafka, which keeps one connection per broker and counts a throttled success as delivered.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use pennon_raft_store::exposures::Event;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use rdkafka::{ClientConfig, ClientContext};
use tokio::task::spawn_blocking;

use super::{Config, batches};
use crate::sinks::{SinkError, line};

const CONNECT_MAX: Duration = Duration::from_secs(10);
/// A connection counts the partitions once, so it is replaced after this time.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(60);

const PROPERTIES: [(&str, &str); 6] = [
    ("client.id", "pennon"),
    ("acks", "all"),
    ("allow.auto.create.topics", "false"),
    // Half of a broker's default `message.max.bytes`.
    ("batch.size", "524288"),
    // With the time to connect, this is within the limit of an attempt.
    ("message.timeout.ms", "45000"),
    ("enable.metrics.push", "false"),
];

pub(in crate::sinks) struct Kafka {
    config: Config,
    /// `None` until connected, and after a failure.
    connection: tokio::sync::Mutex<Option<Connection>>,
    batch_len: AtomicUsize,
}

struct Connection {
    producer: FutureProducer<LastError>,
    last_error: LastError,
    topic: String,
    partitions: usize,
    opened: Instant,
}

/// A request only times out. librdkafka reports the cause separately, such as a wrong password.
#[derive(Clone, Default)]
struct LastError(Arc<Mutex<Option<String>>>);

impl ClientContext for LastError {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!(facility, "librdkafka: {message}");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        if error.rdkafka_error_code() != Some(RDKafkaErrorCode::AllBrokersDown) {
            // The rest differs with each attempt, and the delivery loop logs each new text.
            let reason = reason.split(" (after ").next().map(Into::into);
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = reason;
        }
    }
}

impl LastError {
    fn explain(&self, error: &KafkaError) -> SinkError {
        match self.0.lock().unwrap_or_else(PoisonError::into_inner).take() {
            Some(reason) => format!("{reason}; {error}").into(),
            None => error.to_string().into(),
        }
    }
}

impl Config {
    pub(in crate::sinks) fn open(self) -> Result<Kafka, SinkError> {
        // Without brokers, this checks the certificates and connects to nothing.
        let mut client = self.client()?;
        create(client.remove("bootstrap.servers"), LastError::default()).map(drop)?;
        Ok(Kafka {
            config: self,
            connection: tokio::sync::Mutex::default(),
            batch_len: AtomicUsize::new(batches::LEN_MIN),
        })
    }

    fn client(&self) -> Result<ClientConfig, SinkError> {
        let mut client = ClientConfig::new();
        for (name, value) in PROPERTIES {
            client.set(name, value);
        }
        for (name, value) in self.properties()? {
            client.set(name, value);
        }
        Ok(client)
    }

    /// Blocks.
    fn connect(self) -> Result<Connection, SinkError> {
        let last_error = LastError::default();
        let producer = create(&self.client()?, last_error.clone())?;
        let topic = self.topic;
        let metadata = producer
            .client()
            .fetch_metadata(Some(&topic), CONNECT_MAX)
            .map_err(|why| last_error.explain(&why))?;
        let partitions = metadata.topics().first().map(|one| one.partitions().len());
        let partitions = partitions.filter(|count| *count > 0).ok_or_else(|| {
            format!("topic {topic:?} was not found; create it, or grant access to it")
        })?;
        Ok(Connection {
            producer,
            last_error,
            topic,
            partitions,
            opened: Instant::now(),
        })
    }
}

fn create(
    client: &ClientConfig,
    last_error: LastError,
) -> Result<FutureProducer<LastError>, SinkError> {
    client
        .create_with_context(last_error)
        .map_err(|why| match why {
            // Its text has the value, which can be a secret.
            KafkaError::ClientConfig(_, _, name, _) => format!("invalid value for {name}").into(),
            why => why.to_string().into(),
        })
}

impl Kafka {
    /// How many events the next call of [`Kafka::send`] should have.
    pub(in crate::sinks) fn batch_len(&self) -> usize {
        self.batch_len.load(Ordering::Relaxed)
    }

    /// Returns the events that the topic can never accept for their size. All others are stored.
    pub(in crate::sinks) async fn send<'a>(
        &self,
        events: &'a [Event],
        now_ms: u64,
    ) -> Result<Vec<&'a Event>, SinkError> {
        let mut kept = self.connection.lock().await;
        if let Some(old) = kept.take_if(|one| one.opened.elapsed() >= CONNECTION_AGE_MAX) {
            spawn_blocking(|| drop(old)).await?;
        }
        let connection = match &mut *kept {
            Some(connection) => &*connection,
            empty => {
                let config = self.config.clone();
                empty.insert(spawn_blocking(|| config.connect()).await??)
            }
        };
        let len = self.batch_len();
        // This stays if the attempt fails or is cancelled.
        let reduced = batches::next_len(len, events.len(), Duration::MAX);
        self.batch_len.store(reduced, Ordering::Relaxed);
        let started = Instant::now();
        let sent = batches::split_until_accepted(Vec::from_iter(events), |group| {
            connection.produce(group, now_ms)
        })
        .await;
        if sent.is_ok() {
            let next = batches::next_len(len, events.len(), started.elapsed());
            self.batch_len.store(next, Ordering::Relaxed);
        } else {
            // The next connection reads the credentials and partitions again. Closing blocks.
            let failed = kept.take();
            spawn_blocking(|| drop(failed));
        }
        sent
    }
}

impl Connection {
    /// Returns the events whose batch was too large.
    async fn produce<'a>(
        &self,
        events: Vec<&'a Event>,
        now_ms: u64,
    ) -> Result<Vec<&'a Event>, SinkError> {
        let lines = Vec::from_iter(events.iter().map(|event| line(event)));
        let mut deliveries = Vec::new();
        for (event, line) in events.into_iter().zip(&lines) {
            // Records carry the time of sending, since brokers expire them by it. The event's time is in the value.
            let record = FutureRecord::to(&self.topic)
                .partition(batches::partition(event.sent_id(), self.partitions))
                .key(event.sent_id())
                .payload(line)
                .timestamp(now_ms as i64);
            let delivery = self.producer.send_result(record).map_err(|(why, _)| why)?;
            deliveries.push((event, delivery));
        }
        let mut rejected = Vec::new();
        for (event, delivery) in deliveries {
            let Err((why, _)) = delivery.await? else {
                continue;
            };
            match why.rdkafka_error_code() {
                Some(
                    RDKafkaErrorCode::MessageSizeTooLarge | RDKafkaErrorCode::MessageBatchTooLarge,
                ) => rejected.push(event),
                _ => return Err(self.last_error.explain(&why)),
            }
        }
        Ok(rejected)
    }
}
