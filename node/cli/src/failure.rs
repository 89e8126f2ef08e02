//! Why a command did not do what it was asked: one exit code, and what to say about it.
//!
//! What must hold: the exit codes are a stable interface and are chosen here alone; a write that may
//! have happened is never called failed (I9); what a node said is shown whole: its faults with
//! their places, who uses a thing, the version that is current.
//!
//! Left out: writing it to the terminal (`terminal.rs`).

use std::fmt::Write as _;
use std::io;
use std::path::Path;

use pennon_client::Error;
use pennon_client::api::{Problem, VersionConflictProblem};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Version};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::output::review::Review;
use crate::output::terminal::{brief, shown};

/// How a command ended, as a number that scripts look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Something else went wrong.
    Failure = 1,
    /// The command as it was given cannot be carried out; nothing was sent.
    Usage = 2,
    /// What was named does not exist.
    NotFound = 3,
    /// The object is at another version than the write was meant for.
    Conflict = 4,
    /// No node could be reached, or none has a leader.
    Unreachable = 5,
    /// The token does not allow it.
    Denied = 6,
    /// What was checked is not as it should be.
    CheckFailed = 7,
    /// The answer would be staler than asked for.
    Stale = 8,
    /// The write may have happened.
    OutcomeUnknown = 9,
    /// A supervised node would fail again after a restart.
    Permanent = 78,
    /// It took too long; nothing was changed.
    Timeout = 124,
}

/// A command that failed.
#[derive(Debug)]
pub struct Failure {
    exit: Exit,
    cause: Option<Code>,
    message: String,
    hints: Vec<String>,
    problem: Option<Box<Map<String, Value>>>,
    /// Everything is said already.
    silent: bool,
    /// Nobody reads the output any more (`pennon … | head`), which is no error.
    is_unread: bool,
    /// Of the write that failed.
    review: Option<Box<Review>>,
}

impl Failure {
    /// A failure with one sentence.
    pub fn new(exit: Exit, message: impl Into<String>) -> Failure {
        Failure {
            exit,
            cause: None,
            message: message.into(),
            hints: Vec::new(),
            problem: None,
            silent: false,
            is_unread: false,
            review: None,
        }
    }

    /// A failure that has no exit code of its own.
    pub fn other(message: impl Into<String>) -> Failure {
        Failure::new(Exit::Failure, message)
    }

    /// The command line cannot be carried out.
    pub fn usage(message: impl Into<String>) -> Failure {
        Failure::new(Exit::Usage, message)
    }

    /// A file cannot be written.
    pub fn unwritable(file: &Path, why: &io::Error) -> Failure {
        let text = format!("cannot write {}: {why}", file.display());
        Failure::other(text)
    }

    /// Everything is said already; only the exit code is left.
    pub(crate) fn silent(exit: Exit) -> Failure {
        Failure {
            silent: true,
            ..Failure::new(exit, "")
        }
    }

    /// Adds the review of the write that failed.
    #[must_use]
    pub(crate) fn with_review(self, review: Review) -> Failure {
        let review = Some(Box::new(review));
        Failure { review, ..self }
    }

    pub(crate) fn review(&self) -> Option<&Review> {
        self.review.as_deref()
    }

    /// The same failure, which no other attempt would avoid.
    #[must_use]
    pub(crate) fn for_good(mut self) -> Failure {
        self.cause.take_if(|code| *code == Code::VersionConflict);
        self
    }

    /// What `-o json` prints.
    pub(crate) fn document(&self) -> Value {
        match &self.review {
            Some(review) => review.added_to(self.problem()),
            None => self.problem(),
        }
    }

    /// Adds a line about what to do.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Failure {
        self.hints.push(hint.into());
        self
    }

    /// Names the places of faults in another way: what was sent is not what somebody wrote.
    #[must_use]
    pub(crate) fn with_places(mut self, name: impl Fn(&str) -> Option<String>) -> Failure {
        let Some(problem) = &mut self.problem else {
            return self;
        };
        let faults = problem.get_mut("faults").and_then(Value::as_array_mut);
        let mut places = Vec::new();
        for pointer in faults.into_iter().flatten().map(|one| &mut one["pointer"]) {
            let place = pointer.as_str().and_then(&name);
            if let (Some(place), Some(text)) = (place, pointer.as_str()) {
                places.push((text.to_owned(), place.clone()));
                *pointer = place.into();
            }
        }
        // The text begins with the first of them.
        if let (Some((pointer, place)), Some(Value::String(detail))) =
            (places.first(), problem.get_mut("detail"))
        {
            *detail = detail.replacen(pointer, place, 1);
            self.message = self.message.replacen(pointer, place, 1);
        }
        self
    }

    /// If a query parameter is at fault, names the option of the same name in the text.
    #[must_use]
    pub(crate) fn with_option(mut self, parameter: &str) -> Failure {
        if self.problem()["faults"][0]["parameter"] == parameter {
            self.message =
                self.message
                    .replacen(&format!("{parameter}: "), &format!("--{parameter}: "), 1);
        }
        self
    }

    /// Replaces the exit code.
    #[must_use]
    pub fn with_exit(self, exit: Exit) -> Failure {
        Failure { exit, ..self }
    }

    /// Returns the exit code.
    pub fn exit(&self) -> Exit {
        self.exit
    }

    /// Whether a request failed with this code.
    pub fn is(&self, code: Code) -> bool {
        self.cause == Some(code)
    }

    /// Returns the exit code for the shell.
    pub fn code(&self) -> u8 {
        if self.is_unread { 0 } else { self.exit as u8 }
    }

    /// Says whether there is nothing left to say.
    pub(crate) fn is_silent(&self) -> bool {
        self.silent
    }

    /// Returns the text for people, several lines.
    pub fn text(&self) -> String {
        self.text_as("error")
    }

    pub fn text_as(&self, severity: &str) -> String {
        // The faults follow below.
        let message = self.message.replace("; see faults)", ")");
        let mut text = format!("{severity}: {}", shown(&message));
        for line in self.problem.iter().flat_map(|problem| details(problem)) {
            let _ = write!(text, "\n  {line}");
        }
        for hint in &self.hints {
            let _ = write!(text, "\n  {}", shown(hint));
        }
        text
    }

    /// Returns the version that a conflicting object is at, if it exists.
    pub(crate) fn current_version(&self) -> Option<Version> {
        let conflict: VersionConflictProblem = serde_json::from_value(self.problem()).ok()?;
        Some(conflict.current_version).filter(|version| version.get() > 0)
    }

    /// Returns what the node said; empty if it said nothing.
    pub(crate) fn refusal(&self) -> Problem {
        serde_json::from_value(self.problem()).unwrap_or_default()
    }

    /// Replaces the message and its hints.
    pub(crate) fn reworded(mut self, message: String) -> Failure {
        self.message = message;
        self.hints.clear();
        self
    }

    /// Says something else first, and keeps its own message as a detail.
    #[must_use]
    pub(crate) fn beginning(mut self, message: String) -> Failure {
        self.hints
            .insert(0, std::mem::replace(&mut self.message, message));
        self
    }

    /// Returns the problem document: the node's own when it sent one.
    pub(crate) fn problem(&self) -> Value {
        match &self.problem {
            Some(problem) => Value::Object(Map::clone(problem)),
            None => {
                let detail = std::iter::once(&self.message).chain(&self.hints);
                let detail: Vec<&str> = detail.map(String::as_str).collect();
                json!({"type": "about:blank", "title": self.exit.title(),
                    "detail": detail.join("; "), "exit_code": self.exit as u8})
            }
        }
    }
}

impl Exit {
    fn title(self) -> &'static str {
        match self {
            Exit::Failure => "failure",
            Exit::Usage => "wrong usage",
            Exit::NotFound => "not found",
            Exit::Conflict => "version conflict",
            Exit::Unreachable => "no leader or unreachable",
            Exit::Denied => "denied",
            Exit::CheckFailed => "check failed",
            Exit::Stale => "staler than asked for",
            Exit::OutcomeUnknown => "outcome unknown",
            Exit::Permanent => "cannot start",
            Exit::Timeout => "timeout",
        }
    }

    fn of(error: &Error) -> Exit {
        // The order matters: the first that holds says most.
        let questions = [
            (error.outcome_unknown(), Exit::OutcomeUnknown), // I9
            (error.slug() == "outcome-unknown", Exit::OutcomeUnknown),
            (error.is_settings(), Exit::Usage),
            (error.is_conflict(), Exit::Conflict),
            (error.code() == Some(Code::KillSwitch), Exit::Conflict),
            (error.is_not_found(), Exit::NotFound),
            (error.status() == Some(410), Exit::NotFound),
            (
                error.is_denied() || error.slug() == "approval-required",
                Exit::Denied,
            ),
            (error.is_not_fresh_enough(), Exit::Stale),
            (error.is_unreachable(), Exit::Unreachable),
            (
                error.is_timeout() || error.status() == Some(408),
                Exit::Timeout,
            ),
            (error.status() == Some(503), Exit::Unreachable),
        ];
        questions
            .into_iter()
            .find(|(holds, _)| *holds)
            .map_or(Exit::Failure, |(_, exit)| exit)
    }
}

impl Failure {
    /// The failure of a request that cannot have changed anything. An unknown outcome is then only a missing response.
    pub(crate) fn of_question(error: Error, late: bool) -> Failure {
        let is_from_proxy = error.status() >= Some(500) && error.proxy_message().is_some();
        if !(error.outcome_unknown() || error.is_timeout() || is_from_proxy) {
            return Failure::from(error);
        }
        let exit = match (error.status(), late || error.is_timeout()) {
            (Some(408 | 504), _) | (None, true) => Exit::Timeout,
            (None, false) => Exit::Unreachable,
            (Some(_), _) => Exit::Failure,
        };
        let at = error.endpoint().unwrap_or("the node");
        let unheard = match exit {
            _ if let Some(message) = error.proxy_message() => message.into(),
            Exit::Timeout => format!("the request to {at} timed out"),
            Exit::Unreachable => format!("{at} closed the connection before responding"),
            _ => format!("{at} responded with status {}", error.status().unwrap_or(0)),
        };
        Failure::of(&error, exit, unheard)
    }

    /// The refusal of a write that would take a flag from a service, or delete stored data.
    pub(crate) fn of_losses(outcome: &str, losses: &[Warning]) -> Failure {
        let (removals, data): (Vec<_>, Vec<_>) =
            losses.iter().partition(|one| one.is(Code::FlagInUse));
        let cause = match removals.is_empty() {
            true => "this would delete stored data",
            false => "a service would lose a flag that it reads",
        };
        let mut failure = Failure::other(format!("{outcome}, because {cause}"));
        failure.cause = losses.first().and_then(|first| Code::parse(&first.code));
        for loss in losses {
            failure = failure.hint(&loss.message);
        }
        if !removals.is_empty() {
            failure = failure.hint(
                "Remove the flag from the code, and wait for 24 hours without a read. \
                 To remove it now, add --remove-in-use.",
            );
        }
        if !data.is_empty() {
            failure = failure.hint("To delete that data, add --delete-data.");
        }
        failure
    }

    fn of(error: &Error, exit: Exit, without_problem: String) -> Failure {
        let problem = error.problem();
        // A write can fail in a read that the node makes for it, whose advice is for HTTP readers.
        let is_failed_read = matches!(
            error.code(),
            Some(Code::ReadWithoutQuorum | Code::PastStalenessBound)
        );
        let message = match problem {
            _ if error.proxy_message().is_some() => without_problem,
            Some(problem) if is_failed_read => problem.title().to_owned(),
            // The end of this detail is advice for HTTP callers.
            Some(problem)
                if let Some(detail) = problem
                    .detail()
                    .strip_suffix(", or in the same change set (POST /v1/changes)") =>
            {
                format!("{}\n  {detail}", problem.title())
            }
            Some(problem) => match (problem.title(), problem.detail()) {
                ("", "") => without_problem,
                ("", only) | (only, "") => only.to_owned(),
                (title, detail) => format!("{title}\n  {detail}"),
            },
            None => without_problem,
        };
        // What was said last is about the last attempt alone. (I9)
        let message = match (exit, problem) {
            (Exit::OutcomeUnknown, Some(_)) if error.proxy_message().is_none() => {
                let message = message.replace("; nothing was changed", "");
                format!(
                    "the outcome is unknown, the write may have happened; the last attempt:\n  \
                     {message}"
                )
            }
            _ => message,
        };
        let mut failure = Failure::new(exit, message);
        failure.cause = error.code();
        if is_failed_read && exit != Exit::OutcomeUnknown {
            failure = failure.hint("Try again, or use another node with --url.");
            failure = failure.hint("A command that only reads can use --stale.");
        }
        failure.problem = problem.map(|problem| Box::new(problem.fields().clone()));
        // The node's own remedy names parameters of the API.
        if let Ok(losses) = Vec::<Warning>::deserialize(&failure.problem()["losses"]) {
            let own = Failure::of_losses("nothing was changed", &losses);
            (failure.message, failure.hints) = (own.message, own.hints);
        }
        match (exit, problem) {
            (Exit::OutcomeUnknown, _) => failure.hint("Check the current state before retrying."),
            _ if error.proxy_message().is_some() && error.status() == Some(413) => failure.hint(
                "Let the proxy accept bodies of 16 MiB. In nginx, that is client_max_body_size.",
            ),
            _ if error.proxy_message().is_some() => {
                failure.hint("Check the URL, the proxy's settings, and that it reaches a node.")
            }
            (Exit::Unreachable, None) if failure.is(Code::UntrustedCertificate) => failure
                .hint(
                    "Check that --ca-file FILE names the server's CA, and that its certificate \
                 lists the URL's host name.",
                )
                .hint(format!("If it has expired: {RENEWAL}")),
            (Exit::Unreachable, None) if failure.is(Code::TlsUnsupported) => {
                failure.hint("Check that the URL's scheme, http:// or https://, matches the node.")
            }
            (Exit::Unreachable, None) => failure.hint(
                "Check that a node is running, and set its address with --url http://HOST:7400 or \
                 PENNON_URL. To start a local cluster: pennon dev",
            ),
            _ if error.slug() == "approval-required" => failure.hint(
                "An editor can add --request-approval, except to a restore. \
                 An admin can use --override --reason TEXT.",
            ),
            (Exit::Conflict, _) if failure.is(Code::KillSwitch) => failure.hint(
                "A write that leaves the flag off, with its off value, passes. \
                     When the incident is over, undo the disable, or run pennon flag enable.",
            ),
            (Exit::Denied, _) if error.status() == Some(401) => failure.hint(
                "Provide a token with --token-file, --token or PENNON_TOKEN, or run pennon login.",
            ),
            (Exit::Denied, _) if failure.is(Code::NoProject) => {
                failure.hint("To create a flag or segment in your project, add --project NAME.")
            }
            (Exit::Timeout, _) => {
                failure.hint("Increase --timeout, or try another node with --url.")
            }
            _ => failure,
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::of(&error, Exit::of(&error), error.to_string())
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Failure {
                is_unread: true,
                ..Failure::silent(Exit::Failure)
            },
            _ => Failure::other(format!("cannot write the output: {error}")),
        }
    }
}

/// A certificate from any other CA would lock clients out.
pub const RENEWAL: &str = "Renew it with its own CA: pennon init --renew, \
    or for other clusters pennon tls create --dir DIR HOST…, or its issuer.";

/// How many faults, and users of an object, the detail of a problem names by itself.
const FAULTS_NAMED: usize = 1;
const USERS_NAMED: usize = 3;
/// Further users are only in the JSON output.
const USERS_MAX: usize = 15;

/// The fields of a problem that say more than its detail, a line each.
fn details(problem: &Map<String, Value>) -> Vec<String> {
    let list = |name: &str| {
        problem
            .get(name)
            .map_or(&[][..], pennon_editing::edits::list)
    };
    let faults = list("faults").iter().skip(FAULTS_NAMED).map(|fault| {
        let place = fault["pointer"]
            .as_str()
            .filter(|pointer| !pointer.is_empty());
        let place = place.unwrap_or("(the whole value)");
        shown(&format!("{place}: {}", brief(&fault["message"])))
    });
    let users = list("users").iter().take(USERS_MAX).skip(USERS_NAMED);
    let users = users.map(|user| format!("used by {}", shown(&brief(user))));
    let rest = (list("users").len() > USERS_MAX).then(|| "-o json lists the others".into());
    faults.chain(users).chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_problem(problem: Value) -> String {
        let mut failure = Failure::other("invalid");
        failure.problem = problem.as_object().cloned().map(Box::new);
        failure.text()
    }

    #[test]
    fn what_a_node_said_is_shown_whole() {
        let text = with_problem(json!({
            "faults": [{"pointer": "/a", "message": "in the detail"}, {"pointer": "/rules/0", "message": "no"}, {"pointer": "", "message": "bad"}],
            "users": ["a", "b", "c", "policy d in production"]}));
        for part in [
            "/rules/0: no",
            "(the whole value): bad",
            "used by policy d in production",
        ] {
            assert!(text.contains(part), "{part} is missing in {text}");
        }
    }

    #[test]
    fn text_from_a_node_cannot_steer_the_terminal() {
        let text = with_problem(json!({"users": ["\u{1b}[2Jgone", "", "", ""]}));
        assert!(!text.contains('\u{1b}'), "{text:?}");
    }

    #[test]
    fn only_a_reader_that_went_away_is_no_failure() {
        let gone = Failure::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!((gone.code(), gone.is_silent()), (0, true));
        assert_eq!(Failure::from(io::Error::other("disk full")).code(), 1);
        assert_eq!(Failure::silent(Exit::CheckFailed).code(), 7);
    }
}
