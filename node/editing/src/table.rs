//! Streams the rows of a table as people and programs save it: CSV, NDJSON or a JSON array.

pub mod cell;
mod delimited;
mod json;
pub mod keys;
mod lines;
mod utf8;

use std::io;

use serde_json::Value;

pub use self::delimited::Delimited;
pub(crate) use self::delimited::HEAD_LINES_MAX;
use self::json::Json;
pub use self::lines::Lines;

/// Values by their normalized column name. An empty cell is null.
pub type Row = Vec<(String, Value)>;

pub fn normalized(name: &str) -> String {
    name.trim().to_lowercase().replace(' ', "_")
}

/// What tells the header of a CSV file from the title above it, and from a first row.
pub struct Header<'a> {
    /// Whether a normalized name is one that the reader looks for.
    pub is_known: &'a dyn Fn(&str) -> bool,
    /// The same for names that mark the header only if no row has a known one.
    pub is_likely: fn(&str) -> bool,
    /// Whether the first row is the header if no row has such a name.
    pub is_required: bool,
}

pub enum Table<'a> {
    Json(Json<'a>),
    Csv(Box<Delimited<'a>>),
}

impl<'a> Table<'a> {
    /// `is_json` is detected from the content unless it is given.
    pub fn open(lines: Lines<'a>, is_json: Option<bool>, header: &Header<'_>) -> io::Result<Self> {
        Ok(
            match is_json.unwrap_or_else(|| json::begins(&lines.start)) {
                true => Self::Json(Json::new(lines)),
                false => Self::Csv(Box::new(Delimited::open(lines, header)?)),
            },
        )
    }

    pub fn csv(&self) -> Option<&Delimited<'a>> {
        match self {
            Self::Json(_) => None,
            Self::Csv(table) => Some(table),
        }
    }

    /// The next row or why it is unreadable, with its line number.
    pub fn next_row(&mut self) -> io::Result<Option<(u64, Result<Row, String>)>> {
        let object = |value| match value {
            Value::Object(fields) => Ok(fields
                .into_iter()
                .map(|(name, value)| (normalized(&name), value))
                .collect()),
            _ => Err("must be an object".into()),
        };
        Ok(match self {
            Self::Json(json) => json
                .next_value()?
                .map(|(line, value)| (line, value.and_then(object))),
            Self::Csv(table) => table
                .next_record()?
                .map(|(line, record)| (line, table.row(&record))),
        })
    }
}
