//! What an import prints on standard error: progress, warnings and rejected rows. Its size is bounded.

use std::cell::{Cell, RefCell};
use std::io::{self, IsTerminal, Write};

use crate::output::terminal::{Terminal, counted, shown};

const REJECTIONS_SHOWN: u64 = 10;
/// Further kinds of message are counted together.
const KINDS_MAX: usize = 30;

/// A value of the file, as a message shows it.
pub(super) fn quoted(text: &str) -> String {
    format!("\"{:.60}\"", text.replace(['"', '\n'], "\u{fffd}"))
}

/// The rows that have one kind of message, and the first of them.
struct Group {
    kind: String,
    line: u64,
    message: String,
    rows: u64,
}

#[derive(Default)]
struct Groups(Vec<Group>);

impl Groups {
    /// Returns the number of rows in the message's group.
    fn add(&mut self, line: u64, rows: u64, message: &str) -> u64 {
        let kind = kind_of(message);
        let at = match self.0.iter().position(|group| group.kind == kind) {
            Some(at) => at,
            None if self.0.len() > KINDS_MAX => KINDS_MAX,
            None => {
                let is_last = self.0.len() == KINDS_MAX;
                let message = if is_last { "other reasons" } else { message }.into();
                self.0.push(Group {
                    kind,
                    line,
                    message,
                    rows: 0,
                });
                self.0.len() - 1
            }
        };
        self.0[at].rows += rows;
        self.0[at].rows
    }
}

/// A message without what differs from row to row: quoted text, and words with digits.
fn kind_of(message: &str) -> String {
    let words = message
        .split('"')
        .step_by(2)
        .flat_map(str::split_whitespace);
    words
        .filter(|word| !word.contains(|c: char| c.is_ascii_digit()))
        .collect()
}

pub(super) struct Report {
    terminal: Terminal,
    shows_all: bool,
    shows_progress: Cell<bool>,
    warnings: RefCell<Groups>,
    rejections: RefCell<Groups>,
}

impl Report {
    pub(super) fn new(terminal: Terminal, shows_all: bool) -> Self {
        Self {
            terminal,
            shows_all,
            shows_progress: Cell::new(false),
            warnings: RefCell::default(),
            rejections: RefCell::default(),
        }
    }

    pub(super) fn note(&self, text: &str) {
        self.clear_progress();
        self.terminal.note(shown(text));
    }

    pub(super) fn progress(&self, text: &str) {
        if io::stderr().is_terminal() {
            self.shows_progress.set(true);
            // Progress that cannot be shown must not fail the import.
            let _ = write!(io::stderr(), "\r{text:<50}");
        }
    }

    pub(super) fn clear_progress(&self) {
        if self.shows_progress.take() {
            let _ = write!(io::stderr(), "\r{:50}\r", "");
        }
    }

    /// Keeps a warning about a number of rows, the first of which is at `line`.
    pub(super) fn warn(&self, line: u64, rows: u64, message: &str) {
        self.warnings.borrow_mut().add(line, rows, message);
    }

    pub(super) fn print_warnings(&self) {
        for group in self.warnings.take().0 {
            let (line, message) = (group.line, group.message);
            let others = match group.rows {
                1 => String::new(),
                rows => format!(" and {}", counted(rows as usize - 1, "similar row")),
            };
            self.note(&format!("warning: line {line}{others}: {message}"));
        }
    }

    pub(super) fn reject(&self, line: u64, why: &str) {
        if self.rejections.borrow_mut().add(line, 1, why) <= REJECTIONS_SHOWN || self.shows_all {
            self.note(&format!("line {line}: {why}"));
        }
    }

    /// Prints what was held back, and returns the number of rejected rows.
    pub(super) fn finish(&self) -> u64 {
        self.clear_progress();
        self.print_warnings();
        let groups = self.rejections.take().0;
        for group in &groups {
            let (line, message, rows) = (group.line, &group.message, group.rows);
            if rows > REJECTIONS_SHOWN && !self.shows_all {
                self.note(&format!(
                    "{rows} rows in all were rejected like line {line} \
                     (--all-rejections lists them): {message}"
                ));
            }
        }
        groups.iter().map(|group| group.rows).sum()
    }
}

impl Drop for Report {
    /// An error message must not continue the progress line.
    fn drop(&mut self) {
        self.clear_progress();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_that_differ_in_a_value_are_one_group() {
        let mut groups = Groups::default();
        groups.add(1, 1, r#"at "a b" is wrong in order-1"#);
        assert_eq!(groups.add(2, 1, r#"at "c" is wrong in order-2"#), 2);
        assert_eq!(groups.add(3, 1, "id is empty"), 1);
    }

    #[test]
    fn the_number_of_groups_is_bounded_and_no_row_is_lost() {
        let mut groups = Groups::default();
        for len in 1..=100 {
            groups.add(1, 1, &"x".repeat(len));
        }
        assert_eq!(groups.0.len(), KINDS_MAX + 1);
        assert_eq!(groups.0[KINDS_MAX].rows, 70);
    }
}
