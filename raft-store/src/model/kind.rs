//! The table of stored object kinds.
//!
//! A row validates a value on its own. Rules that involve other objects belong to `plan`. Before
//! adding a row, read "Add an object kind" in `docs/internals/contributing.md`.

use std::fmt::Display;
use std::str::FromStr;

use pennon_evaluator::{
    Application, ApplicationKey, Environment, EnvironmentKey, ExperimentKey, Extended, Fault,
    FlagConfig, FlagKey, SegmentKey, SegmentPolicy, Setting, TargetingPolicy, Token, TokenId,
};
use serde::{Deserialize, Serialize};

use super::level::{FEATURE_LEVEL, FLOOR};
use super::values::{
    AlertRecord, AppliedFile, AutopilotConfig, Erasure, EventRetention, ExperimentConfig,
    IssuerKeys, KillSwitch, MemberRecord, Metric, Overlay, PartialKillSwitches, PauseRecord,
    PendingChange, Predecessor, StoredValue, Watermark, Webhook, check_event_name,
};

/// One row of the table.
pub(crate) struct KindSpec {
    name: &'static str,
    /// Whether objects belong to an environment.
    scoped: bool,
    /// The feature level from which it can be written: the floor, or the next level for a new kind.
    pub(crate) level: u32,
    pub(crate) check_key: fn(&str) -> Result<(), String>,
    pub(crate) check_value: fn(key: &str, json: &str) -> Result<(), Vec<Fault>>,
}

/// Declares the enum, its list and its rows together, so that none can omit a kind.
macro_rules! object_kinds {
    ($($(#[$doc:meta])* $kind:ident => $spec:expr,)*) => {
        /// The kinds of source configuration. Their positions are stored, so a new one goes last.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Kind {
            $($(#[$doc])* $kind,)*
        }

        impl Kind {
            /// All kinds, in stored order.
            pub const ALL: [Self; [$(Kind::$kind),*].len()] = [$(Self::$kind),*];

            pub(crate) const fn spec(self) -> KindSpec {
                match self {
                    $(Self::$kind => $spec,)*
                }
            }
        }
    };
}

object_kinds! {
    /// An environment: name, protection, staleness bound.
    Environment => KindSpec {
        name: "environment",
        scoped: false,
        level: FLOOR,
        check_key: check_key::<EnvironmentKey>,
        check_value: |key, json| Environment::parse(&parse_key(key)?, json).map(drop),
    },
    /// A FlagConfig.
    Flag => KindSpec {
        name: "flag",
        scoped: false,
        level: FLOOR,
        check_key: check_key::<FlagKey>,
        check_value: |key, json| parse_flag(key, json).map(drop),
    },
    /// The TargetingPolicy of a segment in one environment.
    Segment => KindSpec {
        name: "segment",
        scoped: true,
        level: FLOOR,
        check_key: check_key::<SegmentKey>,
        check_value: |_, json| Extended::<SegmentPolicy>::parse(json).map(drop),
    },
    /// The TargetingPolicy of a flag in one environment.
    Policy => KindSpec {
        name: "policy",
        scoped: true,
        level: FLOOR,
        check_key: check_key::<FlagKey>,
        check_value: |_, json| Extended::<TargetingPolicy>::parse(json).map(drop),
    },
    /// A cluster-wide setting, such as the limits.
    Setting => KindSpec {
        name: "setting",
        scoped: false,
        level: FLOOR,
        check_key: check_key::<Setting>,
        check_value: |key, json| parse_key::<Setting>(key)?.check(json),
    },
    /// The flags that one application needs.
    Application => KindSpec {
        name: "application",
        scoped: false,
        level: FLOOR,
        check_key: check_key::<ApplicationKey>,
        check_value: |key, json| Application::parse(&parse_key(key)?, json).map(drop),
    },
    /// The permissions of a token.
    Token => KindSpec {
        name: "token",
        scoped: false,
        level: FLOOR,
        check_key: check_key::<TokenId>,
        check_value: |key, json| Token::parse(&parse_key(key)?, json).map(drop),
    },
    /// What experiments measure.
    Metric => KindSpec {
        name: "metric",
        scoped: false,
        level: FLOOR,
        check_key: check_key::<ExperimentKey>,
        check_value: |_, json| Metric::parse(json).map(drop),
    },
    /// The analysis of an experiment in one environment.
    Experiment => KindSpec {
        name: "experiment",
        scoped: true,
        level: FLOOR,
        check_key: check_key::<ExperimentKey>,
        check_value: |_, json| ExperimentConfig::parse(json).map(drop),
    },
    /// The event retention of the environment with the same key.
    Retention => KindSpec {
        name: "retention",
        scoped: false,
        level: FLOOR,
        check_key: check_key::<EnvironmentKey>,
        check_value: |_, json| EventRetention::parse(json).map(drop),
    },
    /// The goals of autopilot.
    Autopilot => KindSpec {
        name: "autopilot",
        scoped: false,
        level: FLOOR,
        check_key: |key| [AutopilotConfig::KEY, MemberRecord::KEY].contains(&key).then_some(()).ok_or(format!("the only key is {:?}", AutopilotConfig::KEY)),
        check_value: |key, json| match key {
            MemberRecord::KEY => MemberRecord::parse(json).map(drop),
            _ => AutopilotConfig::parse(json).map(drop),
        },
    },
    /// A change set that waits for an approval, a time or a guard.
    Pending => KindSpec {
        name: "pending",
        scoped: false,
        level: FLOOR,
        check_key: check_key::<FlagKey>,
        check_value: |_, json| PendingChange::parse(json).map(drop),
    },
    /// A destination for notifications.
    Webhook => KindSpec {
        name: "webhook",
        scoped: false,
        level: FLOOR,
        check_key: check_key::<FlagKey>,
        check_value: |_, json| Webhook::parse(json).map(drop),
    },
    /// The record of a disable, beside the policy with the same key.
    KillSwitch => KindSpec {
        name: "kill-switch",
        scoped: true,
        level: FLOOR,
        check_key: check_key::<FlagKey>,
        check_value: |_, json| KillSwitch::parse(json).map(drop),
    },
    /// A cluster whose state this one continues.
    Predecessor => KindSpec {
        name: "predecessor",
        scoped: false,
        level: FLOOR,
        check_key: check_cluster_id,
        check_value: |_, json| Predecessor::parse(json).map(drop),
    },
    /// The alerts that have disabled the policy with the same key.
    Alert => KindSpec {
        name: "alert",
        scoped: true,
        level: FLOOR,
        check_key: check_key::<FlagKey>,
        check_value: |_, json| AlertRecord::parse(json).map(drop),
    },
    /// The pauses of the experiment with the same key.
    Pause => KindSpec {
        name: "pause",
        scoped: true,
        level: FLOOR,
        check_key: check_key::<FlagKey>,
        check_value: |_, json| PauseRecord::parse(json).map(drop),
    },
    /// A subject whose events are hidden.
    Erasure => KindSpec {
        name: "erasure",
        scoped: false,
        level: FLOOR,
        check_key: Erasure::check_key,
        check_value: |_, json| Erasure::parse(json).map(drop),
    },
    /// How far the outcomes with this name have arrived.
    Watermark => KindSpec {
        name: "watermark",
        scoped: true,
        level: FLOOR,
        check_key: check_event_name,
        check_value: |_, json| Watermark::parse(json).map(drop),
    },
    /// What a directory of files said last about an object.
    AppliedFile => KindSpec {
        name: "applied-file",
        scoped: false,
        level: FLOOR,
        check_key: AppliedFile::check_key,
        check_value: |_, json| AppliedFile::parse(json).map(drop),
    },
    /// The current step of the rollout of the policy with the same key.
    Overlay => KindSpec {
        name: "overlay",
        scoped: true,
        level: FEATURE_LEVEL,
        check_key: check_key::<FlagKey>,
        check_value: |_, json| Overlay::parse(json).map(drop),
    },
    /// For whom the policy with the same key is off.
    PartialKillSwitch => KindSpec {
        name: "partial-kill-switch",
        scoped: true,
        level: FEATURE_LEVEL,
        check_key: check_key::<FlagKey>,
        check_value: |_, json| PartialKillSwitches::parse(json).map(drop),
    },
    /// The last good keys of an issuer of JWTs.
    IssuerKeys => KindSpec {
        name: "issuer-key-set",
        scoped: false,
        level: FEATURE_LEVEL,
        check_key: IssuerKeys::check_key,
        check_value: |_, json| IssuerKeys::parse(json).map(drop),
    },
}

impl Kind {
    /// The name used in paths, responses and logs.
    pub const fn as_str(self) -> &'static str {
        self.spec().name
    }

    /// Whether its objects belong to one running cluster, so that a restore does not compare them.
    pub const fn is_operational(self) -> bool {
        matches!(
            self,
            Self::Token
                | Self::Autopilot
                | Self::Pending
                | Self::Webhook
                | Self::KillSwitch
                | Self::Predecessor
                | Self::Alert
                | Self::Pause
                | Self::Erasure
                | Self::Watermark
                | Self::AppliedFile
                | Self::Overlay
                | Self::PartialKillSwitch
                | Self::IssuerKeys
        )
    }

    /// True for the kinds that live inside an environment.
    pub const fn is_scoped(self) -> bool {
        self.spec().scoped
    }
}

impl FromStr for Kind {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL
            .into_iter()
            .find(|kind| kind.as_str() == text)
            .ok_or(())
    }
}

fn check_key<K: FromStr<Err: Display>>(key: &str) -> Result<(), String> {
    K::from_str(key)
        .map(drop)
        .map_err(|error| error.to_string())
}

fn check_cluster_id(key: &str) -> Result<(), String> {
    match u128::from_str_radix(key, 16).is_ok_and(|id| format!("{id:032x}") == key) {
        true => Ok(()),
        false => Err("the key must be a cluster id: 32 lowercase hexadecimal digits".into()),
    }
}

fn parse_key<K: FromStr<Err: Display>>(key: &str) -> Result<K, Vec<Fault>> {
    K::from_str(key).map_err(|error| vec![Fault::new("", error.to_string())])
}

pub(crate) fn parse_flag(key: &str, json: &str) -> Result<FlagConfig, Vec<Fault>> {
    Extended::<FlagConfig>::parse(&parse_key(key)?, json).map(|config| config.base)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::command::{ObjectId, ObjectIdError};

    #[test]
    fn kinds_keep_their_stored_positions() {
        let stored = "environment flag segment policy setting application token \
                      metric experiment retention autopilot pending webhook \
                      kill-switch predecessor alert pause erasure watermark applied-file";
        for (position, name) in stored.split(' ').enumerate() {
            let id = ObjectId::unchecked(name.parse().unwrap(), None, "key");
            assert_eq!(usize::from(id.history_key()[0]), position);
        }
    }

    #[test]
    fn every_kind_rejects_a_wrong_scope_key_or_value() {
        let environment = |given: bool| given.then(|| "production".parse().unwrap());
        for kind in Kind::ALL {
            let id = ObjectId::new(kind, environment(kind.is_scoped()), "");
            assert!(matches!(id, Err(ObjectIdError::InvalidKey(_))), "{kind:?}");
            let expected = if kind.is_scoped() {
                ObjectIdError::MissingEnvironment(kind)
            } else {
                ObjectIdError::UnexpectedEnvironment(kind)
            };
            let id = ObjectId::new(kind, environment(!kind.is_scoped()), "limits");
            assert_eq!(id, Err(expected));
            assert!(
                (kind.spec().check_value)("limits", "[]").is_err(),
                "{kind:?}"
            );
        }
    }
}
