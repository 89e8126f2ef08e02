//! The values of NDJSON, indented objects as jq writes them, or the items of a JSON array.

use std::io::{self, Read};

use pennon_evaluator::StrictJson;
use serde_json::Value;

use super::lines::{Lines, ROW_BYTES_MAX};

/// Bounds the memory of one row.
const ROW_VALUES_MAX: usize = 200_000;

/// Whether a text that begins so is JSON. `{0A1B…}` is an id, and `[id]` the name of a column.
pub(super) fn begins(text: &str) -> bool {
    let mut visible = text.chars().filter(|one| !one.is_whitespace());
    matches!(
        (visible.next(), visible.next()),
        (None, _)
            | (Some('{'), None | Some('"' | '}'))
            | (
                Some('['),
                None | Some('"' | '\'' | '{' | '[' | ']' | '-' | '0'..='9')
            )
    )
}

pub struct Json<'a> {
    lines: Lines<'a>,
    /// How many arrays and objects are open; `None` for NDJSON.
    depth: Option<u32>,
}

impl<'a> Json<'a> {
    pub(super) fn new(lines: Lines<'a>) -> Self {
        let start = lines.start.trim_start();
        let is_indented = start.lines().next().map(str::trim_end) == Some("{");
        let depth = (start.starts_with('[') || is_indented).then_some(0);
        Self { lines, depth }
    }

    /// The next value or why it is unreadable, with its line number.
    pub fn next_value(&mut self) -> io::Result<Option<(u64, Result<Value, String>)>> {
        loop {
            let next = match self.depth {
                Some(_) => self.next_item()?,
                None => self
                    .lines
                    .next_line()?
                    .map(|line| (self.lines.number, line)),
            };
            let Some((line, text)) = next else {
                return Ok(None);
            };
            let text = text.trim_start_matches('\u{feff}').trim();
            if !text.is_empty() {
                return Ok(Some((line, parse(text))));
            }
        }
    }

    /// The next item of an outermost array, or the next outermost object. Several of either can follow each other.
    fn next_item(&mut self) -> io::Result<Option<(u64, String)>> {
        let (mut item, mut first_line) = (Vec::new(), None);
        let (mut in_string, mut is_escaped, mut is_outermost) = (false, false, false);
        let (depth, lines) = (self.depth.get_or_insert(0), &mut self.lines);
        let failed =
            |number: u64, why: &str| io::Error::other(format!("line {}: {why}", number + 1));
        let finished = |item, number: u64| match String::from_utf8(item) {
            Ok(text) => Ok(Some((number + 1, text))),
            Err(_) => Err(failed(number, "invalid text encoding; save it as UTF-8")),
        };
        for byte in lines.utf8.by_ref().bytes() {
            let byte = byte.map_err(|why| {
                failed(
                    lines.number,
                    &format!("the file is damaged or incomplete: {why}"),
                )
            })?;
            lines.number += u64::from(byte == b'\n');
            match byte {
                _ if in_string => {
                    (in_string, is_escaped) =
                        (byte != b'"' || is_escaped, byte == b'\\' && !is_escaped)
                }
                _ if byte.is_ascii_whitespace() && item.is_empty() => continue,
                b'[' if *depth == 0 => {
                    *depth = 1;
                    continue;
                }
                b'{' if *depth == 0 => (*depth, is_outermost) = (2, true),
                _ if *depth == 0 => {
                    return Err(failed(
                        lines.number,
                        "invalid JSON after the array or object",
                    ));
                }
                b'}' if is_outermost && *depth == 2 => {
                    *depth = 0;
                    item.push(byte);
                    return finished(item, first_line.unwrap_or(lines.number));
                }
                b',' | b']' if *depth == 1 => {
                    *depth -= u32::from(byte == b']');
                    return finished(item, first_line.unwrap_or(lines.number));
                }
                b'"' => in_string = true,
                b'[' | b'{' => *depth += 1,
                b']' | b'}' if *depth > 1 => *depth -= 1,
                _ => {}
            }
            first_line.get_or_insert(lines.number);
            item.push(byte);
            if item.len() > ROW_BYTES_MAX {
                return Err(failed(lines.number, "an item is longer than 16 MiB"));
            }
        }
        match depth {
            0 => Ok(None),
            _ => Err(failed(
                lines.number,
                "the JSON array or object is not closed",
            )),
        }
    }
}

fn parse(text: &str) -> Result<Value, String> {
    if text.len() > ROW_VALUES_MAX {
        pennon_import::check_size(text, ROW_VALUES_MAX)?;
    }
    let value = serde_json::from_str(text).map(|StrictJson(value)| value);
    value.map_err(|why| format!("invalid JSON at column {}", why.column()))
}
