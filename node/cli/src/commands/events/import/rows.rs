//! Splits NDJSON and CSV into rows of named values.

use std::io::{self, Cursor, Read};

use serde_json::Value;

use crate::commands::events::{FileFormat, cell};
use crate::input::document;
use crate::input::source::{Lines, ROW_BYTES_MAX, Source};

/// Values by their normalized column name. An empty cell is null.
pub(super) type Row = Vec<(String, Value)>;

/// The name of an unnamed first column, as pandas and R write it.
const INDEX: &str = "(index)";

pub(super) fn normalized(name: &str) -> String {
    name.trim().to_lowercase().replace(' ', "_")
}

pub(super) enum Rows {
    Ndjson(Lines),
    Csv(Box<Table>),
}

impl Rows {
    pub(super) fn open(source: &Source, format: Option<FileFormat>) -> io::Result<Self> {
        let first = next_filled(&mut source.lines()?)?.unwrap_or_default();
        let first = first.trim();
        if first.starts_with('[')
            && first[1..]
                .trim_start()
                .chars()
                .next()
                .is_none_or(|next| next == '{')
        {
            return Err(io::Error::other(
                "it is a JSON array; write one object per line, for example with jq -c '.[]'",
            ));
        }
        let is_json = first.is_empty() || first.starts_with('{');
        match format.map_or(is_json, |format| format == FileFormat::Ndjson) {
            true => Ok(Self::Ndjson(source.lines()?)),
            false => Ok(Self::Csv(Box::new(Table::open(source.lines()?, first)?))),
        }
    }

    pub(super) fn table(&self) -> Option<&Table> {
        match self {
            Self::Ndjson(_) => None,
            Self::Csv(table) => Some(table),
        }
    }

    /// The next row or why it is unreadable, with its line number.
    pub(super) fn next_row(&mut self) -> io::Result<Option<(u64, Result<Row, String>)>> {
        match self {
            Self::Ndjson(lines) => {
                Ok(next_filled(lines)?.map(|line| (lines.number, object(&line))))
            }
            Self::Csv(table) => table.next_row(),
        }
    }
}

fn next_filled(lines: &mut Lines) -> io::Result<Option<String>> {
    loop {
        match lines.next_line()? {
            Some(line) if line.trim().is_empty() => {}
            line => return Ok(line),
        }
    }
}

fn object(line: &str) -> Result<Row, String> {
    match document::json(line.trim_start_matches('\u{feff}').trim()) {
        Ok(Value::Object(fields)) => Ok(fields
            .into_iter()
            .map(|(name, value)| (normalized(&name), value))
            .collect()),
        Ok(_) => Err("must be an object".into()),
        Err(why) => Err(format!("invalid JSON at column {}", why.column())),
    }
}

/// Gives the CSV parser one line at a time, so that the line number is that of its latest record.
struct Feed {
    lines: Lines,
    line: Cursor<String>,
    /// The first line of the record that is being read, and its size so far.
    record: Option<(u64, usize)>,
}

impl Read for Feed {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        // Empty lines between records are skipped here, so that they are not taken for the start of one.
        while self.line.position() == self.line.get_ref().len() as u64 {
            let Some(line) = self.lines.next_line()? else {
                return Ok(0);
            };
            if self.record.is_some() || !line.trim_matches(['\r', '\n']).is_empty() {
                let (start, bytes) = self.record.get_or_insert((self.lines.number, 0));
                *bytes += line.len();
                if *bytes > ROW_BYTES_MAX {
                    return Err(io::Error::other(format!("line {start}: {OPEN_QUOTE}")));
                }
                self.line = Cursor::new(line);
            }
        }
        self.line.read(out)
    }
}

const OPEN_QUOTE: &str = "a quote is not closed";

pub(super) struct Table {
    csv: csv::Reader<Feed>,
    pub(super) delimiter: u8,
    /// Normalized. A column without a name has an empty one.
    pub(super) header: Vec<String>,
    /// As written, to recognize it in files that were concatenated.
    header_record: csv::StringRecord,
}

impl Table {
    fn open(lines: Lines, first_line: &str) -> io::Result<Self> {
        let unquoted: String = first_line.split('"').step_by(2).collect();
        let count = |delimiter: &u8| unquoted.matches(char::from(*delimiter)).count();
        // The last one wins a tie.
        let delimiter = (*b"|\t;,").into_iter().max_by_key(count).unwrap_or(b',');
        let feed = Feed {
            lines,
            line: Cursor::default(),
            record: None,
        };
        let csv = csv::ReaderBuilder::new()
            .delimiter(delimiter)
            .flexible(true)
            .has_headers(false)
            .from_reader(feed);
        let mut table = Self {
            csv,
            delimiter,
            header: Vec::new(),
            header_record: csv::StringRecord::new(),
        };
        if first_line.starts_with("sep=") {
            table.next_record()?;
        }
        table.header_record = table.next_record()?.unwrap_or_default().1;
        table.header = table.header_record.iter().map(normalized).collect();
        if let Some(first) = table.header.first_mut().filter(|name| name.is_empty()) {
            *first = INDEX.into();
        }
        Ok(table)
    }

    fn next_record(&mut self) -> io::Result<Option<(u64, csv::StringRecord)>> {
        let mut record = csv::StringRecord::new();
        while self.csv.read_record(&mut record)? {
            let (line, _) = self.csv.get_mut().record.take().unwrap_or_default();
            if !record.as_slice().trim().is_empty() && record != self.header_record {
                return Ok(Some((line, record)));
            }
        }
        Ok(None)
    }

    fn next_row(&mut self) -> io::Result<Option<(u64, Result<Row, String>)>> {
        Ok(self
            .next_record()?
            .map(|(line, record)| (line, self.row(&record))))
    }

    fn row(&self, record: &csv::StringRecord) -> Result<Row, String> {
        let mut row = Row::new();
        for (at, text) in record.iter().enumerate() {
            if self.contains_rows(text) {
                let count = text.lines().count() - 1;
                return Err(format!(
                    "{OPEN_QUOTE}, so the next {count} lines are part of this row"
                ));
            }
            let name = self.header.get(at).filter(|name| !name.is_empty());
            match (name, text.trim().is_empty()) {
                (Some(name), true) => row.push((name.clone(), Value::Null)),
                (Some(name), false) => row.push((name.clone(), cell::unescape(text).into())),
                (None, true) => {}
                (None, false) => return Err(format!("column {} has a value but no name", at + 1)),
            }
        }
        Ok(row)
    }

    /// A stray quote in an ignored column would otherwise hide the rows after it without a trace.
    fn contains_rows(&self, cell: &str) -> bool {
        cell.lines().nth(1).is_some_and(|line| {
            line.split(char::from(self.delimiter)).count() >= self.header.len().max(3)
        })
    }
}
