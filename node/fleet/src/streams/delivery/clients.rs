//! Combines what the members know of each client.
//!
//! A key with an instance is one process, so its newest receipt counts wherever it arrived. A plain
//! client id may have been reused, so a stream is credited only with receipts that can be its own.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::Version;

use super::Heard;
use crate::protocol::clients::ClientKey;

/// What the members together say of one client.
pub(super) struct Known {
    pub(super) version: Version,
    pub(super) unreadable: Version,
    pub(super) connected: bool,
    pub(super) seen_ms: u64,
    pub(super) node: String,
}

/// What one member says.
struct Sighting<'a> {
    node: &'a str,
    version: Version,
    unreadable: Version,
    connected: bool,
    seen_ms: u64,
    /// `seen_ms` on this node's clock; members answer at different times.
    seen_at: i128,
    /// Whether the receipt came without a stream, so that it may belong to one elsewhere.
    is_detached: bool,
}

pub(super) fn combine_reports(heard: &[Heard]) -> BTreeMap<ClientKey, Known> {
    let mut sightings: BTreeMap<&ClientKey, Vec<Sighting<'_>>> = BTreeMap::new();
    for member in heard {
        let sighting = |version, connected: bool, seen_ms| Sighting {
            node: &member.name,
            version,
            unreadable: Version::ZERO,
            connected,
            seen_ms,
            seen_at: member.at.as_millis() as i128 - i128::from(seen_ms),
            is_detached: !connected,
        };
        for said in member.said.iter().flat_map(|said| &said.count.clients) {
            let mut seen = sighting(said.version, said.connected, said.seen_ms);
            seen.unreadable = said.unreadable;
            seen.is_detached &= !said.has_ended;
            sightings.entry(&said.key).or_default().push(seen);
        }
        for key in &member.lost.present.clients {
            sightings.entry(key).or_default().push(sighting(
                Version::ZERO,
                false,
                member.lost.noticed_ms,
            ));
        }
    }
    let combined = sightings
        .into_iter()
        .filter_map(|(key, all)| Some((key.clone(), combine(key, &all)?)));
    let mut by_key: BTreeMap<ClientKey, Known> = combined.collect();
    // A client leaves its plain id with requests made beside its stream.
    let streaming = by_key.iter().filter(|(_, known)| known.connected);
    let streaming: BTreeSet<String> = streaming.map(|(key, _)| key.id().to_owned()).collect();
    by_key.retain(|key, known| {
        known.connected || key.has_instance() || !streaming.contains(key.id())
    });
    by_key
}

fn combine(key: &ClientKey, all: &[Sighting<'_>]) -> Option<Known> {
    let current = all.iter().max_by_key(|one| (one.connected, one.seen_at))?;
    let credited = |stream: &Sighting<'_>| {
        let later = all
            .iter()
            .filter(|one| one.is_detached && one.seen_at >= stream.seen_at);
        later
            .map(|one| one.version)
            .fold(stream.version, Version::max)
    };
    let version = match key.has_instance() {
        true => all.iter().map(|one| one.version).max(),
        false => all.iter().filter(|one| one.connected).map(credited).min(),
    };
    Some(Known {
        version: version.unwrap_or(current.version),
        unreadable: all.iter().map(|one| one.unreadable).max()?,
        connected: current.connected,
        seen_ms: all.iter().map(|one| one.seen_ms).min()?,
        node: current.node.to_owned(),
    })
}
