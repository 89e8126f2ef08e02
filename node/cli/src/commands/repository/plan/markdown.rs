//! A plan and its review as Markdown, for a pull request.

use pennon_client::api::{FlagMovers, LiveReview, Preview};

use super::Plan;
use super::show::in_words;
use crate::commands::live;
use crate::failure::Failure;
use crate::output::differ;
use crate::output::markdown::{Markdown, bullets, code, fenced};
use crate::output::terminal::SHOWN_MAX;
use crate::output::warnings::describe;

impl Plan {
    pub(in crate::commands::repository) fn markdown(
        &self,
        review: &Preview,
        live: Option<&LiveReview>,
        failure: Option<&Failure>,
    ) -> String {
        let mut document = Markdown::default();
        document.push(&format!("## Pennon: {}", self.totals()));
        if let Some(failure) = failure {
            document.push(&fenced("text", &failure.text()));
        }
        document.list("Not applied", &self.not_applied);
        let conflicts = self.differences.iter().flat_map(|one| {
            one.kept
                .iter()
                .map(|kept| format!("{}: {}", one.object, in_words(kept)))
        });
        document.list(
            "Manual changes that the files would overwrite",
            &Vec::from_iter(conflicts),
        );
        match &review.movers {
            Some(movers) => {
                movers
                    .flags
                    .iter()
                    .for_each(|flag| document.push(&table(flag)));
                if movers.flags.iter().any(|flag| !flag.groups.is_empty()) {
                    document.push(
                        "A group is the subjects who go from one rule to the other, \
                         like its example.",
                    );
                }
                document.list("Other flags", &movers.notes);
            }
            // From a node of 0.5.0.
            None => document.list(
                "Effects",
                &Vec::from_iter(review.effects.iter().flat_map(|one| one.lines.clone())),
            ),
        }
        let own = self.differences.iter().flat_map(|one| {
            self.warnings(one)
                .into_iter()
                .map(|warning| format!("{}: {}", one.object, describe(&warning)))
        });
        let general = review
            .warnings
            .iter()
            .filter(|one| one.pointer.is_empty())
            .map(describe);
        document.list("Warnings", &Vec::from_iter(general.chain(own)));
        if let Some(lines) = live
            .map(|review| live::lines(review, false))
            .filter(|lines| !lines.is_empty())
        {
            document.push(&format!(
                "### Live traffic\n\n{}",
                fenced("text", &lines.join("\n"))
            ));
        }
        if !self.is_empty() {
            document.push(&format!(
                "<details><summary>Changes</summary>\n\n{}\n\n</details>",
                fenced("diff", &self.diff())
            ));
        }
        document.finish()
    }

    fn diff(&self) -> String {
        let mut lines = Vec::new();
        for one in self.differences.iter().take(SHOWN_MAX) {
            lines.push(format!("{} {}", one.op(), one.object));
            if let [Some(now), Some(then)] = one.values() {
                lines.extend(differ::lines(Some(&now), Some(&then)));
            }
        }
        if let more @ 1.. = self.differences.len().saturating_sub(SHOWN_MAX) {
            lines.push(format!("… and {more} more"));
        }
        lines.join("\n")
    }
}

fn table(flag: &FlagMovers) -> String {
    let mut text = format!("### {}\n", code(&flag.title));
    if !flag.groups.is_empty() {
        text += "\n| Change | Share of group | Was | Now | Example |\n|---|---|---|---|---|\n";
    }
    for group in &flag.groups {
        let cells = [
            &group.change,
            &group.share,
            &group.was,
            &group.now,
            &group.example,
        ]
        .map(|cell| code(cell));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    (text + &bullets(&flag.notes)).trim_end().into()
}
