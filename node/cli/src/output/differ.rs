//! What differs between two JSON values: for programs by pointer, for people line by line.
//!
//! What must hold: two values differ for people exactly when they do for programs; the order of
//! the fields of an object is no difference.

use std::time::{Duration, Instant};

use pennon_editing::present::diff::ordered;
use serde_json::{Map, Value, json};

use crate::failure::Failure;
use crate::output::terminal::{Paint, Terminal, pretty, shown};

/// Lines around a difference that are shown with it.
const CONTEXT: usize = 3;
const SKIPPED: &str = "  …";
/// After this time the diff is still correct, but no longer minimal.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// Every difference as `{pointer, before?, after?}`; a side that has nothing there has no field.
pub(crate) fn pointers(before: Option<&Value>, after: Option<&Value>) -> Vec<Value> {
    let mut found = Vec::new();
    descend("", before, after, &mut found);
    found
}

fn descend(at: &str, before: Option<&Value>, after: Option<&Value>, found: &mut Vec<Value>) {
    match (before, after) {
        (before, after) if before == after => {}
        (Some(Value::Object(old)), Some(Value::Object(new))) => {
            let added = new.keys().filter(|name| !old.contains_key(*name));
            for name in old.keys().chain(added) {
                let at = format!("{at}/{}", name.replace('~', "~0").replace('/', "~1"));
                descend(&at, old.get(name), new.get(name), found);
            }
        }
        (Some(Value::Array(old)), Some(Value::Array(new))) => {
            for n in 0..old.len().max(new.len()) {
                descend(&format!("{at}/{n}"), old.get(n), new.get(n), found);
            }
        }
        (before, after) => {
            let mut difference = Map::from_iter([("pointer".to_owned(), json!(at))]);
            for (name, side) in [("before", before), ("after", after)] {
                if let Some(side) = side {
                    difference.insert(name.to_owned(), side.clone());
                }
            }
            found.push(Value::Object(difference));
        }
    }
}

/// The differences of the indented texts, each with some lines around it.
pub(crate) fn lines(before: Option<&Value>, after: Option<&Value>) -> Vec<String> {
    let before = match (before, after) {
        (Some(before), Some(after)) => Some(in_order_of(before, after)),
        (before, _) => before.cloned(),
    };
    let text = |side: Option<&Value>| side.map(pretty).unwrap_or_default();
    let [old, new] = [before.as_ref(), after].map(text);
    if old == new {
        return Vec::new();
    }
    let [old, new] = [old, new].map(|text| Vec::from_iter(text.lines().map(String::from)));
    with_context(ordered(&old, &new, Some(Instant::now() + DIFF_TIMEOUT)))
}

/// The value with the fields of its objects in the order in which another has them.
fn in_order_of(value: &Value, model: &Value) -> Value {
    match (value, model) {
        (Value::Object(fields), Value::Object(model)) => {
            let both = model.iter().filter_map(|(name, model)| {
                let field = fields.get(name)?;
                Some((name.clone(), in_order_of(field, model)))
            });
            let rest = fields.iter().filter(|(name, _)| !model.contains_key(*name));
            let rest = rest.map(|(name, field)| (name.clone(), field.clone()));
            Value::Object(both.chain(rest).collect())
        }
        (Value::Array(items), Value::Array(model)) => {
            let items = items.iter().enumerate();
            let items = items.map(|(n, item)| match model.get(n) {
                Some(model) => in_order_of(item, model),
                None => item.clone(),
            });
            Value::Array(items.collect())
        }
        (value, _) => value.clone(),
    }
}

/// Prints lines that start with `+`, `-` or a space.
pub(crate) fn print_lines(
    terminal: &Terminal,
    indent: &str,
    lines: &[String],
) -> Result<(), Failure> {
    lines.iter().try_for_each(|line| {
        let paint = match line.chars().next() {
            Some('+') => Paint::Good,
            Some('-') => Paint::Bad,
            _ => Paint::Dim,
        };
        let line = format!("{indent}{}", shown(&line.replace('\n', "\\n")));
        terminal.line(terminal.paint(line, paint))
    })
}

pub(crate) fn print_diff(
    terminal: &Terminal,
    title: &str,
    lines: &[String],
) -> Result<(), Failure> {
    terminal.line(terminal.paint(shown(title), Paint::Bold))?;
    print_lines(terminal, "", lines)
}

fn with_context(all: Vec<String>) -> Vec<String> {
    let differs = Vec::from_iter((0..all.len()).filter(|at| !all[*at].starts_with(' ')));
    let near = |at: usize| {
        let next = differs.partition_point(|differs| *differs < at);
        let after = differs.get(next).is_some_and(|next| next - at <= CONTEXT);
        after || next > 0 && at - differs[next - 1] <= CONTEXT
    };
    let mut shown = Vec::new();
    for (at, line) in all.into_iter().enumerate() {
        if near(at) {
            shown.push(line);
        } else if shown.last().is_none_or(|last| last != SKIPPED) {
            shown.push(SKIPPED.to_owned());
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_named_by_pointer() {
        let before = json!({"a": {"x/y": 1, "t~": [1, 2, 3]}, "gone": null, "same": {"q": 1}});
        let after = json!({"same": {"q": 1}, "a": {"x/y": 2, "t~": [1, 5]}, "new": "n"});
        assert_eq!(
            pointers(Some(&before), Some(&after)),
            [
                json!({"pointer": "/a/x~1y", "before": 1, "after": 2}),
                json!({"pointer": "/a/t~0/1", "before": 2, "after": 5}),
                json!({"pointer": "/a/t~0/2", "before": 3}),
                json!({"pointer": "/gone", "before": null}),
                json!({"pointer": "/new", "after": "n"}),
            ]
        );
        let whole = pointers(None, Some(&json!(7)));
        assert_eq!(whole, [json!({"pointer": "", "after": 7})]);
        assert!(pointers(None, None).is_empty());
    }

    #[test]
    fn the_order_of_fields_is_no_difference() {
        let one = json!({"a": 1, "b": [{"c": 1, "d": 2}]});
        let other = json!({"b": [{"d": 2, "c": 1}], "a": 1});
        assert!(pointers(Some(&one), Some(&other)).is_empty());
        assert!(lines(Some(&one), Some(&other)).is_empty());
    }

    #[test]
    fn lines_are_shown_with_what_is_around_them() {
        let list = |changed: u32| {
            let items = (0..20).map(|n| if n == 9 { changed } else { n });
            json!(items.collect::<Vec<u32>>())
        };
        let shown = lines(Some(&list(9)), Some(&list(900)))
            .join("|")
            .replace(' ', "");
        assert_eq!(shown, "…|6,|7,|8,|-9,|+900,|10,|11,|12,|…");
    }

    #[test]
    fn both_texts_can_be_read_out_of_the_comparison() {
        let texts = ["", "a", "ab", "abcabba", "cbabac", "xaxbxc", "cba", "aaaa"];
        for old in texts {
            for new in texts {
                let all = ordered(&split(old), &split(new), None);
                let side = |gone: char| {
                    let kept = all.iter().filter(|line| !line.starts_with(gone));
                    kept.map(|line| &line[2..]).collect::<String>()
                };
                assert_eq!((side('+'), side('-')), (old.into(), new.into()));
            }
        }
    }

    fn split(text: &str) -> Vec<String> {
        text.chars().map(String::from).collect()
    }
}
