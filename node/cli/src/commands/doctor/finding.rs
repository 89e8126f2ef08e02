//! One thing that `pennon doctor` found.

use serde_json::{Value, json};

use crate::failure::{Exit, Failure};
use crate::output::terminal::{Paint, Terminal, shown};
use crate::remote::connection::Asking;

/// The widest word for a state, and a gap.
const WORD_WIDTH: usize = 9;

/// What was found by one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    /// Which check it was, for programs.
    pub(super) check: &'static str,
    /// The member that it is about, if it is about one.
    pub(super) member: Option<String>,
    pub(super) state: State,
    /// What is the case, in plain words.
    pub(super) text: String,
    /// What to do about it.
    pub(super) todo: Option<String>,
}

/// The problems that a check found, and what to say if there are none.
pub(super) type Checked = Result<(Vec<Finding>, Option<String>), Failure>;

/// The findings of a check that reads the configuration. `unknown` says why it may have had no response.
pub(super) async fn checked(
    asking: &Asking,
    check: &'static str,
    unknown: &str,
    findings: impl Future<Output = Checked>,
) -> Vec<Finding> {
    match tokio::time::timeout(asking.timeout, findings).await {
        Ok(Ok((found, Some(good)))) if found.is_empty() => {
            vec![Finding::new(State::Good, check, good)]
        }
        Ok(Ok((found, _))) => found,
        // An older node has no such route.
        Ok(Err(failure)) if failure.exit() == Exit::NotFound => Vec::new(),
        _ => vec![Finding::new(State::Unknown, check, unknown)],
    }
}

/// How good that is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum State {
    /// As it should be.
    Good,
    /// It could not be looked at.
    Unknown,
    /// It works, and is worth a look.
    Warning,
    /// Somebody has to do something.
    Bad,
}

impl State {
    pub(super) fn word(self) -> &'static str {
        match self {
            State::Good => "good",
            State::Unknown => "unknown",
            State::Warning => "warning",
            State::Bad => "bad",
        }
    }

    fn paint(self) -> Paint {
        match self {
            State::Good => Paint::Good,
            State::Unknown => Paint::Dim,
            State::Warning => Paint::Warn,
            State::Bad => Paint::Bad,
        }
    }
}

impl Finding {
    pub(super) fn new(state: State, check: &'static str, text: impl Into<String>) -> Finding {
        Finding {
            check,
            member: None,
            state,
            text: text.into(),
            todo: None,
        }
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
        let word = terminal.paint(word, self.state.paint());
        let member = self.member.iter().map(|member| format!("{member}: "));
        let text = member.chain([self.text.clone()]).collect::<String>();
        let todo = self.todo.iter();
        let todo = todo.map(|todo| format!("\n{:WORD_WIDTH$}-> {}", "", on_one_line(todo)));
        let todo: String = todo.collect();
        format!("{word}{}{todo}", on_one_line(&text))
    }

    /// For programs.
    pub(super) fn value(&self) -> Value {
        let mut value =
            json!({ "check": self.check, "state": self.state.word(), "text": self.text });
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
