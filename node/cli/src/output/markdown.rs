//! A Markdown document in which text from users and nodes is only ever code, so it can add no markup, link or mention.

use super::terminal::{counted, cut, shown};

/// GitHub refuses a comment of more than 65,536 characters.
const LEN_MAX: usize = 60_000;
/// The room for a section's line about the items that it leaves out.
const OMISSION_LEN: usize = 100;
const CODE_CHARS_MAX: usize = 1_000;

/// Detail gets only the room that the essential sections leave.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    Essential,
    Detail,
}

/// Items between a start and an end. Each ends with its own line break.
pub(crate) struct Section {
    pub(crate) priority: Priority,
    pub(crate) start: String,
    pub(crate) items: Vec<String>,
    pub(crate) end: String,
    /// What an item is called in the count of those that are left out.
    pub(crate) noun: &'static str,
}

pub(crate) struct Markdown {
    heading: String,
    sections: Vec<Section>,
}

impl Markdown {
    pub(crate) fn new(heading: String) -> Self {
        Self {
            heading,
            sections: Vec::new(),
        }
    }

    /// Adds a section, unless it has no items.
    pub(crate) fn push(&mut self, section: Section) {
        if !section.items.is_empty() {
            self.sections.push(section);
        }
    }

    /// Adds an essential list.
    pub(crate) fn list(&mut self, heading: &str, items: impl Iterator<Item = String>) {
        self.push(Section {
            priority: Priority::Essential,
            start: format!("### {heading}\n\n"),
            items: items.map(|item| bullet(&item)).collect(),
            end: String::new(),
            noun: "item",
        });
    }

    /// Adds essential lines that keep their layout.
    pub(crate) fn preformatted(&mut self, heading: &str, lines: &[String]) {
        let fence = fence_for(&lines.concat());
        self.push(Section {
            priority: Priority::Essential,
            start: format!("### {heading}\n\n{fence}text\n"),
            items: lines
                .iter()
                .map(|line| shown(&cut(line, CODE_CHARS_MAX)) + "\n")
                .collect(),
            end: fence,
            noun: "line",
        });
    }

    pub(crate) fn finish(mut self) -> String {
        let omitted = self.fit();
        let mut text = self.heading;
        for (section, omitted) in self.sections.into_iter().zip(omitted) {
            let block = section.start + &section.items.concat() + &section.end;
            text += &format!("\n\n{}", block.trim_end());
            if omitted > 0 {
                let items = counted(omitted, section.noun);
                text +=
                    &format!("\n\nLeft out for length: {items}. Omit `--markdown` to see more.");
            }
        }
        text
    }

    /// Removes the items that have no room, and returns their number for each section.
    fn fit(&mut self) -> Vec<usize> {
        let frames = self
            .sections
            .iter()
            .map(|one| one.start.len() + one.end.len() + OMISSION_LEN);
        let mut left = LEN_MAX.saturating_sub(self.heading.len() + frames.sum::<usize>());
        let mut omitted = vec![0; self.sections.len()];
        let mut order = Vec::from_iter(self.sections.iter_mut().zip(&mut omitted));
        // The sections of one priority get equal shares. Short ones come first, and pass on what they do not need.
        order.sort_by_cached_key(|(one, _)| {
            (
                one.priority,
                one.items.iter().map(String::len).sum::<usize>(),
            )
        });
        for equals in order.chunk_by_mut(|(one, _), (other, _)| one.priority == other.priority) {
            let count = equals.len();
            for (done, (section, omitted)) in equals.iter_mut().enumerate() {
                let mut share = left / (count - done);
                section.items.retain(|item| {
                    let fits = item.len() <= share;
                    if fits {
                        share -= item.len();
                        left -= item.len();
                    }
                    **omitted += usize::from(!fits);
                    fits
                });
            }
        }
        omitted
    }
}

pub(crate) fn bullet(item: &str) -> String {
    format!("- {}\n", code(item))
}

/// One line of code, which is also safe in a table.
pub(crate) fn code(text: &str) -> String {
    let text = shown(&cut(text, CODE_CHARS_MAX)).replace('\n', "\\n");
    // Renderers disagree on how these are escaped in a table.
    if !text.is_empty() && !text.contains(['`', '|']) {
        return format!("`{text}`");
    }
    let escaped = text.chars().map(|c| match c.is_ascii_punctuation() {
        true => format!("&#{};", u32::from(c)),
        false => c.into(),
    });
    format!("<code>{}</code>", String::from_iter(escaped))
}

fn fence_for(text: &str) -> String {
    let longest = text.split(|c| c != '`').map(str::len).max().unwrap_or(0);
    "`".repeat(longest.max(2) + 1)
}

pub(crate) fn fenced(language: &str, text: &str) -> String {
    let fence = fence_for(text);
    format!("{fence}{language}\n{}\n{fence}", shown(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_leave_its_code() {
        assert_eq!(code("@all <b>\n# x"), "`@all <b>\\n# x`");
        assert_eq!(code("a|`<b"), "<code>a&#124;&#96;&#60;b</code>");
        assert_eq!(fenced("diff", "```\n# x"), "````diff\n```\n# x\n````");
    }

    #[test]
    fn a_long_document_loses_detail_first_and_no_list_pushes_another_out() {
        let long = |count| (0..count).map(|n| format!("{n:0996}"));
        for (warnings, left_out) in [(10, "21 tables"), (100, "70 tables")] {
            let mut document = Markdown::new("## Plan".into());
            document.push(Section {
                priority: Priority::Detail,
                start: String::new(),
                items: long(70).map(|item| bullet(&item)).collect(),
                end: String::new(),
                noun: "table",
            });
            document.list("Warnings", long(warnings));
            document.list("Changes", ["change environment prod".into()].into_iter());
            let text = document.finish();
            assert!(text.len() < 65_536 && text.contains("change environment prod"));
            assert!(text.contains(&format!("for length: {left_out}.")));
            assert_eq!(text.contains("items. Omit"), warnings == 100);
        }
    }
}
