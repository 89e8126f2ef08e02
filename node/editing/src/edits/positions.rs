//! Which rules the positions in an edit mean.
//!
//! An edit is applied again after a concurrent write. If that write has moved the rules, the same position is another rule.

use std::fmt::Write;

use pennon_evaluator::document::{Clause, Document};
use xxhash_rust::xxh3::xxh3_64;

/// The rules that edits name by their position, and those that they place a rule after.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NamedRules(String);

impl NamedRules {
    /// What to tell the author if two applications of the same edits differ in this.
    pub const MOVED: &str = "another write has moved the rules, so a position now means another rule; \
        nothing was changed. List the rules, and repeat the edit";

    /// A rule is known by its id, or else by its conditions.
    pub(super) fn add(&mut self, id: Option<&str>, when: &[Clause]) {
        let conditions = Vec::from_iter(when.iter().map(Clause::to_json));
        _ = match id {
            Some(id) => writeln!(self.0, "{id:?}"),
            None => writeln!(self.0, "{}", serde_json::Value::from(conditions)),
        };
    }

    pub(super) fn extend(&mut self, more: &Self) {
        self.0 += &more.0;
    }

    /// `None` if no position was given.
    pub(super) fn fingerprint(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| format!("{:016x}", xxh3_64(self.0.as_bytes())))
    }
}
