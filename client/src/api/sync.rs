//! The merge of a directory of files with a cluster.

use pennon_evaluator::Version;
use pennon_evaluator::lint::Warning;
#[cfg(feature = "schema")]
use serde_json::Map;
use serde_json::Value;

#[cfg(feature = "schema")]
use super::schema;
use super::{Change, ObjectName};

api_types! {
    /// All files of a directory.
    #[serde(deny_unknown_fields)]
    struct SyncRequest {
        /// The directory's name.
        directory: String,
        /// The cluster that its versions are of.
        cluster?: String,
        /// One for each object.
        files: Vec<SyncFile>,
        /// Whether to delete the objects that it owns and has no file for.
        prune?: bool,
        /// Limits the merge to the flags, policies and segments of this project.
        project?: String,
    }

    /// A file, with its value or only a hash of that.
    struct SyncFile {
        /// Its object.
        #[serde(flatten)]
        object: ObjectName,
        /// The version that it was exported at.
        exported_version?: u64,
        /// The 128-bit XXH3 of its compact text, in hexadecimal.
        hash?: String,
        /// Its value.
        value?: Value as "Map<String, Value>",
    }

    /// What a directory changes. With a conflict, nothing of it should be written.
    struct SyncPlan {
        /// The files whose hashes the node does not know. Repeat the request with their values; the rest is empty.
        wanted: Vec<ObjectName>,
        /// The writes, each merged with the manual changes of its object.
        objects: Vec<SyncedObject>,
        /// The records of the files. Post those of written objects in the same change set, and the others afterwards.
        records: Vec<Change>,
        /// The `base` parameter of that change set.
        base: Version as "schema::Version",
        /// The edits in the files that cannot be applied.
        conflicts: Vec<SyncConflict>,
        /// The manual changes that stay, and the objects that stay without a file, in words.
        kept: Vec<String>,
        /// The number of files that change nothing.
        same: usize,
        /// The objects that `prune` would delete.
        without_file: Vec<ObjectName>,
        /// With `project`: the files that belong to it.
        selected?: Vec<ObjectName>,
        /// What else to know about the plan.
        notes: Vec<String>,
    }

    /// One write of a [`SyncPlan`].
    struct SyncedObject {
        /// The object.
        #[serde(flatten)]
        object: ObjectName,
        /// Its version, if it exists.
        version?: Version as "schema::Version",
        /// Its value at that version.
        before?: Value as "Map<String, Value>",
        /// The value to write. Without one, it is deleted.
        after?: Value as "Map<String, Value>",
        /// The warnings about that value.
        warnings: Vec<Warning> as "Vec<schema::Warning>",
    }

    /// A part that both a file and somebody else have changed.
    struct SyncConflict {
        /// The object.
        #[serde(flatten)]
        object: ObjectName,
        /// Who changed what in the cluster.
        text: String,
        /// How to settle it.
        remedy: String,
    }
}
