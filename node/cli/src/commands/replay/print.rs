//! A replay's result for people.

use std::cmp::Reverse;

use serde_json::Value;

use super::summary::{Example, Summary, Tally};
use crate::commands::explain::step;
use crate::failure::Failure;
use crate::output::terminal::{Paint, Terminal, counted, shown, some_of};

/// Flags that are shown with an example, and flags that are named in a note; `-o json` has all.
const EXAMPLES_MAX: usize = 50;
const NAMES_MAX: usize = 10;

pub(super) fn summary(terminal: &Terminal, summary: &Summary) -> Result<(), Failure> {
    let all = summary.flags.iter().chain(&summary.missing_flags);
    let mut differing: Vec<_> = all.filter(|(_, tally)| tally.differences > 0).collect();
    differing.sort_by_key(|(_, tally)| Reverse(tally.differences));
    for (key, tally) in differing.iter().take(EXAMPLES_MAX) {
        flag(terminal, &terminal.paint(text(key), Paint::Bold), tally)?;
    }
    if differing.len() > EXAMPLES_MAX {
        let more = counted(differing.len() - EXAMPLES_MAX, "more flag");
        terminal.line(format!("… and {more}; use -o json to see all\n"))?;
    }
    let more_missing = &summary.more_missing_flags;
    if more_missing.differences > 0 {
        flag(terminal, "further flags that do not exist", more_missing)?;
    }
    for invalid in &summary.invalid_examples {
        let error = text(&invalid.error);
        terminal.line(format!("line {} is invalid: {error}", invalid.line))?;
    }
    if summary.evaluations > 0 {
        let missing = summary.missing_flags.iter();
        let harmless = missing.filter(|(_, tally)| tally.differences == 0);
        note(
            terminal,
            "Not in Pennon, but logged with the default only",
            harmless,
        )?;
        let untested = summary
            .flags
            .iter()
            .filter(|(_, tally)| tally.evaluations == 0);
        note(terminal, "Not in the log", untested)?;
    }
    if summary.evaluations + summary.invalid_lines == 0 {
        return Ok(());
    }
    terminal.line(totals(summary, differing.len()))
}

fn totals(summary: &Summary, differing_flags: usize) -> String {
    let count = |number: u64, what| counted(number as usize, what);
    let differences = match (summary.differences, summary.more_missing_flags.differences) {
        (0, _) => "no differences".to_owned(),
        (all, unnamed) => format!(
            "{} in {}{}",
            count(all, "difference"),
            if unnamed > 0 { "more than " } else { "" },
            counted(differing_flags, "flag")
        ),
    };
    let invalid = match summary.invalid_lines {
        0 => String::new(),
        lines => format!("{}, ", count(lines, "invalid line")),
    };
    format!(
        "{} against {} at version {}: {invalid}{differences}",
        count(summary.evaluations, "evaluation"),
        summary.environment,
        summary.version
    )
}

fn flag(terminal: &Terminal, name: &str, tally: &Tally) -> Result<(), Failure> {
    let Tally {
        evaluations,
        differences,
        example,
    } = tally;
    terminal.line(format!("{name}: {differences} of {evaluations} differ"))?;
    if let Some(example) = example {
        terminal.line(format!("  {}", text(&headline(example))))?;
        for line in &example.steps {
            terminal.line(step(terminal, line))?;
        }
        for hint in &example.hints {
            terminal.line(format!("  {}", text(hint)))?;
        }
    }
    terminal.line("")
}

fn headline(example: &Example) -> String {
    let served = match (example.is_default, &example.served) {
        (true, Value::Null) => "the default in the code".to_owned(),
        (true, value) => format!("the default in the code, {value}"),
        (false, value) => value.to_string(),
    };
    let part = match example.pointer.as_str() {
        "" => String::new(),
        pointer => format!(", field {pointer}"),
    };
    format!(
        "line {}, subject {}{part}: logged {}, Pennon serves {served} ({})",
        example.line,
        Value::from(&*example.subject_key),
        example.logged,
        example.reason
    )
}

fn note<'a>(
    terminal: &Terminal,
    what: &str,
    flags: impl Iterator<Item = (&'a String, &'a Tally)>,
) -> Result<(), Failure> {
    let names: Vec<String> = flags.map(|(key, _)| text(key)).collect();
    match names.len() {
        0 => Ok(()),
        _ => terminal.line(format!("{what}: {}", some_of(&names, NAMES_MAX))),
    }
}

/// Text from the log, safe for a terminal and on one line.
fn text(logged: &str) -> String {
    shown(logged).replace('\n', "\\n")
}
