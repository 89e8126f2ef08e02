//! The sinks file. It is local to a node, so neither destinations nor credentials enter the replicated state.

use std::collections::BTreeMap;
use std::path::Path;

use pennon_cluster::outbound::toml_error;
use serde::Deserialize;

use super::{Destination, Sink, clickhouse, file};

#[cfg(not(feature = "kafka"))]
const NO_KAFKA: &str =
    "this build has no Kafka sink; use a release, or build with --features kafka";

#[derive(Deserialize)]
struct Entry {
    environments: Option<Vec<String>>,
    #[serde(flatten)]
    kind: Kind,
}

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Kind {
    Clickhouse(clickhouse::Config),
    #[cfg(feature = "kafka")]
    Kafka(super::kafka::Config),
    #[cfg(not(feature = "kafka"))]
    Kafka {},
    File(file::Directory),
}

/// Whether an error is about a top-level value that is not a table.
fn is_outside_a_table(text: &str, error: &toml::de::Error) -> bool {
    toml::de::DeTable::parse(text).is_ok_and(|file| {
        let mut values = file.get_ref().values();
        values.any(|value| !value.get_ref().is_table() && error.span() == Some(value.span()))
    })
}

/// Reads a sinks file and the files that it names. Errors never quote a line, which could hold a misplaced password.
pub fn read(path: &Path) -> Result<Vec<Sink>, String> {
    let text = pennon_client::read_text(path).map_err(|why| why.to_string())?;
    let entries: BTreeMap<String, Entry> =
        toml::from_str(&text).map_err(|why: toml::de::Error| {
            match is_outside_a_table(&text, &why) {
                true => toml_error(
                    &text,
                    &why,
                    "expected a table per sink, such as [warehouse]",
                ),
                false => toml_error(&text, &why, why.message()),
            }
        })?;
    entries
        .into_iter()
        .map(|(name, Entry { environments, kind })| {
            pennon_evaluator::FlagKey::try_from(name.as_str())
                .map_err(|why| format!("sink name: {why}"))?;
            let destination = match kind {
                Kind::Clickhouse(config) => {
                    config.open().map(|one| Destination::ClickHouse(one.into()))
                }
                #[cfg(feature = "kafka")]
                Kind::Kafka(config) => config.open().map(|one| Destination::Kafka(one.into())),
                #[cfg(not(feature = "kafka"))]
                Kind::Kafka {} => Err(NO_KAFKA.into()),
                Kind::File(directory) => Ok(Destination::File(directory)),
            };
            let destination = destination.map_err(|why| format!("[{name}]: {why}"))?;
            Ok(Sink {
                name,
                environments,
                destination,
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kafka_sink_opens_or_names_the_feature_that_it_needs() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "[stream]\ntype = 'kafka'\nbrokers = ['127.0.0.1:1']\ntopic = 'events'";
        std::fs::write(&file, text).unwrap();
        let found = read(file.path()).map(|sinks| sinks.len());
        #[cfg(feature = "kafka")]
        assert_eq!(found, Ok(1));
        #[cfg(not(feature = "kafka"))]
        assert_eq!(found, Err(format!("[stream]: {NO_KAFKA}")));
    }
}
