//! Segment members, from pasted lists and from tables.

use std::io::Read;

use foldhash::HashSet;
use pennon_client::api::MembersEdit;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Limits, MemberEdit};
use serde_json::{Value, json};

use super::{EditError, invalid, note};
use crate::table::{Delimited, HEAD_LINES_MAX, Header, Lines, Table, cell, keys};

/// Column names, without case or punctuation, that are taken for a header.
const ID_HEADERS: [&str; 11] = [
    "id",
    "ids",
    "key",
    "userid",
    "userkey",
    "subjectkey",
    "targetingkey",
    "customerid",
    "accountid",
    "distinctid",
    "email",
];

/// What a subject can be.
const OWNERS: &str = "user member customer account subject device visitor client tenant org \
    organization company buyer subscriber";

/// Whether the first entry of a list names the others, as `customer` does above numbers, UUIDs or addresses.
fn has_heading(list: &[String]) -> bool {
    let [first, rest @ ..] = list else {
        return false;
    };
    let name = plain(first);
    let is_owner = OWNERS
        .split(' ')
        .any(|owner| owner == name.strip_suffix('s').unwrap_or(&name));
    let is_id = |id: &String| {
        id.contains(|c: char| c.is_ascii_digit() || c == '@') && !id.starts_with(first)
    };
    is_owner && !rest.is_empty() && rest.iter().all(is_id)
}

/// Whether a name is that of an id column, in a table that has none of [`ID_HEADERS`].
fn names_subjects(name: &str) -> bool {
    const KEYS: &str = "id uid uuid guid key email emailaddress identifier";
    let name = plain(name);
    let key = OWNERS
        .split(' ')
        .filter_map(|owner| name.strip_prefix(owner))
        .min_by_key(|rest| rest.len())
        .unwrap_or(&name);
    name == "username"
        || KEYS
            .split(' ')
            .any(|one| one == key.strip_suffix('s').unwrap_or(key) || one == key)
}

pub fn read_edit(edit: &MembersEdit, notes: &mut Vec<Warning>) -> Result<MemberEdit, EditError> {
    let mut ids = edit.ids.clone().unwrap_or_default();
    if let Some(text) = &edit.text {
        ids.extend(read(
            text.as_bytes(),
            edit.column.as_deref(),
            &edit.action,
            notes,
        )?);
    }
    if ids.is_empty() || ids.iter().any(String::is_empty) {
        return Err(invalid("expected at least one id, and no empty one"));
    }
    let action = serde_json::from_value(json!(edit.action)).map_err(|_| {
        invalid(format!(
            "unknown action {:?}; expected add, remove or exclude",
            edit.action
        ))
    })?;
    Ok(MemberEdit { action, ids })
}

/// The distinct ids of a list, or of one column of a table. Nothing else is kept in memory.
pub fn read(
    input: impl Read + Send,
    column: Option<&str>,
    action: &str,
    notes: &mut Vec<Warning>,
) -> Result<Vec<String>, EditError> {
    let mut ids = Ids {
        column: column.map(plain),
        // A removal applies to both lists of a segment.
        max: Limits::GREATEST.subjects_max * if action == "remove" { 2 } else { 1 },
        ..Ids::default()
    };
    let header = Header {
        is_known: &|name| ids.is_wanted(name),
        is_likely: |name| names_subjects(name) || name.ends_with("_id"),
        is_required: column.is_some(),
    };
    match Lines::new(input)
        .and_then(|lines| Table::open(lines, None, &header))
        .map_err(unreadable)?
    {
        Table::Json(mut json) => {
            while let Some((line, value)) = json.next_value().map_err(unreadable)? {
                ids.add_json(&value.map_err(|why| invalid(format!("line {line}: {why}")))?)?;
            }
        }
        Table::Csv(mut table) => {
            match table.header.is_empty() {
                true => {
                    ids.add_list(&mut table)?;
                    notes.extend(late_header(&ids));
                }
                false => ids.add_column(&mut table)?,
            }
            if table.has_open_quote() {
                return Err(invalid("a quote is not closed"));
            }
            notes.extend(table.skipped.into_iter().map(note));
        }
    }
    let source = ids.source.filter(|_| column.is_none());
    notes.extend(source.map(|name| note(format!("the ids are from the column {name:?}"))));
    match ids.lacking {
        0 => {}
        1 => notes.push(note("skipped 1 row without an id")),
        rows => notes.push(note(format!("skipped {rows} rows without an id"))),
    }
    notes.extend(damaged(&ids.all));
    Ok(ids.all)
}

/// A title above the header makes ids of both, which the user must be told.
fn late_header(ids: &Ids) -> Option<Warning> {
    let name = ids
        .all
        .iter()
        .take(HEAD_LINES_MAX)
        .find(|id| ids.is_wanted(id))?;
    Some(note(format!(
        "{name:?} and the lines above it were read as ids, because only the first line can be a header"
    )))
}

/// One warning for each way in which a tool seems to have changed ids.
pub fn damaged(ids: &[String]) -> Vec<Warning> {
    let mut seen = HashSet::default();
    Vec::from_iter(ids.iter().filter_map(|id| {
        let problem = keys::damage(id).filter(|problem| seen.insert(*problem))?;
        Some(note(format!("the id {id:?} {problem}")))
    }))
}

fn unreadable(why: std::io::Error) -> EditError {
    invalid(why.to_string())
}

fn plain(name: &str) -> String {
    clean(name).to_lowercase().replace([' ', '_', '-'], "")
}

fn clean(cell: &str) -> &str {
    let cell = cell.trim_matches(|c: char| {
        c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}' | '\u{1a}')
    });
    // A quote after a space is not CSV, but common.
    cell.strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
        .unwrap_or(cell)
}

#[derive(Default)]
struct Ids {
    /// The column that was asked for.
    column: Option<String>,
    /// The column that was read.
    source: Option<String>,
    all: Vec<String>,
    max: usize,
    seen: HashSet<u128>,
    /// The number of rows without an id.
    lacking: u64,
}

impl Ids {
    fn is_wanted(&self, name: &str) -> bool {
        match &self.column {
            Some(column) => *column == plain(name),
            None => ID_HEADERS.contains(&plain(name).as_str()),
        }
    }

    /// The position of the one column that has the ids. The only column of a header can have any name.
    fn choose(&mut self, names: &[&str], is_header: bool) -> Result<usize, EditError> {
        let is_chosen = |at: &usize| {
            self.source
                .as_ref()
                .map_or_else(|| self.is_wanted(names[*at]), |source| source == names[*at])
        };
        let mut chosen = Vec::from_iter((0..names.len()).filter(is_chosen));
        if chosen.is_empty() && self.source.is_none() && self.column.is_none() {
            let is_only = |at: usize| is_header && names.concat() == names[at];
            chosen.extend((0..names.len()).filter(|&at| is_only(at) || names_subjects(names[at])));
        }
        match chosen[..] {
            [at] => {
                self.source.get_or_insert_with(|| names[at].into());
                Ok(at)
            }
            _ => Err(EditError::AmbiguousColumn(names.join(", "))),
        }
    }

    fn add(&mut self, id: &str) -> Result<(), EditError> {
        if keys::is_rounded(id) && id.contains("E+") {
            return Err(invalid(format!(
                "a spreadsheet rounded the id {id}; format the column as text and export it again"
            )));
        }
        if id.contains(char::is_control) {
            return Err(invalid(format!(
                "an id contains a line break or control character: {:.60}",
                id.escape_debug().to_string()
            )));
        }
        if id.is_empty() {
            self.lacking += 1;
        } else if self.seen.insert(xxhash_rust::xxh3::xxh3_128(id.as_bytes())) {
            self.all.push(id.into());
        }
        match self.all.len() > self.max {
            true => Err(EditError::TooManyIds(self.max)),
            false => Ok(()),
        }
    }

    fn add_json(&mut self, value: &Value) -> Result<(), EditError> {
        let id = match value.as_object() {
            Some(fields) => {
                let names = Vec::from_iter(fields.keys().map(String::as_str));
                match self.choose(&names, false) {
                    Ok(at) => &fields[names[at]],
                    Err(_) if self.source.is_some() => &Value::Null,
                    Err(why) => return Err(why),
                }
            }
            None => value,
        };
        match id {
            Value::Null => self.add(""),
            Value::String(text) => self.add(text),
            Value::Number(number) if !number.is_f64() => self.add(&number.to_string()),
            _ => Err(invalid(format!(
                "an id must be a string or an integer, not {:.60}",
                id.to_string()
            ))),
        }
    }

    fn add_column(&mut self, table: &mut Delimited<'_>) -> Result<(), EditError> {
        let at = self.choose(&Vec::from_iter(table.header_record.iter().map(clean)), true)?;
        while let Some((line, record)) = table.next_record().map_err(unreadable)? {
            table
                .check(&record)
                .map_err(|why| invalid(format!("line {line}: {why}")))?;
            self.add(&cell::unescape(clean(record.get(at).unwrap_or_default())))?;
        }
        Ok(())
    }

    /// Without a header, the ids are one row, or one in each row.
    fn add_list(&mut self, table: &mut Delimited<'_>) -> Result<(), EditError> {
        let (mut first, mut is_wide) = (None::<String>, false);
        while let Some((_, record)) = table.next_record().map_err(unreadable)? {
            let cells = || record.iter().map(clean).filter(|cell| !cell.is_empty());
            is_wide |= cells().count() > 1;
            match first {
                Some(first) if is_wide => return Err(EditError::AmbiguousColumn(first)),
                Some(_) => {}
                None => first = Some(Vec::from_iter(cells().take(100)).join(", ")),
            }
            cells().try_for_each(|cell| self.add(&cell::unescape(cell)))?;
        }
        if !is_wide && has_heading(&self.all) {
            self.source = Some(self.all.remove(0));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    fn read(text: &str, column: Option<&str>) -> Result<Vec<String>, super::EditError> {
        super::read(text.as_bytes(), column, "add", &mut Vec::new())
    }

    #[test]
    fn lists_and_tables_give_the_same_ids() {
        for text in [
            "007\nauth0|b\n007",
            "007, \"auth0|b\"",
            "\u{feff}User ID\r\n007 \r\n\r\nauth0|b",
            "sep=;\nname;id\n\"x;\ny\";=\"007\"\nz;auth0|b\n;\n",
            "007,\rauth0|b,",
            "Report\n\nname;id\nx;007\ny;auth0|b\nTotal;2",
            "[\"007\",\"auth0|b\"]",
            "[{\"id\": \"007\"}, {\"name\": \"x\"}, {\"id\": \"auth0|b\"}]",
            "{\"userId\":\"007\",\"plan\":1}\n{\"userId\":\"auth0|b\"}\n",
            "{\n  \"id\": \"007\"\n}\n{\n  \"id\": \"auth0|b\"\n}\n",
            "uid\n007\nauth0|b",
            "```csv\nuid\n007\nauth0|b\n```\n",
            "\n\"\"\nuid\n007\nauth0|b",
            "mysql> select id from t;\n+--+\n| id |\n+--+\n| 007 |\n| auth0|b |\n+--+\n2 rows in set\n",
            "db=> select id from t;\n id\n----\n 007\n auth0|b\n(2 rows)\n",
            "id\n007\nauth0|b\n(2 rows)\n",
            " id\n----\n 007\n auth0|b\n(2 rows)\n\nTime: 0.412 ms\n",
            "id\r\n-----\r\n007\r\nauth0|b\r\n\r\n(2 rows affected)\r\n",
            "#TYPE System.Object\r\n\"Id\"\r\n\"007\"\r\n\"auth0|b\"\r\n",
            "id,note\n007,\"x\n| a |\n|---|\n\"\nauth0|b,y",
            "shop_id\n007\nauth0|b",
            "Customer\n007\nauth0|b",
            "orgs\r\n007\r\nauth0|b",
            "name,memberId\nx,007\ny,auth0|b",
            "member_id,id\n1,007\n2,auth0|b",
            "+---+\n| who |\n+---+\n| 007 |\n| auth0|b |\n+---+\n2 rows in set (0,00 sec)\n",
            "+---+\n| 007 |\n| auth0|b |\n+---+\n",
            "mysql> select n, uid from t;\n+--+--+\n| n | uid |\n+--+--+\n| a, b | 007 |\n| | auth0|b |\n+--+--+",
            "  who\n-------\n 007\n auth0|b\n(2 rows)\n",
            "| n | id |\n| :-- | --: |\n| x | 007 |\n| y | auth0\\|b |",
            "|uid|\n|-|\n|007|\n|auth0\\|b|",
            "007\n---\nauth0|b",
            "distinct_id\n007\nauth0|b",
            "id|plan\n007|a\n\"auth0|b\"|b",
        ] {
            assert_eq!(read(text, None).unwrap(), ["007", "auth0|b"], "{text:?}");
        }
        assert_eq!(read("id\tE-Mail\n1\ta@b", Some("email")).unwrap(), ["a@b"]);
    }

    #[test]
    fn ids_that_look_like_a_format_stay_ids() {
        for ids in [
            ["{0A1B}", "x"],
            ["PAR1", "x"],
            ["total", "x"],
            ["x", "key"],
            ["david", "x"],
            ["user", "x"],
            ["user", "user2"],
            ["admin", "7"],
            ["test-id", "x"],
            ["[a]", "x"],
        ] {
            assert_eq!(read(&ids.join("\n"), None).unwrap(), ids);
        }
    }

    #[test]
    fn the_last_id_of_a_list_is_no_total() {
        for last in ["total", "Sum", "Gesamt:", "(front row)", "no rows in set"] {
            for start in ["acme\n", "id\nacme\n", "id,\nacme,\n"] {
                let text = format!("{start}{last}\n");
                assert_eq!(read(&text, None).unwrap(), ["acme", last], "{text:?}");
            }
        }
    }

    #[test]
    fn only_the_first_line_of_a_list_can_be_its_header() {
        for id in ["key", "id", "uid", "shop_id"] {
            let ids = ["Acme Corp", "a=b", id, "initech"];
            assert_eq!(read(&ids.join("\n"), None).unwrap(), ids);
        }
    }

    #[test]
    fn a_header_below_a_title_is_named_in_a_note() {
        let mut notes = Vec::new();
        super::read(&b"Beta users\nuser_id\n7"[..], None, "add", &mut notes).unwrap();
        assert_eq!(notes.len(), 1);
        let expected = "\"user_id\" and the lines above it were read as ids";
        assert!(notes[0].message.starts_with(expected), "{notes:?}");
    }

    #[test]
    fn an_id_can_equal_the_header_of_its_list() {
        assert_eq!(read("key\nacme\nkey\n", None).unwrap(), ["acme", "key"]);
    }

    #[test]
    fn text_is_decoded_by_its_byte_order_mark() {
        // Longer than the buffers of the decoder.
        let ids = Vec::from_iter((0..3_000).map(|n| format!("ü😀{n}")));
        let text = format!("\u{feff}{}", ids.join("\r\n"));
        let little = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for saved in [little, big, text.into_bytes()] {
            let found = super::read(&saved[..], None, "add", &mut Vec::new());
            assert_eq!(found.unwrap(), ids);
        }
    }

    #[test]
    fn invalid_text_is_refused_with_its_line() {
        for (case, saved, line) in [
            ("Latin-1", &b"a\nK\xf6ln"[..], 2),
            ("Latin-1 after a mark", b"\xef\xbb\xbfa\nK\xf6ln", 2),
            ("a NUL", b"a\nb\0", 2),
            ("UTF-16LE without a mark", b"a\0\n\0b\0", 1),
            ("UTF-16BE without a mark", b"\0a\0\n\0b", 1),
            ("a lone high surrogate", b"\xff\xfea\0\n\0\0\xd8b\0", 2),
            ("a lone low surrogate", b"\xfe\xff\0a\0\n\xdc\0", 2),
            ("half a pair at the end", b"\xff\xfea\0\n\0\0\xd8", 2),
            ("an odd length", b"\xff\xfea\0\n\0b", 2),
            ("UTF-32", b"\xff\xfe\0\0a\0\0\0", 1),
        ] {
            let streamed = super::read(saved, None, "add", &mut Vec::new());
            let whole = pennon_evaluator::decode_text(saved);
            for error in [
                streamed.unwrap_err().to_string(),
                whole.unwrap_err().to_string(),
            ] {
                assert!(error.contains(&format!("line {line}")), "{case}: {error}");
                assert!(error.contains("save it as UTF-8"), "{case}: {error}");
            }
        }
    }

    #[test]
    fn a_file_that_could_be_misread_is_refused() {
        for text in [
            "id,email\n1,a@b",
            "a,b\nc,d",
            "order_id,buyer\n1,a",
            "1.23457E+17",
            "\"a\nb",
            "id\na,b",
            "[\"a\",",
            "[1.5]",
            "['a']",
            "{\"a\":1}",
            "[[1]]",
        ] {
            assert!(read(text, None).is_err(), "{text:?}");
        }
    }

    #[test]
    fn an_integer_that_became_a_float_is_named() {
        let mut notes = Vec::new();
        super::read(&b"NULL\n1001.0\n5517.00"[..], None, "add", &mut notes).unwrap();
        assert_eq!(notes.len(), 2);
        assert!(
            notes[1]
                .message
                .starts_with("the id \"1001.0\" looks like an integer")
        );
    }
}
