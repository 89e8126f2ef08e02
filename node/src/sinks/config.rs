//! The sinks file. It is local to a node, so neither destinations nor credentials enter the replicated state.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;

use super::{Destination, Sink, clickhouse, file, kafka};
use crate::outbound::toml_error;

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
    Kafka(kafka::Config),
    File(file::Directory),
}

/// Reads a sinks file and the files that it names. Errors never quote a line, which could hold a misplaced password.
pub(crate) fn read(path: &Path) -> Result<Vec<Sink>, String> {
    let text = pennon_client::read_text(path).map_err(|why| why.to_string())?;
    let entries: BTreeMap<String, Entry> =
        toml::from_str(&text).map_err(|why: toml::de::Error| {
            match why.message().contains("struct Entry") {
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
                Kind::Kafka(config) => config.open().map(|one| Destination::Kafka(one.into())),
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
