//! The merge of a directory of files with a cluster.

use pennon_evaluator::Version;
use pennon_evaluator::lint::Warning;
#[cfg(feature = "schema")]
use serde_json::Map;
use serde_json::Value;

#[cfg(feature = "schema")]
use super::schema;
use super::{Change, HistoryLine, ObjectName};

api_types! {
    /// All files of a directory.
    #[serde(deny_unknown_fields)]
    struct SyncRequest {
        /// The directory's name, or `-`, the name that all runs of `pennon apply` share.
        directory: String,
        /// Its former name, whose records it takes over.
        was?: String,
        /// The cluster that its versions are of.
        cluster?: String,
        /// One for each object.
        files: Vec<SyncFile>,
        /// Whether to delete the objects that it owns and has no file for. `-` owns all objects in `folders`.
        prune?: bool,
        /// Whether the writes will be posted with `remove_in_use`. Otherwise the files that need it are left.
        remove_in_use?: bool,
        /// The same for `delete_data`.
        delete_data?: bool,
        /// Limits the merge to the flags, policies and segments of this project or, if it is empty, to what has none.
        project?: String,
        /// Only for `-`: whether the writes keep manual changes and leave out the edits that conflict, or have the files' values. Default: `keep`.
        manual_changes?: String [extend("enum" = ["keep", "overwrite"])],
        /// Only for `-`: the folders that have files or are owned, such as `flags` or `environments/*/policies`.
        /// A preview counts only if its own folder, `environments/NAME`, is listed.
        folders?: Vec<String>,
        /// Limits the merge to the objects from this key on, so that a large directory can be sent in parts.
        keys_from?: String,
        /// Limits it to the objects before this key.
        keys_before?: String,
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

    /// What a directory changes. If a named directory has a conflict, nothing of it should be written.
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
        /// For `-` with `prune`: the objects without a file that stay, because their folder is not in `folders`.
        unowned?: Vec<ObjectName>,
        /// With `project`: the objects that belong to it.
        selected?: Vec<ObjectName>,
        /// Why files are left for a later run: they would take a flag from a service, or delete stored data.
        left?: Vec<Warning> as "Vec<schema::Warning>",
        /// In the first run under a name: another directory that has synced most of these files, if edits would be
        /// lost should this be that directory under a new name.
        resembles?: String,
        /// The policies that the writes turn off, and that need not wait for the other writes.
        disables?: Vec<ObjectName>,
        /// The records to post with those, if they are turned off before the other writes.
        disable_records?: Vec<Change>,
        /// The records to post if the writes are refused or wait, so that a later disable does not wait with them.
        tried?: Vec<Change>,
        /// The policies of the flags that only such earlier edits affect. The gate of a dry run does not judge those.
        tried_before?: Vec<ObjectName>,
        /// Whether `disables` are the only edits that no earlier run has tried. A dry run then passes whatever stops the rest.
        only_new_disables?: bool,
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
        /// With `overwrite`: the manual changes and kill switches that it overwrites.
        overwrites?: Vec<ManualChange>,
    }

    /// A part of an object that was not changed by its files.
    struct ManualChange {
        /// Its fields. Empty for the whole object.
        fields: Vec<String>,
        /// The change, if the history has it.
        change?: HistoryLine,
        /// Who changed it, when and why.
        text: String,
        /// Whether the file has an edit of the same part.
        conflicts: bool,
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
