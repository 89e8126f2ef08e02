//! The last keys of each source, in the data directory.
//!
//! A file is a JSON Web Key Set with the further field `fetched_ms`. Its name is a hash of the issuer and of where the keys come from.

use std::io;
use std::sync::Arc;

use openidconnect::core::CoreJsonWebKeySet;
use pennon_cluster::clock::Clock;
use pennon_evaluator::SecretHash;
use pennon_raft_store::disk::{Disk, Open, read_whole};
use pennon_raft_store::raft::Blocking;
use pennon_raft_store::values::IssuerKeys;
use serde::Deserialize;
use serde_json::Value;

use super::config::{KeyPlace, KeySource};

const DIRECTORY: &str = IssuerKeys::DIRECTORY;
const LEN_MAX: u64 = 2 << 20;

#[derive(Clone)]
pub(crate) struct SavedKeys {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) blocking: Blocking,
    /// Dates each fetch.
    pub(crate) clock: Arc<dyn Clock>,
}

fn name(source: &KeySource) -> String {
    let place = match &source.place {
        KeyPlace::File(path) => path.to_string_lossy(),
        KeyPlace::Url(url) | KeyPlace::Discovery(url) => url.as_str().into(),
    };
    // Clusters can share a URL too, and differ only in their CA.
    let authority = source.ca_file.clone().unwrap_or_default();
    let text = format!("{}\n{place}\n{}", source.issuer, authority.display());
    format!("{}.json", SecretHash::of(&text))
}

impl SavedKeys {
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let disk = self.disk.clone();
        self.blocking.run(move || work(&*disk)).await?
    }

    /// The keys, and when they were fetched. Empty if none were saved. A damaged file is logged, and the next fetch replaces it.
    pub(super) async fn load(&self, source: &KeySource) -> (CoreJsonWebKeySet, u64) {
        let path = format!("{DIRECTORY}/{}", name(source));
        let loaded = self.run(move |disk| {
            let bytes = read_whole(&*disk.open(&path, Open::Existing)?, LEN_MAX)?;
            let saved: Value = serde_json::from_slice(&bytes)?;
            Ok((
                CoreJsonWebKeySet::deserialize(&saved)?,
                u64::deserialize(&saved["fetched_ms"])?,
            ))
        });
        loaded.await.unwrap_or_else(|why| {
            if why.kind() != io::ErrorKind::NotFound {
                tracing::warn!(
                    issuer = source.issuer,
                    "cannot read the saved keys of workloads: {why}"
                );
            }
            Default::default()
        })
    }

    /// Returns whether they are durable. A failure is logged.
    pub(super) async fn store(
        &self,
        source: &KeySource,
        keys: &CoreJsonWebKeySet,
        fetched_ms: u64,
    ) -> bool {
        let path = format!("{DIRECTORY}/{}", name(source));
        let text = serde_json::json!({"keys": keys.keys(), "fetched_ms": fetched_ms}).to_string();
        let stored = self.run(move |disk| {
            disk.create_dir_all(DIRECTORY)?;
            disk.sync_dir("")?;
            let temporary = format!("{path}.new");
            let file = disk.open(&temporary, Open::CreateOrOpen)?;
            file.set_len(0)?;
            file.write_at(text.as_bytes(), 0)?;
            file.sync_all()?;
            disk.rename(&temporary, &path)?;
            disk.sync_dir(DIRECTORY)
        });
        let logged = |why: &io::Error| {
            tracing::warn!(
                issuer = source.issuer,
                "cannot save the keys of workloads, so a restart needs the issuer: {why}"
            );
        };
        stored.await.inspect_err(logged).is_ok()
    }

    /// Removes the keys of all other sources. If such an entry came back, they might have been withdrawn meanwhile.
    pub(super) async fn retain<'a>(&self, sources: impl Iterator<Item = &'a KeySource>) {
        let kept = Vec::from_iter(sources.map(name));
        let removed = self.run(move |disk| {
            let mut names = disk.list(DIRECTORY)?;
            names.retain(|one| !kept.iter().any(|name| one.starts_with(name)));
            names
                .iter()
                .try_for_each(|name| disk.remove(&format!("{DIRECTORY}/{name}")))
        });
        if let Err(why) = removed.await
            && why.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!("cannot remove the saved keys of former workloads: {why}");
        }
    }
}
