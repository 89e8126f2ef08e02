//! A plan on the terminal.

use pennon_editing::present::named;
use pennon_raft_store::command::ObjectId;
use serde_json::json;

use super::{Difference, Plan};
use crate::failure::Failure;
use crate::output::differ::{self, print_lines};
use crate::output::review::Review;
use crate::output::terminal::{Paint, SHOWN_MAX, Terminal, counted, shown};
use crate::output::warnings::describe;
use pennon_editing::compact::Compact;

impl Plan {
    /// Prints it. As JSON, it includes the review.
    pub(in crate::commands::repository) fn show(
        &self,
        terminal: &Terminal,
        review: &Review,
    ) -> Result<(), Failure> {
        if !terminal.is_table() {
            let objects = Vec::from_iter(self.differences.iter().map(|one| self.json(one)));
            let mut rest = json!({"same": self.same, "without_file": self.without_file.len(), "kept": self.kept, "not_applied": self.not_applied});
            if self.directory.is_some() {
                rest["owned_without_file"] = self
                    .without_file
                    .iter()
                    .map(|one| json!(named(one)))
                    .collect();
            }
            if let Some(cancelled) = &self.cancelled {
                rest["cancelled"] = json!(cancelled);
            }
            return terminal.list("objects", &objects, &review.added_to(rest));
        }
        for kept in self
            .kept
            .iter()
            .filter(|kept| !self.not_applied.contains(kept))
        {
            let kept = format!("{} {}", terminal.paint("keep", Paint::Warn), shown(kept));
            terminal.line(kept)?;
        }
        for object in self.owned_without_file() {
            let label = terminal.paint("no file", Paint::Warn);
            terminal.line(format!("{label} {}", shown(&object.to_string())))?;
        }
        for edit in &self.not_applied {
            terminal.line(format!(
                "{} {}",
                terminal.paint("not applied", Paint::Bad),
                shown(edit)
            ))?;
        }
        for (n, one) in self.differences.iter().enumerate() {
            // By hand is never too much to say.
            if n >= SHOWN_MAX && one.overwrites.is_empty() {
                terminal.line(format!("… and {} more", self.differences.len() - n))?;
                break;
            }
            let (op, paint) = match one.op() {
                "create" => ("create", Paint::Good),
                "delete" => ("delete", Paint::Bad),
                op => (op, Paint::Bold),
            };
            let object = shown(&one.object.to_string());
            terminal.line(format!("{} {object}", terminal.paint(op, paint)))?;
            let when = match one.path {
                Some(_) => "since the export",
                None => "last",
            };
            for change in &one.overwrites {
                let text = format!("  {when} {}", shown(&change.text));
                terminal.line(terminal.paint(text, Paint::Warn))?;
            }
            if let [Some(now), Some(then)] = one.values() {
                print_lines(terminal, "  ", &differ::lines(Some(&now), Some(&then)))?;
            }
        }
        for one in &self.differences {
            for warning in &one.warnings {
                let label = terminal.paint("warning:", Paint::Warn);
                terminal.line(format!(
                    "{label} {}: {}",
                    shown(&one.object.to_string()),
                    describe(warning)
                ))?;
            }
        }
        terminal.line(self.totals())
    }

    /// `apply` only counts these, because they are all other objects in its folders.
    pub(super) fn owned_without_file(&self) -> &[ObjectId] {
        match self.directory {
            Some(_) => &self.without_file,
            None => &[],
        }
    }

    pub(super) fn totals(&self) -> String {
        let only_there = match self.without_file.len() {
            0 => String::new(),
            n => format!("; {n} without a file (--prune deletes them)"),
        };
        if self.directory.is_some() && !self.not_applied.is_empty() {
            return format!(
                "{}, so nothing can be applied",
                counted(self.not_applied.len(), "conflict")
            );
        }
        let same = format!("{} unchanged{only_there}", self.same);
        if self.differences.is_empty() {
            let word = if self.kept.is_empty() && self.not_applied.is_empty() {
                "no differences"
            } else {
                "nothing to apply"
            };
            return format!("{word}: {same}");
        }
        let counts = ["create", "change", "delete"].map(|op| {
            let count = self.differences.iter().filter(|one| one.op() == op).count();
            format!("{count} to {op}")
        });
        format!("{}; {same}", counts.join(", "))
    }

    fn json(&self, one: &Difference) -> Compact {
        let mut line = json!(named(&one.object));
        line["op"] = one.op().into();
        line["file"] = json!(one.path);
        line["version"] = json!(one.now.as_ref().map(|held| held.version));
        let [now, then] = one.values();
        line["changes"] = differ::pointers(now.as_ref(), then.as_ref()).into();
        let by_hand = one.overwrites.iter().map(|one| {
            json!({"fields": one.fields, "change": one.change, "text": one.text,
                "conflicts": one.conflicts})
        });
        line["by_hand"] = by_hand.collect();
        line["warnings"] = json!(one.warnings);
        line.into()
    }
}
