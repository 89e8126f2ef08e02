//! Imports of another vendor's flags.

use pennon_evaluator::Version;
use pennon_evaluator::lint::Warning;

#[cfg(feature = "schema")]
use super::schema;

api_types! {
    /// A vendor's file, and where to import it.
    #[serde(deny_unknown_fields)]
    struct ImportRequest {
        /// The vendor.
        from: String [extend("enum" = ["launchdarkly", "unleash", "flagd"])],
        /// The environment. A missing one is created.
        environment: String,
        /// The file's text, JSON or YAML.
        text: String,
        /// The vendor's environment, for a file that holds several.
        from_environment?: String,
        /// The SDKs that applications use now, as in `pennon import --sdk`.
        sdk?: Vec<String>,
        /// A name for the vendor's project. Objects of another source are conflicts.
        source?: String,
        /// Put before the key of every flag and segment.
        prefix?: String,
        /// The project of the flags and segments that it creates. Existing ones keep theirs.
        project?: String,
        /// Overwrites local edits, kill switches and the objects of other sources.
        force?: bool,
        /// Removes what the vendor dropped.
        prune?: bool,
        /// Writes nothing.
        dry_run?: bool,
        /// The `plan` of a dry run. Nothing is written if the plan is different now.
        plan?: String,
    }

    /// What an import does, or did.
    struct ImportReport {
        /// The vendor and the name of its project.
        source: String,
        /// The flags in the file, and those that it no longer has.
        flags: Vec<ImportedObject>,
        /// The same for segments.
        segments: Vec<ImportedObject>,
        /// About the file as a whole.
        notes: Vec<String>,
        /// The number of objects that are created.
        created: usize,
        /// The number of objects that are updated or disabled.
        updated: usize,
        /// The number of objects that are deleted.
        deleted: usize,
        /// The writes.
        changes: Vec<ImportChange>,
        /// Whether nothing `differs`, and the file is not just one page of a listing.
        in_sync: bool,
        /// A digest of the writes.
        plan: String,
        /// The version of the last write. Absent if nothing was written.
        version?: Version as "schema::Version",
        /// The key of the pending change that holds the writes.
        pending?: String,
        /// Probable mistakes in what was written.
        #[serde(default)]
        warnings: Vec<Warning> as "Vec<schema::Warning>",
        /// The result of waiting for more than the commit.
        delivery?: super::WriteDelivery,
    }

    /// The result for one flag or segment.
    struct ImportedObject {
        /// Its key in Pennon.
        key: String,
        /// exact, approximated, refused, held, conflict, dropped or pruned.
        status: String,
        /// Why, and what to do.
        details: Vec<String>,
        /// Whether Pennon may serve something other than the vendor after the import. Approximations do not count, nor
        /// does a refused flag that was never imported.
        differs: bool,
    }

    /// One write of an import.
    struct ImportChange {
        /// The object.
        #[serde(flatten)]
        object: super::ObjectName,
        /// create, update, disable or delete.
        op: String,
    }
}
