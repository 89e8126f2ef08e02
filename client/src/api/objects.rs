//! Stored objects and write results.

use pennon_evaluator::Version;
use pennon_evaluator::lint::Warning;
use serde_json::{Map, Value};

use super::fields;
#[cfg(feature = "schema")]
use super::schema;

exhaustive_api_types! {
    /// A stored object.
    struct Object {
        /// The key within its collection.
        key: String,
        /// The version of its last write.
        version: Version as "schema::Version",
        /// The value as it was written.
        #[serde(default)]
        value: Value,
        /// The time of the last write, in RFC 3339.
        #[serde(default, deserialize_with = "fields::text")]
        updated_at: Option<String> as "schema::Time",
        /// The actor of the last write.
        #[serde(default, deserialize_with = "fields::text")]
        updated_by: Option<String> as "String",
    }

    /// A page of objects.
    struct List {
        /// Ordered by key.
        items: Vec<Object>,
        /// The version that was read.
        version: Version as "schema::Version",
        /// The `after` cursor of the next page.
        #[serde(default, deserialize_with = "fields::text")]
        next?: String,
    }
}

api_types! {
    /// Identifies a stored object.
    struct ObjectName {
        /// The kind.
        kind: String as "schema::Kind",
        /// The environment, for kinds that belong to one.
        environment?: String as "schema::Key",
        /// The key.
        key: String,
    }

    /// The result of writing one object.
    struct Written {
        /// The key.
        #[serde(default)]
        key: String,
        /// The new version, or the version of the deletion.
        version: Version as "schema::Version",
        /// The previous version, if the object existed.
        previous_version?: Version as "schema::Version",
        /// The version at which the write was decided, if the object stayed as it was. It undoes a disable of a flag that was off.
        change_version?: Version as "schema::Version",
        /// The result of waiting for `ack`.
        delivery?: super::WriteDelivery,
        /// Probable mistakes in the value.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<Warning> as "Vec<schema::Warning>",
    }

    /// The result of a change set.
    struct ChangesWritten {
        /// The version of the change set.
        version: Version as "schema::Version",
        /// One per write, in request order.
        #[serde(default)]
        results: Vec<ChangeWritten>,
        /// Probable mistakes in the values.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<Warning> as "Vec<schema::Warning>",
        /// The result of waiting for `ack`.
        delivery?: super::WriteDelivery,
    }

    /// The result of one write in a change set.
    struct ChangeWritten {
        /// The object.
        #[serde(flatten)]
        object: ObjectName,
        /// The operation.
        #[serde(default)]
        op: String [extend("enum" = ["put", "delete"])],
        /// The new version, or the version of the deletion.
        version: Version as "schema::Version",
        /// The previous version, if the object existed.
        previous_version?: Version as "schema::Version",
    }

    /// What a restore changed or, in a dry run, would change.
    struct Restored {
        /// The resulting version.
        version: Version as "schema::Version",
        /// The digest of the configuration it was compared with.
        onto: String as "schema::Digest",
        /// The number of created objects.
        created: usize,
        /// The number of changed objects.
        changed: usize,
        /// The number of deleted objects.
        deleted: usize,
        /// The number of unchanged objects.
        unchanged: usize,
        /// The number of tokens. A restore never changes them.
        tokens_kept: usize,
        /// Every difference.
        objects: Vec<RestoredObject>,
        /// The result of waiting for `ack`.
        delivery?: super::WriteDelivery,
        /// The flags that it skips or turns on, and what it does to pending changes.
        #[serde(default)]
        warnings: Vec<Warning> as "Vec<schema::Warning>",
    }

    /// An object that a restore changes.
    struct RestoredObject {
        /// The object.
        #[serde(flatten)]
        object: ObjectName,
        /// The operation.
        op: String [extend("enum" = ["create", "change", "delete"])],
        /// The version before the restore.
        version?: Version as "schema::Version",
        /// The value that it gets, if that is not the backup's. A warning says why.
        value?: Value,
    }

    /// The effective value of a setting.
    struct EffectiveSetting {
        /// The setting.
        key: String,
        /// The version that was read.
        version: Version as "schema::Version",
        /// The value of every field.
        effective: Map<String, Value> as "schema::Setting",
        /// The default of every field.
        default: Map<String, Value> as "schema::Setting",
        /// The maximum of every field. The minimum is 1.
        greatest: Map<String, Value> as "schema::Setting",
        /// The stored setting, if any.
        stored?: Object,
    }
}

impl ObjectName {
    /// Names an object of a kind such as `flag` or `metric`. Only the kinds that belong to an environment take one.
    pub fn new(kind: &str, environment: Option<&str>, key: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            environment: environment.map(str::to_owned),
            key: key.to_owned(),
        }
    }

    /// Names the TargetingPolicy of a flag.
    pub fn policy(environment: &str, flag: &str) -> Self {
        Self::new("policy", Some(environment), flag)
    }
}
