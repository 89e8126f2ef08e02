//! Which column, or which constant, gives each field of an event.

use std::collections::{BTreeMap, BTreeSet};

use pennon_editing::table::{Row, normalized};
use serde_json::Value;

use crate::commands::events::FIELDS;

/// The start of a field that is one attribute.
pub(super) const ATTRIBUTE: &str = "attributes.";
/// Sinks and `/exposures` add these, so they are ignored without a note.
const EXPECTED: [&str; 2] = ["environment", "cursor"];
/// A file of outcomes can have columns with these names that mean something else.
const NOT_OF_OUTCOMES: [&str; 7] = [
    "type",
    "flag",
    "variant",
    "version",
    "experiment",
    "unit",
    "attributes",
];
/// And so can a file of exposures.
const NOT_OF_EXPOSURES: [&str; 3] = ["type", "metric", "value"];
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

/// Parses `COLUMN=VALUE`.
pub(super) fn parse_condition(text: &str) -> Result<(String, String), String> {
    let pair = text
        .split_once('=')
        .filter(|(column, _)| !column.trim().is_empty());
    let (column, value) = pair.ok_or("expected a column, = and a value")?;
    Ok((normalized(column), value.into()))
}

pub(super) struct Mapping {
    /// By column, the values that select a row.
    conditions: BTreeMap<String, Vec<String>>,
    /// The columns that `--map` names, by field. An empty name means that the field has no column.
    explicit: BTreeMap<String, String>,
    /// Those, and the columns that are named after a field.
    columns: BTreeMap<String, String>,
    /// The columns that are named after an attribute that outcomes keep, by field.
    attribute_columns: BTreeMap<String, String>,
    constants: Fields,
    /// The columns of the file, and the paths into them that `--map` names.
    seen: BTreeSet<String>,
}

impl Mapping {
    pub(super) fn new(
        map: &[(String, String)],
        set: &[(String, String)],
        conditions: &[(String, String)],
    ) -> Result<Self, String> {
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
        let is_set = |field: &str| set.iter().any(|(name, _)| name == field);
        let foreign: &[&str] = match (is_set("metric"), is_set("flag")) {
            (true, _) => &NOT_OF_OUTCOMES,
            (false, true) => &NOT_OF_EXPOSURES,
            (false, false) => &[],
        };
        for field in FIELDS
            .into_iter()
            .filter(|field| !foreign.contains(field))
            .map(String::from)
        {
            // With `--map subject_key=id`, the column is not also the event's id.
            if !given.contains(&field) && !explicit.values().any(|column| *column == field) {
                columns.insert(field.clone(), field);
            }
        }
        let constants = set
            .iter()
            .map(|(field, text)| (field.clone(), text.as_str().into()));
        let mut by_column = BTreeMap::<_, Vec<_>>::new();
        for (column, value) in conditions {
            by_column
                .entry(column.clone())
                .or_default()
                .push(value.clone());
        }
        Ok(Self {
            conditions: by_column,
            explicit,
            columns,
            attribute_columns: BTreeMap::new(),
            constants: constants.collect(),
            seen: BTreeSet::new(),
        })
    }

    /// Reads these attributes of outcomes from the columns with their names. A recorded outcome cannot gain them later.
    pub(super) fn expect_attributes(&mut self, names: &[String]) {
        for name in names {
            let field = format!("{ATTRIBUTE}{name}");
            if !self.explicit.contains_key(&field) && !self.constants.contains_key(&field) {
                self.attribute_columns.insert(field, normalized(name));
            }
        }
    }

    /// Whether a name marks the header of a CSV file.
    pub(super) fn reads(&self, name: &str) -> bool {
        self.columns
            .get("subject_key")
            .is_some_and(|column| column == name)
    }

    /// Whether a row has one of the values of `--where` in each of its columns.
    pub(super) fn selects(&self, row: &Row) -> bool {
        self.conditions
            .iter()
            .all(|(column, values)| match find(row, column) {
                Ok(Some(Value::String(text))) => values.contains(text),
                Ok(None | Some(Value::Null)) => values.contains(&String::new()),
                Ok(Some(other)) => values.contains(&other.to_string()),
                Err(_) => false,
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

    pub(super) fn add_attributes(&self, row: &Row, outcome: &mut Fields) -> Result<(), String> {
        for (field, column) in &self.attribute_columns {
            if let Some(value) = find(row, column)?.filter(|value| *value != "") {
                outcome.insert(field.clone(), value.clone());
            }
        }
        Ok(())
    }

    /// Removes the fields of an outcome that only the name of a column has made a field of exposures.
    pub(super) fn keep_outcome(&self, fields: &mut Fields) {
        let is_mapped = self.explicit.contains_key("metric");
        // Another tool's column of that name may hold anything.
        let has_attributes = match fields.get("attributes") {
            Some(Value::String(text)) => text.trim_start().starts_with('{'),
            other => other.is_some_and(Value::is_object),
        };
        // With the columns of an export, a row that has both a metric and a flag is a mistake.
        let is_foreign = |name: &str| {
            NOT_OF_OUTCOMES.contains(&name) && (is_mapped || !matches!(name, "type" | "flag"))
        };
        fields.retain(|name, _| {
            !is_foreign(name)
                || has_attributes && name == "attributes"
                || self.explicit.contains_key(name)
                || self.constants.contains_key(name)
        });
    }

    /// Notes the columns of a row, for [`Self::check`] and [`Self::ignored`].
    pub(super) fn observe(&mut self, row: &Row) {
        for column in self.explicit.values().chain(self.conditions.keys()) {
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
        let mapped = self.explicit.values().filter(|column| !column.is_empty());
        let mut named = mapped
            .map(|column| ("--map", column))
            .chain(self.conditions.keys().map(|column| ("--where", column)));
        if let Some((option, missing)) = named.find(|(_, column)| !self.seen.contains(*column)) {
            let columns = listed(&self.seen);
            return Err(format!(
                "{option} names the column {missing}, but the file has: {columns}"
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

    pub(super) fn has_column(&self, field: &str) -> bool {
        let column = self.columns.get(field);
        column.is_some_and(|column| self.seen.contains(column))
    }

    /// The names of the columns that no field uses, if there are any.
    pub(super) fn ignored(&self) -> Option<String> {
        Some(listed(self.unused())).filter(|names| !names.is_empty())
    }

    fn unused(&self) -> impl Iterator<Item = &String> {
        self.seen.iter().filter(|name| {
            let is_used =
                |column: &String| column == *name || column.split('.').next() == Some(name);
            !EXPECTED.contains(&name.as_str())
                && !self
                    .columns
                    .values()
                    .chain(self.attribute_columns.values())
                    .chain(self.conditions.keys())
                    .any(is_used)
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
