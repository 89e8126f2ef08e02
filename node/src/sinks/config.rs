//! The sinks file. It is local to a node, so neither destinations nor credentials enter the replicated state.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;

use super::{Destination, Sink, SinkError, clickhouse, file, kafka};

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
            let line = text
                .bytes()
                .take(why.span().unwrap_or_default().start)
                .filter(|byte| *byte == b'\n')
                .count()
                + 1;
            match why.message().contains("struct Entry") {
                true => format!("line {line}: expected a table per sink, such as [warehouse]"),
                false => format!("line {line}: {}", why.message()),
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

fn read_text(path: &Path) -> Result<String, SinkError> {
    Ok(pennon_client::read_text(path)
        .map_err(|why| format!("cannot read {}: {why}", path.display()))?)
}

/// Reads a password. It is read for each connection, so it can be rotated without a restart.
pub(super) fn password(file: Option<&PathBuf>) -> Result<String, SinkError> {
    Ok(file
        .map(|path| read_text(path))
        .transpose()?
        .unwrap_or_default()
        .trim()
        .to_owned())
}

/// Trusts the certificates in a file, or else those of the system.
pub(super) fn tls(ca_file: Option<&PathBuf>) -> Result<ClientConfig, SinkError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match ca_file {
        Some(path) => {
            CertificateDer::pem_slice_iter(read_text(path)?.as_bytes()).collect::<Result<_, _>>()?
        }
        None => rustls_native_certs::load_native_certs().certs,
    });
    if roots.is_empty() && ca_file.is_some() {
        return Err("ca-file contains no certificate".into());
    }
    let builder =
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    Ok(builder
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth())
}
