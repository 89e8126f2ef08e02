//! The groups that a change moves, as lines of text.

use pennon_client::api::FlagMovers;

/// The lines below a flag's title. If a group does not fit into `width_max`, each takes several.
pub fn lines(flag: &FlagMovers, width_max: usize) -> Vec<String> {
    let groups = flag
        .groups
        .iter()
        .filter(|_| flag.needs_table != Some(false));
    let rows = Vec::from_iter(groups.map(|group| {
        [
            group.change.clone(),
            group.share.clone(),
            format!("was: {}", group.was),
            format!("now: {}", group.now),
            format!("e.g. {}", group.example),
        ]
    }));
    let widths: [usize; 5] = std::array::from_fn(|at| {
        rows.iter()
            .map(|row| row[at].chars().count() + 3)
            .max()
            .unwrap_or(0)
    });
    // Without groups, the title says the same.
    let mut lines = Vec::from_iter(flag.sentence.clone().filter(|_| !flag.groups.is_empty()));
    for row in &rows {
        if widths.iter().sum::<usize>() <= width_max {
            let cells = row
                .iter()
                .zip(widths)
                .map(|(cell, width)| format!("{cell:width$}"));
            lines.push(String::from_iter(cells).trim_end().to_owned());
        } else {
            lines.push(format!("{}   {}   {}", row[0], row[1], row[4]));
            lines.extend(row[2..4].iter().map(|cell| format!("  {cell}")));
        }
    }
    for subjects in flag.unreached.iter().flatten() {
        lines.push(format!("{}:", subjects.title));
        lines.extend(subjects.groups.iter().map(|group| {
            format!(
                "  {}   {}   by: {}   e.g. {}",
                group.result, group.share, group.by, group.example
            )
        }));
        lines.extend(
            subjects
                .commands
                .iter()
                .map(|command| format!("  To reach them, then run: {command}")),
        );
        let position = subjects.move_to.filter(|_| subjects.commands.is_empty());
        lines.extend(position.map(|at| format!("  To reach them, put the rule at position {at}.")));
    }
    lines.extend_from_slice(&flag.notes);
    lines
}
