//! Clients as nodes report them to each other.
//!
//! The messages have a fixed layout, so some facts are encoded as markers inside other fields. Only
//! this module writes or reads a marker.

use std::cmp::Ordering;
use std::sync::Arc;

use pennon_evaluator::Version;
use serde::{Deserialize, Serialize};

use super::messages::Present;

/// Joins a client id and its instance.
const INSTANCE_SEPARATOR: char = '\u{1f}';
/// Ends the instance of a process. Without it, a member of the previous release sees a second client, too old for some flags.
const PROCESS_MARK: char = '\u{1e}';
/// The `seen_ms` of a second entry for one client. For a key with an instance it carries
/// [`ClientReport::unreadable`]; otherwise it marks an ended stream.
const SECOND_ENTRY: u64 = u64::MAX;

/// What a client's receipts are kept under.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClientKey {
    id: Arc<str>,
    instance: Option<Arc<str>>,
    /// Whether it is written with [`PROCESS_MARK`]. This is no part of the identity: a key that was read keeps its bytes.
    #[serde(rename = "reads_format_2")]
    is_marked: bool,
}

impl Ord for ClientKey {
    fn cmp(&self, other: &Self) -> Ordering {
        (&self.id, &self.instance).cmp(&(&other.id, &other.instance))
    }
}

impl PartialOrd for ClientKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ClientKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ClientKey {}

impl ClientKey {
    /// The same for a process's stream and its reports.
    pub fn process_id(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(format!("{} {:?}", self.id(), self.instance).as_bytes())
    }

    /// Replaces marker characters in the client's text with U+FFFD.
    pub fn new(id: &str, instance: Option<&str>) -> Self {
        let escaped = |text: &str| {
            text.replace([INSTANCE_SEPARATOR, PROCESS_MARK], "\u{fffd}")
                .into()
        };
        Self {
            id: escaped(id),
            instance: instance.map(escaped),
            is_marked: instance.is_some(),
        }
    }

    /// The key of a client that gave only its id.
    pub fn plain(id: &str) -> Self {
        Self::new(id, None)
    }

    /// The key that stands for all processes of a service that use one token.
    pub fn service(name: &str, token_id: &str) -> Self {
        Self::unmarked(name, token_id)
    }

    fn unmarked(id: &str, instance: &str) -> Self {
        Self {
            is_marked: false,
            ..Self::new(id, Some(instance))
        }
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Whether it stands for exactly one process. Otherwise every stream or poll may be a new one.
    pub fn has_instance(&self) -> bool {
        self.instance.is_some()
    }

    pub(super) fn encode(&self) -> String {
        let Some(instance) = &self.instance else {
            return self.id.to_string();
        };
        let mut text = format!("{}{INSTANCE_SEPARATOR}{instance}", self.id);
        if self.is_marked {
            text.push(PROCESS_MARK);
        }
        text
    }

    fn decode(text: &str) -> Self {
        let Some((id, instance)) = text.rsplit_once(INSTANCE_SEPARATOR) else {
            return Self::plain(text);
        };
        match instance.strip_suffix(PROCESS_MARK) {
            Some(instance) => Self::new(id, Some(instance)),
            None => Self::unmarked(id, instance),
        }
    }
}

/// What one node knows of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientReport {
    pub key: ClientKey,
    /// The version that it acknowledged last; 0 if it never did.
    pub version: Version,
    /// Whether it has a stream from this node.
    pub connected: bool,
    /// The time since it was last heard of.
    pub seen_ms: u64,
    /// Whether the receipt is of an ended stream without an instance, so that it must not be
    /// credited to a stream elsewhere.
    pub has_ended: bool,
    /// The newest version that it applied but could not fully evaluate, or 0. Only for a key with an instance.
    pub unreadable: Version,
}

/// What one node knows of an environment's clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    #[serde(serialize_with = "encode_clients", deserialize_with = "decode_clients")]
    pub clients: Vec<ClientReport>,
    /// Streams without a name.
    pub unnamed: u64,
    /// The time since any other client was last served, if one ever was.
    pub untracked_ms: Option<u64>,
    /// The greatest staleness bound that a client of this node may still use.
    pub bound_ms: u64,
    /// How long ago a client that runs on demand was last served. It travels in the tail of a tally.
    #[serde(skip)]
    pub on_demand_ms: Option<u64>,
    /// As `untracked_ms`, without the polls of unnamed clients. It travels in the tail of a tally.
    #[serde(skip)]
    pub untracked_stream_ms: Option<u64>,
}

/// A client in a message.
#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    /// The encoded key.
    id: String,
    version: Version,
    connected: bool,
    seen_ms: u64,
}

fn encode_clients<S: serde::Serializer>(
    clients: &[ClientReport],
    to: S,
) -> Result<S::Ok, S::Error> {
    let mut entries = Vec::with_capacity(clients.len());
    for client in clients {
        let entry = Entry {
            id: client.key.encode(),
            version: client.version,
            connected: client.connected,
            seen_ms: client.seen_ms,
        };
        let is_marked = client.has_ended || client.unreadable > client.version;
        let marker = is_marked.then(|| Entry {
            seen_ms: SECOND_ENTRY,
            version: client.version.max(client.unreadable),
            connected: false,
            ..entry.clone()
        });
        entries.push(entry);
        entries.extend(marker);
    }
    entries.serialize(to)
}

fn decode_clients<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> Result<Vec<ClientReport>, D::Error> {
    let mut clients: Vec<ClientReport> = Vec::new();
    for entry in Vec::<Entry>::deserialize(from)? {
        match clients.last_mut() {
            Some(marked) if entry.seen_ms == SECOND_ENTRY => match marked.key.has_instance() {
                true => marked.unreadable = entry.version,
                false => marked.has_ended = true,
            },
            _ => clients.push(ClientReport {
                key: ClientKey::decode(&entry.id),
                version: entry.version,
                connected: entry.connected,
                seen_ms: entry.seen_ms,
                has_ended: false,
                unreadable: Version::ZERO,
            }),
        }
    }
    Ok(clients)
}

/// The clients that stream from one node in an environment; see [`Present`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Present", into = "Present")]
pub struct ClientList {
    pub clients: Vec<ClientKey>,
    pub bound_ms: u64,
}

impl From<Present> for ClientList {
    fn from(present: Present) -> Self {
        let keys = present.clients.iter().map(|key| ClientKey::decode(key));
        Self {
            clients: keys.collect(),
            bound_ms: present.bound_ms,
        }
    }
}

impl From<ClientList> for Present {
    fn from(list: ClientList) -> Self {
        let keys = list.clients.iter().map(ClientKey::encode);
        Self {
            clients: keys.collect(),
            bound_ms: list.bound_ms,
        }
    }
}
