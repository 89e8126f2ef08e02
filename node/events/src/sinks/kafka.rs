//! Produces events to a Kafka topic, with acks=all and the event id as the key.
//!
//! Only the producer needs librdkafka, so the rest is also tested without the `kafka` feature.

mod batches;
mod config;
#[cfg(feature = "kafka")]
mod producer;

#[cfg(feature = "kafka")]
pub(super) use {config::Config, producer::Kafka};
