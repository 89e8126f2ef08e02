//! A plan and its review as Markdown, for a pull request.

use pennon_client::api::{FlagMovers, LiveReview, Preview};
use pennon_editing::present::title;

use super::{Difference, Plan};
use crate::commands::live;
use crate::failure::Failure;
use crate::output::differ;
use crate::output::markdown::{Markdown, Priority, Section, bullet, code, fenced};
use crate::output::terminal::{counted, cut};
use crate::output::warnings::describe;

const FAILURE_CHARS_MAX: usize = 8_000;
const DIFF_LINES_MAX: usize = 40;
const LINE_CHARS_MAX: usize = 200;
/// With more objects, their titles would push other objects out.
const TITLED_MAX: usize = 200;

impl Plan {
    pub(in crate::commands::repository) fn markdown(
        &self,
        review: &Preview,
        live: Option<&LiveReview>,
        unjudged: Vec<String>,
        failure: Option<&Failure>,
    ) -> String {
        let mut heading = format!("## Pennon: {}", self.totals());
        if let Some(sentence) = review.movers.as_ref().and_then(|all| all.sentence.as_ref()) {
            heading += &format!("\n\n{}", code(sentence));
        }
        if let Some(failure) = failure {
            heading += &format!(
                "\n\n{}",
                fenced("text", &cut(&failure.text(), FAILURE_CHARS_MAX))
            );
        }
        let mut document = Markdown::new(heading);
        document.list("Not applied", self.not_applied.iter().cloned());
        document.list(
            "Left for a later run",
            self.left.iter().map(|one| one.message.clone()),
        );
        let conflicts = self.differences.iter().flat_map(|one| {
            one.overwrites
                .iter()
                .map(|change| format!("{}: {}", one.object, change.text))
        });
        document.list("Manual changes that the files would overwrite", conflicts);
        let own = self.differences.iter().flat_map(|one| {
            one.warnings
                .iter()
                .map(|warning| format!("{}: {}", one.object, describe(warning)))
        });
        let general = review
            .warnings
            .iter()
            .filter(|one| one.pointer.is_empty())
            .map(describe);
        document.list("Warnings", general.chain(own));
        document.list("Not judged by --max-moved", unjudged.into_iter());
        if let Some(review) = live {
            document.preformatted("Live traffic", &live::lines(review, false));
        }
        let has_titles = self.differences.len() <= TITLED_MAX;
        document.list(
            "Changes",
            self.differences.iter().map(|one| line(one, has_titles)),
        );
        document.list(
            "Without a file, and deleted only with --prune",
            self.owned_without_file().iter().map(ToString::to_string),
        );
        if let Some(movers) = &review.movers {
            let explanation =
                "A group is the subjects who go from one rule to the other, like its example.";
            let has_groups = movers.flags.iter().any(has_table);
            document.push(Section {
                priority: Priority::Detail,
                start: String::new(),
                items: movers
                    .flags
                    .iter()
                    .filter_map(|flag| table(flag, movers.sentence.as_ref()))
                    .collect(),
                end: if has_groups {
                    explanation.into()
                } else {
                    String::new()
                },
                noun: "table",
            });
            document.list("Other flags", movers.notes.iter().cloned());
        }
        document.push(Section {
            priority: Priority::Detail,
            start: "<details><summary>Differences</summary>\n\n".into(),
            items: self.differences.iter().filter_map(diff).collect(),
            end: "</details>".into(),
            noun: "difference",
        });
        document.finish()
    }
}

fn line(one: &Difference, has_title: bool) -> String {
    let line = format!("{} {}", one.op(), one.object);
    match has_title.then(|| one.values()) {
        Some([Some(now), Some(then)]) => {
            format!(
                "{line}: {}",
                title::with_flag(None, &one.object, &now, &then)
            )
        }
        _ => line,
    }
}

fn diff(one: &Difference) -> Option<String> {
    let [Some(now), Some(then)] = one.values() else {
        return None;
    };
    let all = differ::lines(Some(&now), Some(&then));
    let mut lines = vec![format!("{} {}", one.op(), one.object)];
    lines.extend(
        all.iter()
            .take(DIFF_LINES_MAX)
            .map(|line| cut(line, LINE_CHARS_MAX)),
    );
    if let more @ 1.. = all.len().saturating_sub(DIFF_LINES_MAX) {
        lines.push(format!("… and {}", counted(more, "more line")));
    }
    Some(fenced("diff", &lines.join("\n")) + "\n\n")
}

fn has_table(flag: &FlagMovers) -> bool {
    !flag.groups.is_empty() && flag.needs_table != Some(false)
}

/// `said` is the sentence at the top. A flag of which that says everything gets no section.
fn table(flag: &FlagMovers, said: Option<&String>) -> Option<String> {
    let row = |cells: &[&String]| {
        let cells = Vec::from_iter(cells.iter().map(|cell| code(cell)));
        format!("| {} |\n", cells.join(" | "))
    };
    let heading = format!("### {}\n\n", code(&flag.title));
    let mut text = heading.clone();
    let sentence = flag
        .sentence
        .as_ref()
        .filter(|one| !flag.groups.is_empty() && !said.is_some_and(|said| said.contains(*one)));
    text.extend(sentence.map(|one| format!("{}\n\n", code(one))));
    if has_table(flag) {
        text += "| Change | Share of group | Was | Now | Example |\n|---|---|---|---|---|\n";
        for one in &flag.groups {
            text += &row(&[&one.change, &one.share, &one.was, &one.now, &one.example]);
        }
        text += "\n";
    }
    for subjects in flag.unreached.iter().flatten() {
        text += &format!("{}\n\n", code(&subjects.title));
        text += "| Result | Share of group | Decided by | Example |\n|---|---|---|---|\n";
        for one in &subjects.groups {
            text += &row(&[&one.result, &one.share, &one.by, &one.example]);
        }
        // A command would be a manual change, so the remedy is an edit of the file.
        if let Some(position) = subjects.move_to {
            text += &format!("\nTo reach them, move the rule to position {position}.\n");
        }
        text += "\n";
    }
    text.extend(flag.notes.iter().map(|note| bullet(note)));
    // Without groups, the heading says that no change was found.
    if text == heading && !flag.groups.is_empty() {
        return None;
    }
    Some(format!("{}\n\n", text.trim_end()))
}
