//! One thing that `pennon doctor` found.

use pennon_client::api;
pub(super) use pennon_editing::findings::Severity as State;
use serde_json::{Value, json};

use crate::output::terminal::{Paint, Terminal, shown};

/// The widest word for a state, and a gap.
const WORD_WIDTH: usize = 9;

/// What was found by one check.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Finding {
    /// Which check it was, for programs.
    pub(super) check: String,
    /// The member that it is about, if it is about one.
    pub(super) member: Option<String>,
    pub(super) state: State,
    /// What is the case, in plain words.
    pub(super) text: String,
    /// What to do about it.
    pub(super) todo: Option<String>,
    pub(super) changes: Option<Vec<api::PrecedingChange>>,
}

impl From<api::Finding> for Finding {
    fn from(found: api::Finding) -> Self {
        Self {
            state: State::of(&found),
            check: found.check,
            member: None,
            text: found.text,
            todo: found.remedy,
            changes: found.changes,
        }
    }
}

fn paint(state: State) -> Paint {
    match state {
        State::Good => Paint::Good,
        State::Unknown => Paint::Dim,
        State::Warning => Paint::Warn,
        State::Bad => Paint::Bad,
    }
}

impl Finding {
    pub(super) fn new(state: State, check: &str, text: impl Into<String>) -> Finding {
        state.finding(check, text).into()
    }

    /// Says what to do.
    pub(super) fn todo(self, todo: impl Into<String>) -> Finding {
        let todo = Some(todo.into());
        Finding { todo, ..self }
    }

    /// Says which member it is about.
    pub(super) fn of(self, member: &str) -> Finding {
        let member = Some(member.to_owned());
        Finding { member, ..self }
    }

    /// For people: one line, and one on what to do.
    pub(super) fn line(&self, terminal: &Terminal) -> String {
        let word = format!("{:WORD_WIDTH$}", self.state.word());
        let word = terminal.paint(word, paint(self.state));
        let member = self.member.iter().map(|member| format!("{member}: "));
        let text = member.chain([self.text.clone()]).collect::<String>();
        let todo = self.todo.iter();
        let todo = todo.map(|todo| format!("\n{:WORD_WIDTH$}-> {}", "", on_one_line(todo)));
        let todo: String = todo.collect();
        let changes = self
            .changes
            .iter()
            .flatten()
            .flat_map(|one| [one.text.clone(), format!("  {}", one.undo)]);
        let changes: String = changes
            .map(|line| format!("\n{:WORD_WIDTH$}{}", "", on_one_line(&line)))
            .collect();
        format!("{word}{}{changes}{todo}", on_one_line(&text))
    }

    /// For programs.
    pub(super) fn value(&self) -> Value {
        let mut value =
            json!({ "check": self.check, "state": self.state.word(), "text": self.text });
        if let Some(changes) = &self.changes {
            value["changes"] = json!(changes);
        }
        for (name, text) in [("member", &self.member), ("todo", &self.todo)] {
            if let Some(text) = text {
                value[name] = text.as_str().into();
            }
        }
        value
    }
}

/// Nobody adds a finding by what a node says.
fn on_one_line(text: &str) -> String {
    shown(text).replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_node_says_stays_in_its_line() {
        let found = Finding::new(
            State::Bad,
            "member",
            "it says\ngood     \u{1b}[2Jall is well",
        );
        let found = found.of("n\n1").todo("look");
        let lines = found.line(&Terminal::PLAIN);
        assert_eq!(
            lines,
            "bad      n 1: it says good     \\u{1b}[2Jall is well\n         -> look"
        );
        assert_eq!(found.value()["member"], "n\n1");
        assert!(found.value().get("todo").is_some());
    }
}
