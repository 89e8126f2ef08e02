//! Request bodies other than stored values.

use pennon_evaluator as evaluator;
use schemars::JsonSchema;
use serde_json::{Map, Value};

use super::Version;

schema_types! {
    /// A write in a change set.
    struct Change {
        op: String [extend("enum" = ["put", "delete", "members"])],
        #[serde(flatten)]
        object: crate::api::ObjectName,
        /// For `put`, the value. For `members` of a segment, `{"action": "add", "remove" or "exclude", "ids": […]}`.
        value?: Map<String, Value>,
        /// The version the object must have; 0 if it must not exist.
        expected_version?: Version,
    }

    /// The complete configuration to restore.
    struct RestoreRequest {
        objects: Vec<NamedValue> [length(min = 1)],
    }

    /// An object and its value.
    struct NamedValue {
        #[serde(flatten)]
        object: crate::api::ObjectName,
        value: Value,
    }

    /// The subject to evaluate for.
    struct EvaluationRequest {
        subject_key: String,
        /// Strings, numbers, booleans, lists of these, or objects (read as dotted names), within the `limits` setting.
        attributes?: Map<String, Value> [extend("maxProperties" = evaluator::Limits::GREATEST.attributes_max)],
    }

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
