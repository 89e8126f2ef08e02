//! Which column, or which constant, gives each field of an event.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::rows::{Row, normalized};
use crate::commands::events::FIELDS;

/// The start of a field that is one attribute.
pub(super) const ATTRIBUTE: &str = "attributes.";
/// Sinks and `/exposures` add these, so they are ignored without a note.
const EXPECTED: [&str; 2] = ["environment", "cursor"];
/// NDJSON can have new names in every row.
const COLUMNS_MAX: usize = 1_000;
const COLUMNS_SHOWN: usize = 30;

/// The values of one row by field. A field that has no column is absent.
pub(super) type Fields = BTreeMap<String, Value>;

/// Parses `FIELD=TEXT`.
pub(super) fn parse_pair(text: &str) -> Result<(String, String), String> {
    let (field, rest) = text
        .split_once('=')
        .ok_or("expected a field, = and its source")?;
    let field = field.trim();
    if FIELDS.contains(&field)
        || field
            .strip_prefix(ATTRIBUTE)
            .is_some_and(|name| !name.is_empty())
    {
        return Ok((field.into(), rest.into()));
    }
    Err(format!(
        "{field} is not a field; before the =, write one of {} or {ATTRIBUTE}NAME",
        FIELDS.join(", ")
    ))
}

pub(super) struct Mapping {
    /// The columns that `--map` names, by field. An empty name means that the field has no column.
    explicit: BTreeMap<String, String>,
    /// Those, and the columns that are named after a field.
    columns: BTreeMap<String, String>,
    constants: Fields,
    /// The columns of the file, and the paths into them that `--map` names.
    seen: BTreeSet<String>,
}

impl Mapping {
    pub(super) fn new(map: &[(String, String)], set: &[(String, String)]) -> Result<Self, String> {
        let mut given = BTreeSet::new();
        if let Some((field, _)) = map
            .iter()
            .chain(set)
            .find(|(field, _)| !given.insert(field))
        {
            return Err(format!("--map and --set give {field} more than once"));
        }
        let explicit: BTreeMap<_, _> = map
            .iter()
            .map(|(field, column)| (field.clone(), normalized(column)))
            .collect();
        let mut columns = explicit.clone();
        columns.retain(|_, column| !column.is_empty());
        for field in FIELDS.map(String::from) {
            // With `--map subject_key=id`, the column is not also the event's id.
            if !given.contains(&field) && !explicit.values().any(|column| *column == field) {
                columns.insert(field.clone(), field);
            }
        }
        let constants = set
            .iter()
            .map(|(field, text)| (field.clone(), text.as_str().into()));
        Ok(Self {
            explicit,
            columns,
            constants: constants.collect(),
            seen: BTreeSet::new(),
        })
    }

    pub(super) fn fields(&self, row: &Row) -> Result<Fields, String> {
        let mut fields = self.constants.clone();
        for (field, column) in &self.columns {
            if let Some(value) = find(row, column)? {
                fields.insert(field.clone(), value.clone());
            }
        }
        Ok(fields)
    }

    /// Notes the columns of a row, for [`Self::check`] and [`Self::ignored`].
    pub(super) fn observe(&mut self, row: &Row) {
        for column in self.explicit.values() {
            if !self.seen.contains(column) && find(row, column) != Ok(None) {
                self.seen.insert(column.clone());
            }
        }
        for (name, _) in row {
            let is_wanted = self.seen.len() < COLUMNS_MAX || FIELDS.contains(&name.as_str());
            if is_wanted && !self.seen.contains(name) {
                self.seen.insert(name.clone());
            }
        }
    }

    /// Checks the header of a CSV file.
    pub(super) fn check_header(&mut self, header: &[String]) -> Result<(), String> {
        let names = header.iter().filter(|name| !name.is_empty());
        let row = names.map(|name| (name.clone(), Value::Null)).collect();
        self.observe(&row);
        if !self.fields(&row)?.contains_key("subject_key")
            && !self.explicit.contains_key("subject_key")
        {
            return Err(format!(
                "the column subject_key is required, and the first row has: {}. Name the columns \
                 in the first row, or pass --map subject_key=COLUMN",
                listed(&self.seen)
            ));
        }
        self.check()
    }

    /// Refuses a file whose events would be recorded without a field that it probably has.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.seen.is_empty() {
            return Ok(());
        }
        let mut mapped = self.explicit.values().filter(|column| !column.is_empty());
        if let Some(missing) = mapped.find(|column| !self.seen.contains(*column)) {
            let columns = listed(&self.seen);
            return Err(format!(
                "--map names the column {missing}, but the file has: {columns}"
            ));
        }
        let lacks_time = self
            .columns
            .get("at")
            .is_some_and(|at| !self.seen.contains(at));
        match self
            .unused()
            .find(|name| lacks_time && is_named_like_a_time(name))
        {
            Some(time) => Err(format!(
                "there is no column at; pass --map at={time} to use that column, or --map at= to \
                 give the events the time of the import"
            )),
            None => Ok(()),
        }
    }

    /// The names of the columns that no field uses, if there are any.
    pub(super) fn ignored(&self) -> Option<String> {
        Some(listed(self.unused())).filter(|names| !names.is_empty())
    }

    fn unused(&self) -> impl Iterator<Item = &String> {
        self.seen.iter().filter(|name| {
            let is_used =
                |column: &String| column == *name || column.split('.').next() == Some(name);
            !EXPECTED.contains(&name.as_str()) && !self.columns.values().any(is_used)
        })
    }
}

/// The value of a column, or of a path such as `properties.total` into nested JSON.
fn find<'a>(row: &'a Row, column: &str) -> Result<Option<&'a Value>, String> {
    let mut matches = row.iter().filter(|(name, _)| name == column);
    match (matches.next(), matches.next(), column.rsplit_once('.')) {
        (Some(_), Some(_), _) => Err(format!("repeated column {column}")),
        (Some((_, value)), None, _) => Ok(Some(value)),
        (None, _, Some((parent, key))) => {
            let nested = find(row, parent)?.and_then(Value::as_object);
            let found = nested
                .into_iter()
                .flatten()
                .find(|(name, _)| normalized(name) == key);
            Ok(found.map(|(_, value)| value))
        }
        (None, _, None) => Ok(None),
    }
}

fn is_named_like_a_time(name: &str) -> bool {
    let is_word = |word| matches!(word, "at" | "ts" | "dt" | "day" | "created" | "createdat");
    ["time", "date", "timestamp"]
        .iter()
        .any(|end| name.ends_with(end) || name.starts_with(end))
        || name.split(['_', '-']).any(is_word)
}

fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let mut names = names.into_iter().map(|name| format!("{name:.60}"));
    let mut shown: Vec<_> = names.by_ref().take(COLUMNS_SHOWN).collect();
    shown.extend(names.next().map(|_| "…".into()));
    shown.join(", ")
}
