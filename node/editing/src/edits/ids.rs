//! Segment members, from pasted lists and from CSV as spreadsheets save it.

use pennon_client::api::MembersEdit;
use pennon_evaluator::MemberEdit;
use pennon_evaluator::lint::Warning;
use serde_json::json;

use super::{EditError, invalid, note};

const TITLE_ROWS_MAX: usize = 10;
/// Column names, without case or punctuation, that are taken for a header.
const ID_HEADERS: [&str; 10] = [
    "id",
    "ids",
    "key",
    "userid",
    "userkey",
    "subjectkey",
    "targetingkey",
    "customerid",
    "accountid",
    "email",
];

pub fn read_edit(edit: &MembersEdit, notes: &mut Vec<Warning>) -> Result<MemberEdit, EditError> {
    let mut ids = edit.ids.clone().unwrap_or_default();
    if let Some(text) = &edit.text {
        ids.extend(read(text, edit.column.as_deref(), notes)?);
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

fn clean(cell: &str) -> &str {
    let cell = cell.trim_matches(|c: char| {
        c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}' | '\u{1a}')
    });
    // Spreadsheets write ="007" to keep leading zeros. A quote after a space is not CSV, but common.
    cell.strip_prefix("=\"")
        .or(cell.strip_prefix('"'))
        .and_then(|rest| rest.strip_suffix('"'))
        .unwrap_or(cell)
}

fn rows(text: &str) -> Vec<Vec<String>> {
    let text = text.trim_start_matches(['\u{feff}', '\r', '\n', ' ']);
    let first = text.split(['\r', '\n']).next().unwrap_or_default();
    let unquoted: String = text.split('"').step_by(2).collect();
    let header = unquoted
        .split(['\r', '\n'])
        .take(TITLE_ROWS_MAX)
        .find(|line| line.contains([',', ';', '\t']))
        .unwrap_or_default();
    let delimiter = [b'\t', b';']
        .into_iter()
        .find(|byte| header.as_bytes().contains(byte))
        .unwrap_or(b',');
    let reader = csv::ReaderBuilder::new()
        .delimiter(delimiter)
        .flexible(true)
        .has_headers(false)
        .from_reader(text.as_bytes());
    let rows = reader
        .into_records()
        .flatten()
        .skip(first.starts_with("sep=").into());
    rows.map(|row| {
        row.iter()
            .map(|cell| clean(cell).to_owned())
            .collect::<Vec<_>>()
    })
    .filter(|row| !row.concat().is_empty())
    .collect()
}

fn read(
    text: &str,
    column: Option<&str>,
    notes: &mut Vec<Warning>,
) -> Result<Vec<String>, EditError> {
    if text.matches('"').count() % 2 == 1 {
        return Err(invalid("a quote is not closed"));
    }
    let rows = rows(text);

    let plain = |name: &str| name.to_lowercase().replace([' ', '_', '-'], "");
    let is_wanted = |name: &str| {
        column.map_or(ID_HEADERS.contains(&plain(name).as_str()), |wanted| {
            plain(wanted) == plain(name)
        })
    };
    let width = |row: &Vec<String>| row.iter().filter(|cell| !cell.is_empty()).count();
    // A title may stand above the header of a table.
    let start = rows.iter().take(TITLE_ROWS_MAX).position(|row| {
        (column.is_some() || width(row) > 1) && row.iter().any(|cell| is_wanted(cell))
    });
    let start = start
        .filter(|at| rows[..*at].iter().all(|row| width(row) <= 1))
        .unwrap_or(0);
    let Some((header, body)) = rows[start..].split_first() else {
        return Ok(Vec::new());
    };
    let ids: Vec<&String> = match (0..header.len())
        .filter(|at| is_wanted(&header[*at]))
        .collect::<Vec<_>>()[..]
    {
        [at] => {
            if let Some(row) = body
                .iter()
                .find(|row| row.iter().skip(header.len()).any(|cell| !cell.is_empty()))
            {
                return Err(invalid(format!(
                    "a row has more columns than the header: {:.100}",
                    row.join(", ")
                )));
            }
            notes.extend(
                column
                    .is_none()
                    .then(|| note(format!("the ids are from the column {:?}", header[at]))),
            );
            let lacks_id = |row: &&Vec<String>| row.get(at).is_none_or(String::is_empty);
            match body.iter().filter(lacks_id).count() {
                0 => {}
                1 => notes.push(note("skipped 1 row without an id")),
                rows => notes.push(note(format!("skipped {rows} rows without an id"))),
            }
            body.iter().filter_map(|row| row.get(at)).collect()
        }
        [] if column.is_none() && (body.is_empty() || rows.iter().all(|row| width(row) == 1)) => {
            rows.iter().flatten().collect()
        }
        _ => return Err(EditError::AmbiguousColumn(header.join(", "))),
    };
    let is_rounded = |id: &str| id.contains("E+") && id.replace(',', ".").parse::<f64>().is_ok();
    match ids
        .iter()
        .find(|id| id.contains(char::is_control) || is_rounded(id))
    {
        Some(id) if is_rounded(id) => Err(invalid(format!(
            "a spreadsheet rounded the id {id}; format the column as text and export it again"
        ))),
        Some(id) => Err(invalid(format!(
            "an id contains a line break or control character: {:.60}",
            id.escape_debug().to_string()
        ))),
        None => Ok(ids
            .into_iter()
            .filter(|id| !id.is_empty())
            .cloned()
            .collect()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn lists_and_spreadsheets_give_the_same_ids() {
        let read = |text, column| super::read(text, column, &mut Vec::new());
        for text in [
            "007\nauth0|b",
            "007, \"auth0|b\"",
            "\u{feff}User ID\r\n007 \r\n\r\nauth0|b",
            "sep=;\nname;id\n\"x;\ny\";=\"007\"\nz;auth0|b\n;\n",
            "007,\rauth0|b,",
            "Report\n\nname;id\nx;007\ny;auth0|b",
        ] {
            assert_eq!(read(text, None).unwrap(), ["007", "auth0|b"], "{text:?}");
        }
        assert_eq!(read("id\tE-Mail\n1\ta@b", Some("email")).unwrap(), ["a@b"]);
        for text in [
            "id,email\n1,a@b",
            "a,b\nc,d",
            "1.23457E+17",
            "\"a\nb",
            "id\na,b",
        ] {
            assert!(read(text, None).is_err(), "{text:?}");
        }
    }
}
