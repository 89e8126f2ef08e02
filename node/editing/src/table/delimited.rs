//! CSV with any usual delimiter, without the titles, rules and totals that reports put around it.

use std::collections::VecDeque;
use std::io::{self, Cursor, Read};

use csv::StringRecord;
use serde_json::Value;

use super::lines::{Lines, ROW_BYTES_MAX};
use super::{Header, Row, cell, normalized};

/// The header is looked for in so many lines.
pub(crate) const HEAD_LINES_MAX: usize = 12;
/// The name of an unnamed first column, as pandas and R write it.
const INDEX: &str = "(index)";
const TOTALS: [&str; 6] = ["total", "totals", "grand_total", "sum", "summe", "gesamt"];
const OPEN_QUOTE: &str = "a quote is not closed";

/// Gives the CSV parser one line at a time, so that the line number is that of its latest record.
struct Feed<'a> {
    /// Lines that were read ahead, with their numbers.
    head: VecDeque<(u64, String)>,
    lines: Lines<'a>,
    line: Cursor<String>,
    /// The first line of the record that is being read, and its size so far.
    record: Option<(u64, usize)>,
    quotes: usize,
    has_borders: bool,
}

impl Feed<'_> {
    fn next_line(&mut self) -> io::Result<Option<(u64, String)>> {
        match self.head.pop_front() {
            Some(line) => Ok(Some(line)),
            None => Ok(self
                .lines
                .next_line()?
                .map(|line| {
                    if self.has_borders {
                        without_borders(&line).unwrap_or(line)
                    } else {
                        line
                    }
                })
                .map(|line| (self.lines.number, line))),
        }
    }
}

impl Read for Feed<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        // Empty lines between records are skipped here, so that they are not taken for the start of one.
        while self.line.position() == self.line.get_ref().len() as u64 {
            let Some((number, line)) = self.next_line()? else {
                return Ok(0);
            };
            if self.record.is_some() || !line.trim_matches(['\r', '\n']).is_empty() {
                let (start, bytes) = self.record.get_or_insert((number, 0));
                *bytes += line.len();
                if *bytes > ROW_BYTES_MAX {
                    return Err(io::Error::other(format!("line {start}: {OPEN_QUOTE}")));
                }
                self.quotes += line.matches('"').count();
                self.line = Cursor::new(line);
            }
        }
        self.line.read(out)
    }
}

/// Whether a line is a horizontal border, as psql, mysql or Markdown draws it, or a Markdown fence.
fn is_rule(line: &str) -> bool {
    let line = line.trim();
    if line.starts_with("```") {
        return true;
    }
    line.len() >= 3
        && line.contains(['-', '=', '─'])
        && line.chars().all(|one| "-=+|: ─┌┬┐├┼┤└┴┘".contains(one))
}

/// Turns a row such as `| a | b |` into cells with tabs between them.
fn without_borders(line: &str) -> Option<String> {
    let line = &line.replace('│', "|");
    let inner = line.trim().strip_prefix('|')?.strip_suffix('|')?;
    // In a padded row, a bar without a space is part of an id, as in auth0|7.
    let parts = inner.split("\\|").map(|part| match inner.starts_with(' ') {
        true => part.replace(" |", "\t").replace("| ", "\t"),
        false => part.replace('|', "\t"),
    });
    (!is_rule(line)).then(|| format!(" {}\n", Vec::from_iter(parts).join("|")))
}

fn reader<R: Read>(input: R, delimiter: u8) -> csv::Reader<R> {
    csv::ReaderBuilder::new()
        .delimiter(delimiter)
        .flexible(true)
        .has_headers(false)
        .from_reader(input)
}

/// The one of `delimiters` that a line has most often outside quotes. The last one wins a tie.
fn delimiter(line: &str, delimiters: &[u8]) -> Option<u8> {
    let count = |delimiter: &u8| {
        line.split('"')
            .step_by(2)
            .map(|part| part.matches(char::from(*delimiter)).count())
            .sum::<usize>()
    };
    delimiters
        .iter()
        .copied()
        .filter(|one| count(one) > 0)
        .max_by_key(count)
}

/// The normalized cells of a line that are not empty.
fn names(line: &str, delimiter: u8) -> Vec<String> {
    // A line of text is always a record.
    let record = reader(line.as_bytes(), delimiter)
        .into_records()
        .flatten()
        .next()
        .unwrap_or_default();
    Vec::from_iter(
        record
            .iter()
            .map(normalized)
            .filter(|name| !name.is_empty()),
    )
}

/// The position of the header among the first lines, and its delimiter.
fn find_header(
    lines: &[&str],
    fixed: Option<u8>,
    is_known: &dyn Fn(&str) -> bool,
) -> Option<(usize, Option<u8>)> {
    lines.iter().enumerate().find_map(|(at, line)| {
        let found = fixed.or_else(|| delimiter(line, b"|\t;,"));
        let cells = names(line, found.unwrap_or(b','));
        let is_title = |above: &&str| match cells.len() {
            _ if is_rule(above) => true,
            // In a list of one column, any text above would be an id, and so would this line.
            1 => names(above, b',').is_empty(),
            len => names(above, found.unwrap_or(b',')).len() < len,
        };
        let is_header = cells.iter().any(|name| is_known(name)) && lines[..at].iter().all(is_title);
        is_header.then_some((at, found))
    })
}

/// The same for the header of a drawn table, whatever its names: the first padded row, if a rule follows it.
fn find_underlined(lines: &[&str]) -> Option<(usize, Option<u8>)> {
    let at = lines.iter().position(|line| line.starts_with(' '))?;
    is_rule(lines.get(at + 1)?).then(|| (at, delimiter(lines[at], b"|")))
}

pub struct Delimited<'a> {
    csv: csv::Reader<Feed<'a>>,
    pub delimiter: u8,
    /// Normalized. A column without a name has an empty one. Empty if the table has no header.
    pub header: Vec<String>,
    /// As written, to recognize it in files that were concatenated.
    pub header_record: StringRecord,
    /// The titles and totals that were left out.
    pub skipped: Vec<String>,
    ahead: Option<(u64, StringRecord)>,
}

impl<'a> Delimited<'a> {
    pub(super) fn open(mut lines: Lines<'a>, header: &Header<'_>) -> io::Result<Self> {
        let (mut head, mut len) = (VecDeque::new(), 0);
        while head.len() < HEAD_LINES_MAX
            && len < ROW_BYTES_MAX
            && let Some(line) = lines.next_line()?
        {
            len += line.len();
            if !(head.is_empty() && line.trim().is_empty()) {
                head.push_back((lines.number, line));
            }
        }
        // Windows PowerShell's Export-Csv begins with the type of the objects.
        head.pop_front_if(|(_, line)| line.starts_with("#TYPE "));
        let declared = head.pop_front_if(|(_, line)| line.starts_with("sep="));
        let declared = declared.and_then(|(_, line)| delimiter(&line, b"|\t;,"));
        // A quoted cell of a CSV file can hold a drawn table.
        let has_borders = head
            .iter()
            .take_while(|(_, line)| line.matches('"').count().is_multiple_of(2))
            .any(|(_, line)| is_rule(line) && line.trim().starts_with(['+', '|', '┌']));
        for (_, line) in head.iter_mut().filter(|_| has_borders) {
            *line = without_borders(line).unwrap_or_else(|| line.clone());
        }
        let fixed = has_borders.then_some(b'\t');
        let texts = Vec::from_iter(head.iter().map(|(_, line)| line.as_str()));
        let found = find_header(&texts, fixed, header.is_known)
            .or_else(|| find_underlined(&texts))
            .or_else(|| find_header(&texts, fixed, &header.is_likely));
        // Without a header, `|` is more likely part of an id, as in auth0|7.
        let others = || texts.iter().find_map(|line| delimiter(line, b"\t;,"));
        let delimiter = declared
            .or(fixed)
            .or(found.and_then(|(_, delimiter)| delimiter))
            .or_else(others)
            .unwrap_or(b',');
        let titles = head.drain(..found.map_or(0, |(at, _)| at));
        let skipped = titles
            .filter(|(_, line)| !is_rule(line) && !names(line, delimiter).is_empty())
            .map(|(number, line)| describe(number, &line))
            .collect();
        let feed = Feed {
            head,
            lines,
            line: Cursor::default(),
            record: None,
            quotes: 0,
            has_borders,
        };
        let mut table = Self {
            csv: reader(feed, delimiter),
            delimiter,
            header: Vec::new(),
            header_record: StringRecord::new(),
            skipped,
            ahead: None,
        };
        if found.is_some() || header.is_required {
            table.header_record = table.read()?.unwrap_or_default().1;
            table.header = table.header_record.iter().map(normalized).collect();
            if let Some(first) = table.header.first_mut().filter(|name| name.is_empty()) {
                *first = INDEX.into();
            }
        }
        Ok(table)
    }

    /// Only such a table has totals or repeats its header. In a list, those lines cannot be told from ids.
    fn has_several_columns(&self) -> bool {
        self.header.iter().filter(|name| !name.is_empty()).count() > 1
    }

    fn read(&mut self) -> io::Result<Option<(u64, StringRecord)>> {
        if let Some(ahead) = self.ahead.take() {
            return Ok(Some(ahead));
        }
        let mut record = StringRecord::new();
        while self.csv.read_record(&mut record)? {
            let (line, _) = self.csv.get_mut().record.take().unwrap_or_default();
            let text = record.as_slice().trim();
            let repeats_header = self.has_several_columns() && record == self.header_record;
            if !text.is_empty() && !is_rule(text) && !repeats_header {
                return Ok(Some((line, record)));
            }
        }
        Ok(None)
    }

    /// The next record, with its line number.
    pub fn next_record(&mut self) -> io::Result<Option<(u64, StringRecord)>> {
        let Some((line, record)) = self.read()? else {
            return Ok(None);
        };
        let first = first_value(&record);
        let is_total = self.has_several_columns() && TOTALS.contains(&first.trim_end_matches(':'));
        if is_total || is_row_count(&first) {
            self.ahead = self.read()?;
            let is_timing =
                |(_, next): &mut (u64, StringRecord)| next.as_slice().starts_with("Time: ");
            // With \timing, psql prints the duration after the row count.
            if self.ahead.take_if(is_timing).is_some() {
                self.ahead = self.read()?;
            }
            if self.ahead.is_none() {
                self.skipped
                    .push(describe(line, &Vec::from_iter(&record).join(" ")));
                return Ok(None);
            }
        }
        Ok(Some((line, record)))
    }

    /// Whether the lines so far have an odd number of quotes.
    pub fn has_open_quote(&self) -> bool {
        self.csv.get_ref().quotes % 2 == 1
    }

    /// Refuses a record whose cells may not be those of the header.
    pub fn check(&self, record: &StringRecord) -> Result<(), String> {
        for (at, text) in record.iter().enumerate() {
            if self.contains_rows(text) {
                let count = text.lines().count() - 1;
                return Err(format!(
                    "{OPEN_QUOTE}, so the next {count} lines are part of this row"
                ));
            }
            if at >= self.header.len() && !text.trim().is_empty() {
                return Err(format!("column {} has a value but no name", at + 1));
            }
        }
        Ok(())
    }

    pub(super) fn row(&self, record: &StringRecord) -> Result<Row, String> {
        self.check(record)?;
        let mut row = Row::new();
        for (at, (name, text)) in self.header.iter().zip(record).enumerate() {
            match (name.is_empty(), text.trim().is_empty()) {
                (false, true) => row.push((name.clone(), Value::Null)),
                (false, false) => row.push((name.clone(), cell::unescape(text).into())),
                (true, true) => {}
                (true, false) => return Err(format!("column {} has a value but no name", at + 1)),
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

/// The first cell that is not empty, normalized.
fn first_value(record: &StringRecord) -> String {
    let first = record.iter().find(|cell| !cell.trim().is_empty());
    normalized(first.unwrap_or_default())
}

/// Whether a normalized cell is psql's `(2 rows)`, sqlcmd's `(2 rows affected)` or MySQL's `2 rows in set (0.00 sec)`.
fn is_row_count(cell: &str) -> bool {
    let words: Vec<&str> = cell.split('_').collect();
    let count = match words[..] {
        [count, "row)" | "rows)"] | [count, "row" | "rows", "affected)"] => count.strip_prefix('('),
        [count, "row" | "rows", "in", "set" | "set,", ..] => Some(count),
        _ => None,
    };
    count.is_some_and(|count| count.parse::<u64>().is_ok())
}

fn describe(number: u64, line: &str) -> String {
    format!(
        "skipped line {number}, which is not a row: \"{:.60}\"",
        line.trim().escape_debug().to_string()
    )
}
