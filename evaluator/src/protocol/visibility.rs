//! Which flags browsers may see, and the metadata of flags. It travels beside the states, because the layout of a state is frozen.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::model::metadata::Metadata;

/// Which of a client's flags a browser token may evaluate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Visibility {
    /// The flags that no browser sees.
    pub server_only: BTreeSet<String>,
    /// The flags of each application that a browser can be restricted to.
    pub applications: BTreeMap<String, BTreeSet<String>>,
    /// By flag, for those that have any. No browser gets it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, Metadata>,
}

impl Visibility {
    /// Whether a browser with this application, or with none, sees a flag.
    pub fn shows(&self, flag: &str, application: Option<&str>) -> bool {
        let has_flag = |name| {
            self.applications
                .get(name)
                .is_some_and(|flags| flags.contains(flag))
        };
        !self.server_only.contains(flag) && application.is_none_or(has_flag)
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }
}
