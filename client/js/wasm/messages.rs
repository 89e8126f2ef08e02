//! The JSON between JavaScript and the module. `src/core.ts` has the same types.

use std::collections::BTreeMap;

use pennon_client_core::evaluation::StalePolicy;
use pennon_client_core::exposures::Exposures;
use pennon_client_core::session::Polling;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "camelCase")]
pub(crate) enum Message {
    /// Makes a client. Without `Connect` it is a test client.
    New {
        #[serde(default)]
        exposures: ExposureMode,
        #[serde(default, rename = "stalePolicy")]
        policy: Policy,
        capacity: Option<f64>,
    },
    /// Sets or replaces the connection.
    Connect {
        settings: Box<Options>,
    },
    /// Only asks for a reply.
    Status,
    /// Asks for the warning about lost events, whatever its rate limit.
    LogLosses,
    /// The same, and asks how many were lost since the last such message.
    TakeLost,
    Pin {
        pin: u32,
    },
    Unpin {
        pin: u32,
    },
    /// Replaces the flags of a test client.
    SetFlags {
        flags: BTreeMap<String, TestFlag>,
        /// The flags of the snapshot file to hide.
        removed: Vec<String>,
        version: u64,
        stale: bool,
    },
    /// The payload is the snapshot file of a test client.
    LoadSnapshot,
    /// Asks for the reads of a test client.
    Reads,
    /// Something for the connection.
    Io {
        event: Io,
        /// New randomness, for the ids of the events that this message takes from the queue.
        random: Option<[u8; 16]>,
    },
}

#[derive(Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub(crate) enum Io {
    /// The payload is a cache file.
    Cache,
    /// The payload is a snapshot to start from.
    Bootstrap,
    Start,
    Tick,
    /// On demand: polls if that is due.
    Poll,
    /// On demand: continues a flush.
    Upload,
    Flush,
    /// Sends all counts now.
    Report,
    Close,
    /// The process is about to end by itself. Says goodbye, but the client goes on in case it does not.
    Leave,
    /// Gives up on the events that are left.
    Abandon,
    /// The token file has changed.
    Token {
        token: String,
    },
    Saved {
        done: bool,
    },
    /// TCP is connected.
    Reached {
        id: u32,
    },
    /// The request is about to be written.
    Requested {
        id: u32,
    },
    Head {
        id: u32,
        status: u16,
        headers: Vec<String>,
    },
    /// The payload is a piece of the response body.
    Data {
        id: u32,
    },
    End {
        id: u32,
    },
    Failed {
        id: u32,
        message: String,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Options {
    pub(crate) urls: Vec<String>,
    #[serde(default)]
    pub(crate) fallback_urls: Vec<String>,
    pub(crate) environment: Option<String>,
    pub(crate) application: Option<String>,
    pub(crate) token: Option<String>,
    pub(crate) client_id: String,
    pub(crate) service: Option<String>,
    pub(crate) service_version: Option<String>,
    /// The value of `OTEL_RESOURCE_ATTRIBUTES`.
    pub(crate) resource_attributes: Option<String>,
    pub(crate) host: Option<String>,
    pub(crate) staleness_max_ms: Option<f64>,
    #[serde(default)]
    pub(crate) polling: PollingMode,
    /// Whether only `Poll`, `Flush` and `Upload` may start requests.
    #[serde(default)]
    pub(crate) edge: bool,
    #[serde(default)]
    pub(crate) on_demand: bool,
    pub(crate) live_review: Option<bool>,
    pub(crate) seed: [u8; 32],
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TestFlag {
    pub(crate) value: Option<Value>,
    pub(crate) by_subject: BTreeMap<String, Value>,
    pub(crate) track: bool,
    pub(crate) changed_at: u64,
}

/// Declares the JSON names of an enum of the core. The first is the default.
macro_rules! named {
    ($name:ident: $core:ident { $($variant:ident),* }) => {
        #[derive(Default, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub(crate) enum $name { #[default] $($variant),* }

        impl From<$name> for $core {
            fn from(named: $name) -> $core {
                match named { $($name::$variant => $core::$variant),* }
            }
        }
    };
}

named!(ExposureMode: Exposures { Automatic, Explicit, Off });
named!(Policy: StalePolicy { ServeLastGood, ReturnDefault });
named!(PollingMode: Polling { Auto, Never, Only });

/// What JavaScript is to do.
#[derive(Serialize)]
#[serde(tag = "do", rename_all = "camelCase")]
pub(crate) enum Command {
    Send {
        id: u32,
        host: String,
        port: u16,
        secure: bool,
        method: String,
        path: String,
        headers: BTreeMap<String, String>,
        body: String,
        /// Whether the connection may come from a pool, and return to it.
        pooled: bool,
    },
    Abort {
        id: u32,
    },
    Save,
    Warn {
        message: String,
    },
    /// A warning that is logged even if it repeats.
    Log {
        message: String,
    },
}
