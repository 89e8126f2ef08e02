//! Request bodies that this crate does not build from a type.

use schemars::JsonSchema;
use serde_json::{Map, Value};

use super::Version;
use crate::api::Change;

schema_types! {
    /// An OFREP request.
    struct OpenFeatureContext {
        /// `targetingKey` and attributes. Lists of objects or lists are ignored.
        #[serde(skip_serializing_if = "Option::is_none")]
        context: Option<Map<String, Value>>,
    }

    /// Acknowledges that a client applied a version.
    struct Receipt {
        /// The client id of the stream.
        client: String [length(min = 1)],
        version: Version,
    }

    /// A batch of exposures.
    struct Exposures {
        events: Vec<crate::api::Exposure> [length(max = 1_000)],
    }
}

/// Writes that are applied atomically.
#[derive(JsonSchema)]
pub(super) struct ChangeSet(#[schemars(length(min = 1))] Vec<Change>);
