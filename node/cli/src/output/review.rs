//! Draws the node's review of a write.

use pennon_client::api::{FlagEffect, Movers, Preview};
use pennon_editing::present::movers::lines;
use pennon_raft_store::command::Kind;

use super::differ::print_diff;
use super::terminal::{Paint, Terminal, object_name, shown};
use super::warnings;
use crate::failure::Failure;

pub(crate) fn print(terminal: &Terminal, preview: &Preview) -> Result<(), Failure> {
    print_sentence(terminal, preview.movers.as_ref())?;
    if let Some(summary) = &preview.summary {
        terminal.line(shown(summary))?;
    }
    for diff in &preview.diffs {
        print_diff(terminal, &object_name(&diff.object), &diff.lines)?;
    }
    print_effects(terminal, preview.movers.as_ref(), &preview.effects)?;
    warnings::report(terminal, &preview.warnings);
    Ok(())
}

/// The same on stderr, before a write that has its own result.
pub(crate) fn print_aside(preview: &Preview) -> Result<(), Failure> {
    let mut preview = preview.clone();
    preview.summary = None;
    // A webhook has a secret, which does not belong in the log of a job.
    preview
        .diffs
        .retain(|diff| !diff.object.kind.parse().is_ok_and(Kind::is_operational));
    print(&Terminal::aside(), &preview)
}

pub(crate) fn print_sentence(terminal: &Terminal, movers: Option<&Movers>) -> Result<(), Failure> {
    match movers.and_then(|movers| movers.sentence.as_ref()) {
        Some(text) => terminal.line(terminal.paint(terminal.wrap(&shown(text)), Paint::Bold)),
        None => Ok(()),
    }
}

/// What follows [`print_sentence`] and the differences.
pub(crate) fn print_effects(
    terminal: &Terminal,
    movers: Option<&Movers>,
    effects: &[FlagEffect],
) -> Result<(), Failure> {
    let print = |text: &str| terminal.line(terminal.wrap(&shown(text)));
    if let Some(movers) = movers {
        for flag in &movers.flags {
            let mut lines = lines(flag, terminal.width());
            let first = movers.sentence.as_deref().unwrap_or_default();
            let said = flag.sentence.as_ref().filter(|own| first.contains(*own));
            lines.retain(|line| Some(line) != said);
            if lines.is_empty() && said.is_some() {
                continue;
            }
            terminal.line(terminal.paint(shown(&flag.title), Paint::Bold))?;
            for line in lines {
                // A command that is wrapped cannot be pasted.
                match line.contains(": pennon ") {
                    true => terminal.line(shown(&format!("  {line}")))?,
                    false => print(&format!("  {line}"))?,
                }
            }
        }
        movers.notes.iter().try_for_each(|note| print(note))?;
    }
    for effect in effects {
        if effects.len() > 1 && !effect.subjects.is_empty() {
            print(&format!(
                "test subjects of {} in {}",
                effect.flag, effect.environment
            ))?;
        }
        for one in &effect.subjects {
            let [before, after] = [&one.before, &one.after]
                .map(|variant| variant.as_deref().unwrap_or("default in code"));
            terminal.line(shown(&format!(
                "  {}: {before} -> {after}",
                one.subject_key
            )))?;
        }
    }
    Ok(())
}
