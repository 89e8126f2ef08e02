//! Updates a YAML file in place, so that its comments and layout survive an export.
//!
//! The text is cut into entries by indentation, and only the entries that changed are written again. That covers
//! block style. The result is parsed to check it, and otherwise the whole file is written again.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::path::Path;

use serde_json::{Map, Value, json};
use serde_saphyr::granit_parser::{Event, Parser};

use crate::input::document::{is_yaml, parse};
use crate::output::terminal::{Format, Terminal, shown};

/// Returns `old` changed to hold `value`, if its layout allows that.
pub(super) fn updated(old: &str, value: &Value) -> Option<String> {
    let read = |text: &str| parse("file.yaml", text).ok();
    let edited = block(&lines(old), &read(old)?, value)?;
    let newline = if old.contains("\r\n") { "\r\n" } else { "\n" };
    let text: String = (edited.iter())
        .flat_map(|line| [&*line.code, &*line.comment, newline])
        .collect();
    (read(&text)? == *value).then_some(text)
}

/// Prints the comments of a file that its next text lacks. Call it before the file is written or removed.
pub(super) fn warn_of_lost_comments(path: &Path, next: &str) {
    let Some(Ok(old)) = is_yaml(path).then(|| pennon_client::read_text(path)) else {
        return;
    };
    let lost = lost_comments(&old, next);
    if !lost.is_empty() {
        let (path, lost) = (path.display(), lost.join("\n  "));
        let warning = format!("warning: {path} loses these comments:\n  {lost}");
        Terminal::new(Format::Table).note(shown(&warning));
    }
}

fn lost_comments(old: &str, next: &str) -> Vec<String> {
    let comments = |text| {
        let all = lines(text).into_iter();
        all.map(|line| line.comment.trim().to_owned())
            .filter(|comment| !comment.is_empty())
    };
    let mut kept: HashMap<String, i64> = HashMap::new();
    for comment in comments(next) {
        *kept.entry(comment).or_default() += 1;
    }
    let mut lost = Vec::new();
    for comment in comments(old) {
        match kept.get_mut(&comment) {
            Some(count) if *count > 0 => *count -= 1,
            _ => lost.push(comment),
        }
    }
    lost
}

#[derive(Clone)]
struct Line {
    code: String,
    /// With the space before it; empty if there is none.
    comment: String,
}

impl Line {
    fn has_code(&self) -> bool {
        !matches!(self.code.trim(), "" | "---" | "...")
    }

    fn indent(&self) -> usize {
        let text = if self.code.is_empty() {
            &self.comment
        } else {
            &self.code
        };
        text.len() - text.trim_start_matches(' ').len()
    }

    fn is_item(&self) -> bool {
        self.code.split_whitespace().next() == Some("-")
    }

    /// Overwrites the column of a list item's dash.
    fn put(&mut self, column: usize, mark: &str) -> Option<()> {
        self.code.get(column..=column)?;
        self.code.replace_range(column..=column, mark);
        Some(())
    }
}

/// A `#` starts a comment if it follows white space and the parser does not count it to a scalar.
fn lines(text: &str) -> Vec<Line> {
    let events = Parser::new_from_str(text).map_while(Result::ok);
    let scalars = events.filter(|(event, _)| matches!(event, Event::Scalar(..)));
    let scalars: Vec<Range<usize>> = scalars.filter_map(|(_, span)| span.byte_range()).collect();
    let is_in_scalar = |at: usize| {
        let next = scalars.partition_point(|scalar| scalar.end <= at);
        scalars.get(next).is_some_and(|scalar| scalar.contains(&at))
    };
    let mut start = 0;
    let mut lines = Vec::new();
    for whole in text.split_inclusive('\n') {
        let line = whole.trim_end_matches(['\r', '\n']);
        let hash = line.match_indices('#').map(|(at, _)| at).find(|&at| {
            (at == 0 || line[..at].ends_with([' ', '\t'])) && !is_in_scalar(start + at)
        });
        let (code, comment) =
            line.split_at(hash.map_or(line.len(), |at| line[..at].trim_end().len()));
        lines.push(Line {
            code: code.into(),
            comment: comment.into(),
        });
        start += whole.len();
    }
    lines
}

/// A field or list item.
struct Entry<'a> {
    /// The comments and blank lines above it.
    above: &'a [Line],
    first: &'a Line,
    rest: &'a [Line],
}

impl Entry<'_> {
    fn own_lines(&self) -> Vec<Line> {
        [self.first].into_iter().chain(self.rest).cloned().collect()
    }
}

/// Edits the lines of an object or list in block style.
fn block(lines: &[Line], old: &Value, new: &Value) -> Option<Vec<Line>> {
    let first = lines.iter().find(|line| line.has_code())?;
    if first.code.trim_start().starts_with(['{', '[']) {
        return None;
    }
    let indent = first.indent();
    let (entries, below) = entries(lines, indent, old.is_array());
    let mut edited = match (old, new) {
        (Value::Object(old), Value::Object(new))
            if old.len() == entries.len() && !new.is_empty() =>
        {
            fields(&entries, indent, old, new)?
        }
        (Value::Array(old), Value::Array(new)) if old.len() == entries.len() && !new.is_empty() => {
            items(&entries, indent, old, new)?
        }
        _ => return None,
    };
    edited.extend_from_slice(below);
    Some(edited)
}

/// Returns the entries that start at a column, and the comments below the last.
fn entries(lines: &[Line], indent: usize, is_list: bool) -> (Vec<Entry<'_>>, &[Line]) {
    // A field's list may have its dashes in the field's own column.
    let starts_entry = |line: &Line| {
        let closes = line.code.trim_start().starts_with([']', '}']);
        line.has_code() && line.indent() == indent && line.is_item() == is_list && !closes
    };
    let mut entries = Vec::new();
    let mut remaining = lines;
    while let Some(start) = remaining.iter().position(starts_entry) {
        let after = &remaining[start + 1..];
        let next = after.iter().position(starts_entry).unwrap_or(after.len());
        let is_inside = |line: &Line| line.has_code() || line.indent() > indent;
        let len = after[..next]
            .iter()
            .rposition(is_inside)
            .map_or(0, |last| last + 1);
        entries.push(Entry {
            above: &remaining[..start],
            first: &remaining[start],
            rest: &after[..len],
        });
        remaining = &after[len..];
    }
    (entries, remaining)
}

fn fields(
    entries: &[Entry<'_>],
    indent: usize,
    old: &Map<String, Value>,
    new: &Map<String, Value>,
) -> Option<Vec<Line>> {
    // The comments above the first field may be about the whole object, so they outlive that field.
    let mut edited = entries.first()?.above.to_vec();
    for (index, (entry, (name, was))) in entries.iter().zip(old).enumerate() {
        let Some(value) = new.get(name) else { continue };
        if index > 0 {
            edited.extend_from_slice(entry.above);
        }
        if value == was {
            edited.extend(entry.own_lines());
        } else if entry.first.code.trim_end().ends_with(':')
            && let Some(nested) = block(entry.rest, was, value)
        {
            edited.push(entry.first.clone());
            edited.extend(nested);
        } else {
            let mut field = rendered(&json!({name: value}), indent)?;
            field.first_mut()?.comment.clone_from(&entry.first.comment);
            edited.extend(field);
        }
    }
    for (name, value) in new.iter().filter(|(name, _)| !old.contains_key(*name)) {
        edited.extend(rendered(&json!({name: value}), indent)?);
    }
    Some(edited)
}

/// Comments follow their item, which is recognized by its `id` or else by its value. An object that is not recognized
/// counts as an edit of the one in its place, if neither has an `id` and the list kept its length.
fn items(entries: &[Entry<'_>], indent: usize, old: &[Value], new: &[Value]) -> Option<Vec<Line>> {
    let mut unused: HashMap<&Value, VecDeque<usize>> = HashMap::new();
    for (index, item) in old.iter().enumerate() {
        unused
            .entry(item.get("id").unwrap_or(item))
            .or_default()
            .push_back(index);
    }
    let recognized: Vec<Option<usize>> = (new.iter())
        .map(|item| unused.get_mut(item.get("id").unwrap_or(item))?.pop_front())
        .collect();
    let mut edited = Vec::new();
    for (index, (item, recognized)) in new.iter().zip(recognized).enumerate() {
        let is_edit = old.len() == new.len()
            && item.is_object()
            && item.get("id").is_none()
            && unused
                .get(&old[index])
                .is_some_and(|left| left.contains(&index));
        let Some(from) = recognized.or(is_edit.then_some(index)) else {
            edited.extend(rendered(&json!([item]), indent)?);
            continue;
        };
        edited.extend_from_slice(entries[from].above);
        let lines = edited_item(&entries[from], indent, &old[from], item);
        edited.extend(lines.or_else(|| rendered(&json!([item]), indent))?);
    }
    Some(edited)
}

/// Without its dash, an item is a block like any other.
fn edited_item(entry: &Entry<'_>, indent: usize, old: &Value, new: &Value) -> Option<Vec<Line>> {
    let mut lines = entry.own_lines();
    if old != new {
        lines.first_mut()?.put(indent, " ")?;
        lines = block(&lines, old, new)?;
        lines
            .iter_mut()
            .find(|line| line.has_code())?
            .put(indent, "-")?;
    }
    Some(lines)
}

fn rendered(value: &Value, indent: usize) -> Option<Vec<Line>> {
    let text = serde_saphyr::to_string(value).ok()?;
    let lines = text.lines().map(|line| Line {
        code: format!("{:indent$}{line}", ""),
        comment: String::new(),
    });
    Some(lines.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: &str = "\
# Owned by payments.
---
enabled: true  # see the runbook

rules:
# Staff first.
- id: staff
  when: [{attribute: team, op: in, values: ['a # b']}]
  serve:
    variant: \"on\" # always
# Until March.
- id: beta
  serve: {variant: 'on'}
note: |
  # not a comment
# The end.
";

    fn edited(edit: impl FnOnce(&mut Value)) -> String {
        let mut value = parse("a.yaml", POLICY).unwrap();
        edit(&mut value);
        updated(POLICY, &value).unwrap()
    }

    #[test]
    fn only_the_changed_line_changes() {
        assert_eq!(edited(|_| {}), POLICY);
        let disabled = edited(|policy| policy["enabled"] = false.into());
        assert_eq!(disabled, POLICY.replace("true", "false"));
        let served = edited(|policy| policy["rules"][0]["serve"]["variant"] = "blue".into());
        assert_eq!(served, POLICY.replace("\"on\"", "blue"));
        let added = edited(|policy| policy["salt"] = "s".into());
        assert_eq!(added, POLICY.replace("# The end", "salt: s\n# The end"));
    }

    #[test]
    fn comments_follow_their_rule() {
        let text = edited(|policy| {
            let rules = policy["rules"].as_array_mut().unwrap();
            rules.reverse();
            rules.insert(0, json!({"id": "new"}));
        });
        assert!(
            text.contains("rules:\n- id: new\n# Until March.\n- id: beta\n"),
            "{text}"
        );
        assert!(text.contains("# Staff first.\n- id: staff\n"), "{text}");
        assert!(lost_comments(POLICY, &text).is_empty());
    }

    #[test]
    fn the_comments_of_a_removed_rule_are_reported() {
        let text = edited(|policy| drop(policy["rules"].as_array_mut().unwrap().remove(0)));
        assert_eq!(lost_comments(POLICY, &text), ["# Staff first.", "# always"]);
    }

    #[test]
    fn a_comment_does_not_pass_to_another_subject() {
        let old = "included:\r\n  - ann # CEO\r\n  - bob # QA\r\n";
        let text = updated(old, &json!({"included": ["cat", "bob"]})).unwrap();
        assert_eq!(text, "included:\r\n  - cat\r\n  - bob # QA\r\n");
    }

    #[test]
    fn a_hash_in_a_string_is_no_comment() {
        assert_eq!(lost_comments(POLICY, "").len(), 6);
    }

    #[test]
    fn an_edit_that_would_change_another_value_is_not_used() {
        let old = "a: &shared 1 # one\nb: *shared\n";
        assert_eq!(updated(old, &json!({"a": 2, "b": 1})), None);
    }
}
