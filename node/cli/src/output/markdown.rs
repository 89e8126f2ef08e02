//! A Markdown document in which text from users and nodes is only ever code, so it can add no markup, link or mention.

use super::terminal::{cut, shown};

/// GitHub refuses a comment of more than 65,536 characters.
const LEN_MAX: usize = 60_000;
const CODE_CHARS_MAX: usize = 1_000;

#[derive(Default)]
pub(crate) struct Markdown {
    text: String,
    omitted: usize,
}

impl Markdown {
    /// Adds a block, if it fits.
    pub(crate) fn push(&mut self, block: &str) {
        match self.text.len() + block.len() < LEN_MAX {
            true => self.text += &format!("{block}\n\n"),
            false => self.omitted += 1,
        }
    }

    /// Adds a list under a heading, unless it is empty.
    pub(crate) fn list(&mut self, heading: &str, items: &[String]) {
        if !items.is_empty() {
            self.push(&format!("### {heading}\n{}", bullets(items)));
        }
    }

    pub(crate) fn finish(self) -> String {
        match self.omitted {
            0 => self.text.trim_end().into(),
            count => format!(
                "{}Sections left out for length: {count}. Omit `--markdown` to see them.",
                self.text
            ),
        }
    }
}

pub(crate) fn bullets(items: &[String]) -> String {
    items
        .iter()
        .map(|item| format!("\n- {}", code(item)))
        .collect()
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

pub(crate) fn fenced(language: &str, text: &str) -> String {
    let longest = text.split(|c| c != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest.max(2) + 1);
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
    fn a_long_document_fits_a_comment_and_says_what_it_omits() {
        let mut document = Markdown::default();
        (0..70).for_each(|_| document.push(&"x".repeat(998)));
        let text = document.finish();
        assert!(text.len() < 65_536 && text.contains("left out for length: 10."));
    }
}
