//! The table of stored object kinds.
//!
//! A row gives a kind its HTTP routes (list, get, put, delete, history), permissions, CLI command and
//! export folder. Its name, scope and validation belong to [`Kind`] in the store.

use pennon_raft_store::command::Kind;
use pennon_raft_store::values::{
    AlertRecord, AppliedFile, AutopilotConfig, Erasure, EventRetention, ExperimentConfig,
    IssuerKeys, KillSwitch, Metric, Overlay, PartialKillSwitches, PauseRecord, PendingChange,
    Predecessor, Watermark, Webhook,
};
use schemars::{Schema, SchemaGenerator};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// How one object kind is exposed.
#[derive(Debug)]
pub struct KindSpec {
    pub kind: Kind,
    /// The collection's path segment, OpenAPI tag and export folder.
    pub plural: &'static str,
    /// The path parameter that holds the key.
    pub key_parameter: &'static str,
    /// The component schema of the value.
    pub schema: &'static str,
    /// Generates that schema from the value's type, unless the API types declare it.
    pub generate: Option<fn(&mut SchemaGenerator) -> Schema>,
    /// The maximum size of a PUT body, in bytes.
    pub value_len_max: usize,
    pub access: Access,
    /// Whether `pennon export`, `diff` and `apply` include the kind.
    pub exported: bool,
    /// The CLI command.
    pub command: &'static str,
    /// The command's line in `pennon --help`.
    pub about: &'static str,
}

/// Which tokens may read and write a kind. Admin tokens always may; server and browser tokens never.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Writer tokens, within their environments. Writing an unscoped kind requires all environments.
    Writer,
    /// Like `Writer`, but writing one of these keys requires an admin token.
    AdminWrites(&'static [&'static str]),
    /// Admin tokens only.
    Admin,
    /// Writer tokens read it within their environments. It has actions instead of put and delete.
    Actions,
}

/// Every kind, in documentation order. The length makes a missing row a compile error.
pub static KINDS: [KindSpec; Kind::ALL.len()] = [
    KindSpec {
        kind: Kind::Flag,
        plural: "flags",
        key_parameter: "flag",
        schema: "FlagConfig",
        generate: None,
        value_len_max: 16 * MIB,
        access: Access::Writer,
        exported: true,
        command: "flag",
        about: "Manage flag definitions, and enable or disable flags",
    },
    KindSpec {
        kind: Kind::Environment,
        plural: "environments",
        key_parameter: "environment",
        schema: "Environment",
        generate: None,
        value_len_max: 64 * KIB,
        access: Access::Writer,
        exported: true,
        command: "env",
        about: "Manage environments",
    },
    KindSpec {
        kind: Kind::Policy,
        plural: "policies",
        key_parameter: "flag",
        schema: "TargetingPolicy",
        generate: None,
        value_len_max: 16 * MIB,
        access: Access::Writer,
        exported: true,
        command: "policy",
        about: "Manage targeting policies: how a flag is served in one environment",
    },
    KindSpec {
        kind: Kind::Segment,
        plural: "segments",
        key_parameter: "segment",
        schema: "SegmentPolicy",
        generate: None,
        value_len_max: 64 * MIB,
        access: Access::Writer,
        exported: true,
        command: "segment",
        about: "Manage segments: reusable groups of subjects in one environment",
    },
    KindSpec {
        kind: Kind::Metric,
        plural: "metrics",
        key_parameter: "metric",
        schema: "Metric",
        generate: Some(SchemaGenerator::subschema_for::<Metric>),
        value_len_max: 64 * KIB,
        access: Access::Writer,
        exported: true,
        command: "metric",
        about: "Manage metrics: what experiments measure",
    },
    KindSpec {
        kind: Kind::Experiment,
        plural: "experiments",
        key_parameter: "experiment",
        schema: "ExperimentConfig",
        generate: Some(SchemaGenerator::subschema_for::<ExperimentConfig>),
        value_len_max: 16 * MIB,
        access: Access::Writer,
        // The cluster maintains its phases, so a file would always drift.
        exported: false,
        command: "experiment",
        about: "Start and stop A/B tests, and read their results",
    },
    KindSpec {
        kind: Kind::Retention,
        plural: "retentions",
        key_parameter: "environment",
        schema: "EventRetention",
        generate: Some(SchemaGenerator::subschema_for::<EventRetention>),
        value_len_max: 64 * KIB,
        access: Access::Writer,
        exported: true,
        command: "retention",
        about: "Manage how long each environment keeps its events",
    },
    KindSpec {
        kind: Kind::Application,
        plural: "applications",
        key_parameter: "application",
        schema: "Application",
        generate: None,
        value_len_max: 256 * KIB,
        access: Access::Writer,
        exported: true,
        command: "app",
        about: "Manage applications: the flags a program needs, selected by tag",
    },
    KindSpec {
        kind: Kind::Setting,
        plural: "settings",
        key_parameter: "setting",
        schema: "Setting",
        generate: None,
        value_len_max: 64 * KIB,
        // Shortening retention can erase the audit log.
        access: Access::AdminWrites(&["history"]),
        exported: true,
        command: "setting",
        about: "Manage cluster settings: limits and history retention",
    },
    KindSpec {
        kind: Kind::Token,
        plural: "tokens",
        key_parameter: "token",
        schema: "Token",
        generate: None,
        value_len_max: 64 * KIB,
        access: Access::Admin,
        exported: false,
        command: "token",
        about: "Manage access tokens",
    },
    KindSpec {
        kind: Kind::Autopilot,
        plural: "autopilots",
        key_parameter: "autopilot",
        schema: "AutopilotConfig",
        generate: Some(SchemaGenerator::subschema_for::<AutopilotConfig>),
        value_len_max: 64 * KIB,
        access: Access::Admin,
        exported: false,
        command: "autopilot",
        about: "Manage the voter target and the removal of unreachable members",
    },
    KindSpec {
        kind: Kind::Pending,
        plural: "pending-changes",
        key_parameter: "pending",
        schema: "PendingChange",
        generate: Some(SchemaGenerator::subschema_for::<PendingChange>),
        value_len_max: 0,
        access: Access::Actions,
        exported: false,
        command: "pending",
        about: "Manage all changes that wait for an approval, a time or a guard",
    },
    KindSpec {
        kind: Kind::Webhook,
        plural: "webhooks",
        key_parameter: "webhook",
        schema: "Webhook",
        generate: Some(SchemaGenerator::subschema_for::<Webhook>),
        value_len_max: 64 * KIB,
        access: Access::Admin,
        exported: false,
        command: "webhook",
        about: "Manage webhooks for changes, approvals and rollbacks",
    },
    KindSpec {
        kind: Kind::KillSwitch,
        plural: "kill-switches",
        key_parameter: "flag",
        schema: "KillSwitch",
        generate: Some(SchemaGenerator::subschema_for::<KillSwitch>),
        value_len_max: 0,
        access: Access::Actions,
        exported: false,
        command: "kill-switch",
        about: "Show who disabled flags, when and why",
    },
    KindSpec {
        kind: Kind::Predecessor,
        plural: "predecessors",
        key_parameter: "cluster",
        schema: "Predecessor",
        generate: Some(SchemaGenerator::subschema_for::<Predecessor>),
        value_len_max: 64 * KIB,
        access: Access::Admin,
        exported: false,
        command: "predecessor",
        about: "Manage the earlier clusters that this one was restored or recovered from",
    },
    KindSpec {
        kind: Kind::Alert,
        plural: "alerts",
        key_parameter: "flag",
        schema: "AlertRecord",
        generate: Some(SchemaGenerator::subschema_for::<AlertRecord>),
        value_len_max: 0,
        access: Access::Actions,
        exported: false,
        command: "alert",
        about: "Show which flags alerts have disabled",
    },
    KindSpec {
        kind: Kind::Pause,
        plural: "pauses",
        key_parameter: "experiment",
        schema: "PauseRecord",
        generate: Some(SchemaGenerator::subschema_for::<PauseRecord>),
        value_len_max: 0,
        access: Access::Actions,
        exported: false,
        command: "pause",
        about: "Show when experiments were paused",
    },
    KindSpec {
        kind: Kind::Erasure,
        plural: "erasures",
        key_parameter: "hash",
        schema: "Erasure",
        generate: Some(SchemaGenerator::subschema_for::<Erasure>),
        value_len_max: KIB,
        access: Access::Admin,
        exported: false,
        command: "erasure",
        about: "Manage the tombstones of pennon events erase",
    },
    KindSpec {
        kind: Kind::Watermark,
        plural: "watermarks",
        key_parameter: "event",
        schema: "Watermark",
        generate: Some(SchemaGenerator::subschema_for::<Watermark>),
        value_len_max: KIB,
        access: Access::Writer,
        exported: false,
        command: "watermark",
        about: "Show or clear how far imported outcomes are complete",
    },
    KindSpec {
        kind: Kind::AppliedFile,
        plural: "applied-files",
        key_parameter: "record",
        schema: "AppliedFile",
        generate: Some(SchemaGenerator::subschema_for::<AppliedFile>),
        value_len_max: 0,
        access: Access::Actions,
        exported: false,
        command: "applied-file",
        about: "Show the files that sync and apply have recorded",
    },
    KindSpec {
        kind: Kind::Overlay,
        plural: "overlays",
        key_parameter: "flag",
        schema: "Overlay",
        generate: Some(SchemaGenerator::subschema_for::<Overlay>),
        value_len_max: 0,
        access: Access::Actions,
        exported: false,
        command: "overlay",
        about: "Show what running rollouts serve in place of their policies",
    },
    KindSpec {
        kind: Kind::PartialKillSwitch,
        plural: "partial-kill-switches",
        key_parameter: "flag",
        schema: "PartialKillSwitches",
        generate: Some(SchemaGenerator::subschema_for::<PartialKillSwitches>),
        value_len_max: 0,
        access: Access::Actions,
        exported: false,
        command: "partial-kill-switch",
        about: "Show the flags that are off for some subjects",
    },
    KindSpec {
        kind: Kind::IssuerKeys,
        plural: "issuer-key-sets",
        key_parameter: "hash",
        schema: "IssuerKeys",
        generate: Some(SchemaGenerator::subschema_for::<IssuerKeys>),
        value_len_max: MIB,
        access: Access::Admin,
        exported: false,
        command: "issuer-keys",
        about: "Manage the stored keys that verify workloads while their issuer is down",
    },
];

impl KindSpec {
    /// Returns the row of a kind.
    pub fn of(kind: Kind) -> &'static KindSpec {
        let row = KINDS.iter().find(|row| row.kind == kind);
        row.unwrap_or_else(|| unreachable!("KINDS has one row per kind"))
    }

    /// The singular name, as in change sets.
    pub fn name(&self) -> &'static str {
        self.kind.as_str()
    }

    /// The capitalized name, as in `getPolicy`, `PolicyObject` and `PolicyList`.
    pub fn title(&self) -> String {
        self.name().split('-').map(capitalized).collect()
    }

    /// The capitalized plural, as in `listPolicies`.
    pub fn plural_title(&self) -> String {
        self.plural.split('-').map(capitalized).collect()
    }

    /// The name with its indefinite article: `a flag`, `an environment`.
    pub fn with_article(&self) -> String {
        let vowel = self.name().starts_with(['a', 'e', 'i', 'o']);
        format!("{} {}", if vowel { "an" } else { "a" }, self.name())
    }

    /// The path template of the collection: `/v1/environments/{environment}/policies`.
    pub fn collection_path(&self) -> String {
        match self.kind.is_scoped() {
            true => format!("/v1/environments/{{environment}}/{}", self.plural),
            false => format!("/v1/{}", self.plural),
        }
    }

    /// The path template of one object: `/v1/environments/{environment}/policies/{flag}`.
    pub fn object_path(&self) -> String {
        format!("{}/{{{}}}", self.collection_path(), self.key_parameter)
    }

    /// Whether both reading and writing require an admin token.
    pub fn is_admin_only(&self) -> bool {
        self.access == Access::Admin
    }

    /// Whether writing the object with this key requires an admin token.
    pub fn write_requires_admin(&self, key: &str) -> bool {
        match self.access {
            Access::Writer => false,
            Access::AdminWrites(keys) => keys.contains(&key),
            Access::Admin | Access::Actions => true,
        }
    }
}

fn capitalized(word: &str) -> String {
    let (first, rest) = word.split_at(1);
    first.to_ascii_uppercase() + rest
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_kind_has_its_own_row_path_and_command() {
        let rows = Kind::ALL.map(KindSpec::of);
        assert_eq!(BTreeSet::from(rows.map(|row| row.plural)).len(), rows.len());
        assert_eq!(
            BTreeSet::from(rows.map(|row| row.command)).len(),
            rows.len()
        );
    }

    #[test]
    fn writer_tokens_can_read_every_exported_kind() {
        assert!(!KINDS.iter().any(|row| row.exported && row.is_admin_only()));
    }

    #[test]
    fn only_the_retention_setting_requires_an_admin() {
        use pennon_evaluator::Setting;
        let settings = KindSpec::of(Kind::Setting);
        assert!(settings.write_requires_admin(Setting::History.as_str()));
        assert!(!settings.write_requires_admin(Setting::Limits.as_str()));
    }
}
