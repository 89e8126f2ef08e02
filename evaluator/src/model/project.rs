//! Project names, and the roles that are limited to one project or to one task.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const NAME_LEN_MAX: usize = 64;

/// A project name or a [`LimitedRole`] is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProjectError {
    /// The name of a project.
    #[error("a project name must have 1 to {NAME_LEN_MAX} letters, digits or any of . _ -")]
    Name,
    /// The role, as it was written.
    #[error("unknown role {0:?}; expected editor:PROJECT, approver:PROJECT, on-call or gate")]
    Role(String),
}

/// Checks the name of a project.
///
/// # Errors
/// It is empty, too long, or has other characters than letters, digits, `.`, `_` and `-`.
pub fn check_project_name(name: &str) -> Result<(), ProjectError> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    match (1..=NAME_LEN_MAX).contains(&name.len()) && name.chars().all(is_plain) {
        true => Ok(()),
        false => Err(ProjectError::Name),
    }
}

/// A role that covers only a part of an environment.
///
/// ```
/// use pennon_evaluator::LimitedRole;
/// assert_eq!("editor:checkout".parse(), Ok(LimitedRole::Editor("checkout".into())));
/// assert!("admin:checkout".parse::<LimitedRole>().is_err());
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub enum LimitedRole {
    /// `editor:PROJECT` changes the project's flags and segments.
    Editor(String),
    /// `approver:PROJECT` also approves the changes of others to them.
    Approver(String),
    /// `on-call` disables any flag.
    OnCall,
    /// `gate` counts the live reads that a change would move, and writes nothing.
    Gate,
}

impl FromStr for LimitedRole {
    type Err = ProjectError;

    fn from_str(text: &str) -> Result<Self, ProjectError> {
        let checked = |name: &str| check_project_name(name).map(|()| name.to_owned());
        match text.split_once(':') {
            Some(("editor", project)) => checked(project).map(Self::Editor),
            Some(("approver", project)) => checked(project).map(Self::Approver),
            None if text == "on-call" => Ok(Self::OnCall),
            None if text == "gate" => Ok(Self::Gate),
            _ => Err(ProjectError::Role(text.into())),
        }
    }
}

impl TryFrom<String> for LimitedRole {
    type Error = ProjectError;

    fn try_from(text: String) -> Result<Self, ProjectError> {
        text.parse()
    }
}

impl From<LimitedRole> for String {
    fn from(role: LimitedRole) -> Self {
        role.to_string()
    }
}

impl fmt::Display for LimitedRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Editor(project) => write!(f, "editor:{project}"),
            Self::Approver(project) => write!(f, "approver:{project}"),
            Self::OnCall => f.write_str("on-call"),
            Self::Gate => f.write_str("gate"),
        }
    }
}
