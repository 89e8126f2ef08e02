//! What a directory of files said last about an object.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use super::{StoredValue, require};
use crate::model::command::{Kind, ObjectId};

const NAME_LEN_MAX: usize = 64;

/// A file as it was last applied. It is the base of the next merge, and says that its directory owns the object. Its key
/// is the directory's name, the object's kind, its environment if it has one, and its key, separated by spaces.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AppliedFile {
    /// The cluster that the file was exported from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The highest version of that cluster that the file has named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exported_version: Option<u64>,
    /// Whether the file was removed while another directory kept the object. The value is the base if the file returns.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_released: bool,
    /// Whether the file was removed, and its object is gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_removed: bool,
    /// Whether no file was applied yet, so that the record holds only `tried`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_placeholder: bool,
    /// A later text of the file, which a run has tried to apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tried: Option<TriedFile>,
    /// Only in a request without a value: the version at which the object equaled the file. If the object has changed
    /// since, the stored record stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_version: Option<u64>,
    /// The file's value, if the object has another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Map<String, Value>>")]
    pub value: Option<Box<RawValue>>,
}

/// An edit that was refused, or waits for an approval. It tells a later disable from the other half of a swap (S3).
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TriedFile {
    /// The hash of the file's text.
    pub hash: String,
    /// The cluster's version when the first run planned it.
    pub version: u64,
}

impl AppliedFile {
    /// The name that every run of `pennon apply` has. No directory can have it.
    pub const SHARED: &str = "-";

    /// The record of an object under a directory's name.
    pub fn id(directory: &str, object: &ObjectId) -> ObjectId {
        let (kind, key) = (object.kind().as_str(), object.key());
        let key = match object.environment() {
            Some(environment) => format!("{directory} {kind} {environment} {key}"),
            None => format!("{directory} {kind} {key}"),
        };
        ObjectId::unchecked(Kind::AppliedFile, None, key)
    }

    /// The directory and the object of a record. `None` for an object of another kind.
    pub fn subject(id: &ObjectId) -> Option<(&str, ObjectId)> {
        (id.kind() == Kind::AppliedFile).then(|| Self::split(id.key()))?
    }

    /// The object of a record, or any other object itself. Rights to a record are those to its object.
    pub fn subject_or_self(id: &ObjectId) -> ObjectId {
        Self::subject(id).map_or_else(|| id.clone(), |(_, object)| object)
    }

    /// The named directory whose records are among these objects.
    pub fn directory_of<'a>(ids: impl IntoIterator<Item = &'a ObjectId>) -> Option<&'a str> {
        let mut names = ids.into_iter().filter_map(|id| Some(Self::subject(id)?.0));
        names.find(|name| *name != Self::SHARED)
    }

    fn split(key: &str) -> Option<(&str, ObjectId)> {
        let (directory, rest) = key.split_once(' ')?;
        let (kind, rest) = rest.split_once(' ')?;
        let kind = kind
            .parse()
            .ok()
            .filter(|kind| !Kind::is_operational(*kind))?;
        let (environment, key) = match rest.split_once(' ') {
            Some((environment, key)) => (Some(environment.parse().ok()?), key),
            None => (None, rest),
        };
        Some((directory, ObjectId::new(kind, environment, key).ok()?))
    }

    /// Checks the name of a directory.
    ///
    /// # Errors
    /// What a name must be.
    pub fn check_name(name: &str) -> Result<(), String> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let begins_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
        match begins_well && name.len() <= NAME_LEN_MAX && name.chars().all(is_allowed) {
            true => Ok(()),
            false => Err(format!(
                "a directory's name must begin with a letter or digit, and have up to {NAME_LEN_MAX} letters, \
                 digits, dots, hyphens and underscores"
            )),
        }
    }

    pub(crate) fn check_key(key: &str) -> Result<(), String> {
        match Self::split(key) {
            Some((Self::SHARED, _)) => Ok(()),
            Some((directory, _)) => Self::check_name(directory),
            None => Err("the key must be DIRECTORY KIND [ENVIRONMENT] KEY".into()),
        }
    }

    /// Whether the directory had the file at its last run.
    pub fn owns(&self) -> bool {
        !self.is_removed && !self.is_released
    }

    /// The file's text, given its object's. `None` if the file was removed.
    pub fn text<'a>(&'a self, object: Option<&'a str>) -> Option<&'a str> {
        let own = self.value.as_deref().map(RawValue::get);
        own.or(object).filter(|_| !self.is_removed)
    }

    /// Makes it the record of a file with this text, for an object with that one.
    pub fn set_text(&mut self, file: &str, object: Option<&str>) {
        // Another order of fields has the same length, so few texts need parsing.
        let parsed = |text| serde_json::from_str::<Value>(text).ok();
        let is_same = object.is_some_and(|object| {
            object == file || object.len() == file.len() && parsed(object) == parsed(file)
        });
        self.value = RawValue::from_string(file.into()).ok().filter(|_| !is_same);
    }

    /// As it is stored.
    pub fn to_text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

impl StoredValue for AppliedFile {
    /// The value can be megabytes that a write waits for, so it is not parsed.
    fn parse(json: &str) -> Result<Self, Vec<Fault>> {
        let read = || {
            require(json.starts_with('{'), "", "must be an object")?;
            let record: Self =
                serde_json::from_str(json).map_err(|why| Fault::new("", why.to_string()))?;
            record.check().map(|()| record)
        };
        read().map_err(|fault| vec![fault])
    }

    fn check(&self) -> Result<(), Fault> {
        let is_allowed = |value: &RawValue| value.get().starts_with('{') && !self.is_removed;
        require(
            self.value.as_deref().is_none_or(is_allowed),
            "/value",
            "must be an object, and absent for a removed file",
        )
    }
}
