//! Writes events as NDJSON or CSV.

use std::io::{self, Write};

use pennon_client::api::Event;
use pennon_editing::table::cell;
use serde_json::{Value, json};

use super::{FIELDS, FileFormat};
use crate::output::terminal::{brief, shown};

pub(super) struct EventWriter<W> {
    out: W,
    format: FileFormat,
    /// Makes control characters visible. A file keeps them, so that it imports unchanged.
    is_terminal: bool,
}

impl<W: Write> EventWriter<W> {
    pub(super) fn new(mut out: W, format: FileFormat, is_terminal: bool) -> io::Result<Self> {
        if format == FileFormat::Csv {
            writeln!(out, "{}", FIELDS.join(","))?;
        }
        Ok(Self {
            out,
            format,
            is_terminal,
        })
    }

    pub(super) fn write(&mut self, events: &[Event]) -> io::Result<()> {
        let events = events.iter().map(|event| json!(event));
        match self.format {
            FileFormat::Ndjson => {
                for event in events {
                    writeln!(self.out, "{}", json_line(&event, self.is_terminal))?;
                }
                self.out.flush()
            }
            FileFormat::Csv => {
                let mut csv = csv::Writer::from_writer(&mut self.out);
                for event in events {
                    csv.write_record(FIELDS.map(|name| csv_cell(&event[name], self.is_terminal)))?;
                }
                csv.flush()
            }
        }
    }
}

fn csv_cell(value: &Value, is_terminal: bool) -> String {
    match value {
        Value::Null => String::new(),
        Value::Number(number) => number.to_string(),
        text if is_terminal => cell::escape(&shown(&brief(text)).replace('\n', "\\n")),
        text => cell::escape(&brief(text)),
    }
}

/// JSON escapes only the first 32 control characters by itself.
fn json_line(event: &Value, is_terminal: bool) -> String {
    let line = event.to_string();
    if !is_terminal {
        return line;
    }
    let escape = |character: char| match character.to_string() {
        text if shown(&text) == text => text,
        _ => format!("\\u{:04x}", u32::from(character)),
    };
    line.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on_a_terminal(format: FileFormat) -> String {
        let event = build!(Event {
            id: "i".into(),
            subject_key: "\u{1b}[2J\u{9b}\u{202e}\nü".into()
        });
        let mut out = Vec::new();
        EventWriter::new(&mut out, format, true)
            .unwrap()
            .write(&[event])
            .unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_terminal_gets_no_control_characters() {
        assert_eq!(
            on_a_terminal(FileFormat::Csv).lines().nth(1),
            Some(r"i,,\u{1b}[2J\u{9b}\u{202e}\nü,,,,,,,,,")
        );
        assert_eq!(
            on_a_terminal(FileFormat::Ndjson).trim_end(),
            r#"{"id":"i","subject_key":"\u001b[2J\u009b\u202e\nü"}"#
        );
    }
}
