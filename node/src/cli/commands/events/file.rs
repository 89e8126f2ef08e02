//! Events as NDJSON and CSV files.

use std::io::{self, Write};

use pennon_client::api::Event;
use serde_json::{Map, Value, json};

use crate::cli::input::document;

const COLUMNS: [&str; 10] = [
    "id",
    "type",
    "subject_key",
    "at",
    "flag",
    "variant",
    "version",
    "experiment",
    "metric",
    "value",
];
/// Sinks and `/exposures` add these, and an import ignores them.
const IGNORED: [&str; 2] = ["environment", "cursor"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum FileFormat {
    Ndjson,
    Csv,
}

/// Each event, or why it is unreadable, with its line number.
type Rows<'a> = Box<dyn Iterator<Item = (u64, Result<Value, String>)> + 'a>;

/// Whether a spreadsheet would run the text as a formula, or reading would trim it. Such text is written after an
/// apostrophe, which an import removes.
fn needs_apostrophe(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    text.starts_with(['=', '+', '-', '@']) || text.trim() != text
}

impl FileFormat {
    pub(super) fn write_header(self, out: &mut impl Write) -> io::Result<()> {
        match self {
            Self::Csv => writeln!(out, "{}", COLUMNS.join(",")),
            Self::Ndjson => Ok(()),
        }
    }

    pub(super) fn write(self, out: &mut impl Write, events: &[Event]) -> io::Result<()> {
        let mut events = events.iter().map(|event| json!(event));
        if self == Self::Ndjson {
            return events.try_for_each(|event| writeln!(out, "{event}"));
        }
        let mut writer = csv::Writer::from_writer(Vec::new());
        for event in events {
            writer.write_record(COLUMNS.map(|column| match &event[column] {
                Value::Null => String::new(),
                Value::String(text) if needs_apostrophe(text) => format!("'{text}"),
                Value::String(text) => text.clone(),
                number => number.to_string(),
            }))?;
        }
        writer.flush()?;
        out.write_all(writer.get_ref())
    }
}

pub(super) fn read(text: &str, format: Option<FileFormat>) -> Result<Rows<'_>, String> {
    let is_json = text
        .trim_start()
        .chars()
        .next()
        .is_none_or(|first| first == '{');
    if format.map_or(!is_json, |format| format == FileFormat::Csv) {
        return read_csv(text);
    }
    let lines = (1..)
        .zip(text.lines().flat_map(|line| line.split('\r')))
        .filter(|(_, line)| !line.trim().is_empty());
    Ok(Box::new(lines.map(|(number, line)| {
        let mut event = document::json(line.trim_start_matches('\u{feff}').trim())
            .map_err(|why| format!("invalid JSON at column {}", why.column()));
        if let Ok(Value::Object(fields)) = &mut event {
            fields.retain(|name, _| !IGNORED.contains(&name.as_str()));
        }
        (number, event)
    })))
}

fn read_csv(text: &str) -> Result<Rows<'_>, String> {
    let first = text
        .trim_start()
        .split(['\n', '\r'])
        .next()
        .unwrap_or_default();
    let delimiter = first
        .bytes()
        .find(|byte| b",;\t|".contains(byte))
        .unwrap_or(b',');
    let reader = csv::ReaderBuilder::new()
        .delimiter(delimiter)
        .flexible(true)
        .has_headers(false)
        .from_reader(text.as_bytes());
    // The text is valid UTF-8 and in memory, so reading a record cannot fail.
    let records = reader
        .into_records()
        .flatten()
        .filter(|record| !record.as_slice().trim().is_empty());
    let mut records = records.skip(first.starts_with("sep=").into());
    let header: Vec<String> = records
        .next()
        .iter()
        .flatten()
        .map(|name| name.trim().to_lowercase().replace(' ', "_"))
        .collect();
    for (at, name) in header
        .iter()
        .enumerate()
        .filter(|(_, name)| !name.is_empty())
    {
        if !COLUMNS.iter().chain(&IGNORED).any(|known| known == name) || header[..at].contains(name)
        {
            return Err(format!(
                "unknown or repeated column {name:.60}; the first row must name columns from: {}",
                COLUMNS.join(", ")
            ));
        }
    }
    if let Some(missing) = ["id", "subject_key"]
        .iter()
        .find(|name| !header.iter().any(|have| have == *name))
    {
        return Err(format!("the column {missing} is required"));
    }
    Ok(Box::new(records.map(move |record| {
        // After CRLF or a blank line, a record's position is before the line breaks.
        let line = record.position().map_or(0, |at| {
            let breaks = text.as_bytes()[at.byte() as usize..]
                .iter()
                .take_while(|byte| b"\r\n".contains(byte));
            at.line() + breaks.filter(|byte| **byte == b'\n').count() as u64
        });
        (line, event(&header, &record, delimiter))
    })))
}

fn event(header: &[String], record: &csv::StringRecord, delimiter: u8) -> Result<Value, String> {
    let mut fields = Map::new();
    for (at, raw) in record
        .iter()
        .enumerate()
        .filter(|(_, cell)| !cell.trim().is_empty())
    {
        let cell = raw
            .strip_prefix('\'')
            .filter(|rest| needs_apostrophe(rest))
            .unwrap_or(raw.trim());
        let name = header.get(at).map_or("", String::as_str);
        let value = match name {
            "" => return Err(format!("column {} has a value but no name", at + 1)),
            _ if IGNORED.contains(&name) => continue,
            "version" => cell
                .parse::<u64>()
                .map_or_else(|_| cell.into(), Value::from),
            "value" if delimiter == b';' && may_be_thousands(cell) => {
                return Err(format!(
                    "the point in {cell} may separate thousands or decimals; remove it or write a decimal comma"
                ));
            }
            "value" => {
                // Spreadsheets that separate cells with semicolons write decimal commas.
                let number = if delimiter == b';' {
                    cell.replace(',', ".")
                } else {
                    cell.into()
                };
                number
                    .parse::<f64>()
                    .ok()
                    .filter(|number| number.is_finite())
                    .map_or_else(|| cell.into(), Value::from)
            }
            _ => cell.into(),
        };
        fields.insert(name.into(), value);
    }
    Ok(fields.into())
}

fn may_be_thousands(number: &str) -> bool {
    number
        .trim_start_matches('-')
        .split_once('.')
        .is_some_and(|(whole, rest)| rest.len() == 3 && matches!(whole.parse(), Ok(1..=999_u32)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_survives_a_round_trip_and_is_never_a_formula() {
        for key in [
            "=1+1",
            "'=1",
            "'a",
            "-5",
            " a",
            "a ",
            "\t",
            "a,\"b\"\n",
            "007",
            "ü",
        ] {
            let event = build!(Event {
                id: "i".into(),
                subject_key: key.into(),
                value: Some(-0.1)
            });
            for format in [FileFormat::Csv, FileFormat::Ndjson] {
                let mut out = Vec::new();
                format.write_header(&mut out).unwrap();
                format
                    .write(&mut out, std::slice::from_ref(&event))
                    .unwrap();
                let text = String::from_utf8(out).unwrap();
                assert!(!text.contains(",="), "{text}");
                assert_eq!(
                    read(&text, None)
                        .unwrap()
                        .map(|row| row.1.unwrap())
                        .collect::<Vec<_>>(),
                    [json!(event)]
                );
            }
        }
    }

    #[test]
    fn an_ambiguous_point_is_refused() {
        let rows = read("id;subject_key;value\na;s;1.200\nb;s;0.125\nc;s;1.25", None).unwrap();
        assert_eq!(
            rows.map(|row| row.1.ok().and_then(|event| event["value"].as_f64()))
                .collect::<Vec<_>>(),
            [None, Some(0.125), Some(1.25)]
        );
    }

    #[test]
    fn a_spreadsheet_file_is_read_with_its_line_numbers() {
        let rows: Vec<_> = read(
            "sep=;\r\nID; Subject Key;Value;\r\n\r\na; 007 ;1,5;\r\n;;;\r\nb;c;1;2\r\n",
            None,
        )
        .unwrap()
        .collect();
        assert_eq!(
            rows,
            [
                (
                    4,
                    Ok(json!({"id": "a", "subject_key": "007", "value": 1.5}))
                ),
                (6, Err("column 4 has a value but no name".into()))
            ]
        );
    }
}
