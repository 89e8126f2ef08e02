//! The deployment that a pending change waits for, such as `shop >= 2.4`.

use std::fmt;
use std::str::FromStr;

use pennon_evaluator::compare_versions;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Clients cut their service's name and version to this length.
const TEXT_LEN_MAX: usize = 128;

/// A version that every client of a service must run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Deployment {
    /// The name of the service.
    pub service: String,
    /// The lowest version of its program that has the code.
    pub version: String,
    /// Whether the leader has found it complete. The cluster sets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_complete: bool,
}

/// How a client's program compares with a [`Deployment`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProgramAge {
    /// It has that version or a later one.
    NewEnough,
    /// It has an earlier one.
    Older,
    /// It reports a text that cannot be compared.
    Unreadable,
    /// It reports no version.
    Missing,
}

impl Deployment {
    /// Judges the version that a client reports.
    pub fn age_of(&self, reported: Option<&str>) -> ProgramAge {
        let Some(reported) = reported else {
            return ProgramAge::Missing;
        };
        // A commit hash or a build number can be all digits, and would exceed any release.
        if has_several_numbers(&self.version) && !has_several_numbers(reported) {
            return ProgramAge::Unreadable;
        }
        match compare_versions(reported, &self.version) {
            Some(order) if order.is_ge() => ProgramAge::NewEnough,
            Some(_) => ProgramAge::Older,
            None => ProgramAge::Unreadable,
        }
    }
}

fn has_several_numbers(version: &str) -> bool {
    let mut parts = version.split(['-', '+']);
    parts.next().is_some_and(|numbers| numbers.contains('.'))
}

impl fmt::Display for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} >= {}", self.service, self.version)
    }
}

/// A text that is no [`Deployment`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidDeployment {
    /// It is not a name, `>=` and one more word.
    Syntax,
    /// That word is no version.
    Version(String),
}

impl fmt::Display for InvalidDeployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax => {
                f.write_str("must be one service, >= and a version, such as 'shop >= 2.4'")
            }
            Self::Version(text) => write!(
                f,
                "{text:?} is not a version with an order; use numbers, such as 2.4 or 2027.1.8"
            ),
        }
    }
}

impl std::error::Error for InvalidDeployment {}

impl FromStr for Deployment {
    type Err = InvalidDeployment;

    fn from_str(text: &str) -> Result<Self, InvalidDeployment> {
        let (service, version) = text.split_once(">=").ok_or(InvalidDeployment::Syntax)?;
        let service = service.trim();
        let version = version.trim();
        let is_name = |text: &str| (1..=TEXT_LEN_MAX).contains(&text.len());
        if !is_name(service) || !is_name(version) || version.contains(">=") {
            return Err(InvalidDeployment::Syntax);
        }
        if compare_versions(version, version).is_none() {
            return Err(InvalidDeployment::Version(version.into()));
        }
        Ok(Self {
            service: service.into(),
            version: version.into(),
            is_complete: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::ProgramAge::{Missing, NewEnough, Older, Unreadable};
    use super::*;

    #[test]
    fn versions_compare_by_their_numbers() {
        for (condition, reported, age) in [
            ("shop >= 2.4", Some("2.4.0"), NewEnough),
            ("shop>=2.4", Some("v2.10.1+abc"), NewEnough),
            ("shop >= 2.4", Some("2.3.99"), Older),
            ("shop >= 2.4", Some("2.4.0-rc.1"), Older),
            ("shop >= 2027.01.08", Some("2027.1.9"), NewEnough),
            ("shop >= 1042", Some("1043"), NewEnough),
            ("shop >= 2.4", Some("8f3a2c1"), Unreadable),
            ("shop >= 2.4", Some("8130271"), Unreadable),
            ("shop >= 2.4", Some("8130271-rc.1"), Unreadable),
            ("shop >= 2.4", None, Missing),
        ] {
            let deployment: Deployment = condition.parse().unwrap();
            assert_eq!(deployment.age_of(reported), age, "{condition} {reported:?}");
        }
    }

    #[test]
    fn a_condition_has_one_service_and_one_version() {
        for text in ["shop", "shop > 2.4", ">= 2.4", "shop >=", "a >= 1, b >= 2"] {
            assert_eq!(text.parse::<Deployment>(), Err(InvalidDeployment::Syntax));
        }
        let latest = "shop >= latest".parse::<Deployment>();
        assert_eq!(latest, Err(InvalidDeployment::Version("latest".into())));
    }
}
