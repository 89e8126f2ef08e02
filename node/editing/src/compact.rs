//! JSON values as text. A tree takes ten times the memory, so commands that read everything keep these.

use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(from = "Value", into = "Value")]
pub struct Compact(Arc<str>);

impl Compact {
    pub fn of(value: &Value) -> Self {
        Self(value.to_string().into())
    }

    /// A text that has no spaces, such as a stored one.
    pub fn from_text(text: Arc<str>) -> Self {
        Self(text)
    }

    pub fn value(&self) -> Value {
        serde_json::from_str(self).unwrap_or_default()
    }
}

impl From<Value> for Compact {
    fn from(value: Value) -> Self {
        Self::of(&value)
    }
}

impl From<Compact> for Value {
    fn from(compact: Compact) -> Self {
        compact.value()
    }
}

impl Deref for Compact {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// The order of fields is no difference.
impl PartialEq for Compact {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || self.value() == other.value()
    }
}
