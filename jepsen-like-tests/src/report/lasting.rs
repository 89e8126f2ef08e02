//! For each lasting fault, when writes stopped and resumed.

use std::fmt::Write as _;

use super::escape;
use crate::checkers::kill_switch::longest_wait;
use crate::history::{Event, History, LastingFault, Outcome, SetOutcome};

const SECOND: u64 = 1_000_000_000;
/// A shorter time without an acknowledged write does not count as a stop.
const STOP_MIN: u64 = SECOND;

const COLUMNS: [&str; 7] = [
    "fault",
    "began",
    "lasted",
    "writes stopped",
    "resumed",
    "slowest kill switch",
    "elections",
];
const NOTE: &str = "A stop is the longest time, of a second or more, in which no client's write was acknowledged. \
                    Its times count from the start of the fault.";

type Row = [String; COLUMNS.len()];

/// The lines of a table of the lasting faults. There are none if the history has no such fault.
pub fn text(history: &History) -> Vec<String> {
    let mut rows = rows(history);
    if rows.is_empty() {
        return Vec::new();
    }
    rows.insert(0, COLUMNS.map(str::to_owned));
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max();
    let line = |row: &Row| {
        let mut line = String::new();
        for (column, cell) in row.iter().enumerate() {
            let _ = write!(line, "  {cell:0$}", width(column).unwrap_or_default());
        }
        line.trim_end().to_owned()
    };
    let mut lines = Vec::from_iter(rows.iter().map(line));
    lines.push(format!("  {NOTE}"));
    lines
}

pub(super) fn draw(page: &mut String, history: &History) {
    let rows = rows(history);
    if rows.is_empty() {
        return;
    }
    page.push_str("<section><h2>Lasting faults</h2><table><thead><tr>");
    for column in COLUMNS {
        let _ = write!(page, "<th>{column}</th>");
    }
    page.push_str("</tr></thead><tbody>");
    for row in rows {
        page.push_str("<tr>");
        for cell in row {
            let _ = write!(page, "<td>{}</td>", escape(&cell));
        }
        page.push_str("</tr>");
    }
    let _ = write!(
        page,
        "</tbody></table><p><small>{NOTE}</small></p></section>"
    );
}

fn rows(history: &History) -> Vec<Row> {
    let writes = Vec::from_iter(history.events.iter().filter_map(acknowledged_at));
    let rows = history.events.iter().filter_map(|event| match event {
        Event::Lasting(fault) => Some(row(fault, &writes)),
        _ => None,
    });
    rows.collect()
}

fn acknowledged_at(event: &Event) -> Option<u64> {
    match event {
        Event::Operation(request) => {
            let operation = &request.operation;
            matches!(operation.outcome, Outcome::Written { .. }).then_some(operation.completed)
        }
        Event::ChangeSet(set) => {
            matches!(set.outcome, SetOutcome::Committed { .. }).then_some(set.completed)
        }
        _ => None,
    }
}

fn row(fault: &LastingFault, writes: &[u64]) -> Row {
    let since = |at: u64| seconds(at - fault.from);
    let (stopped, resumed) = match longest_stop(fault, writes) {
        None => ("no".to_owned(), "-".to_owned()),
        Some((from, to)) if to == fault.until => (since(from), "never".to_owned()),
        Some((from, to)) => (since(from), since(to)),
    };
    let slowest = match longest_wait(fault) {
        None => "-".to_owned(),
        Some((sent, waited)) if sent + waited == fault.until => format!("over {}", seconds(waited)),
        Some((_, waited)) => seconds(waited),
    };
    [
        fault.what.to_string(),
        seconds(fault.from),
        since(fault.until),
        stopped,
        resumed,
        slowest,
        fault.elections.len().to_string(),
    ]
}

/// The start and the end of the longest stop during a fault.
fn longest_stop(fault: &LastingFault, writes: &[u64]) -> Option<(u64, u64)> {
    let switches = fault
        .kill_switches
        .iter()
        .filter_map(|one| one.acknowledged);
    let mut moments = vec![fault.from, fault.until];
    moments.extend(switches.chain(writes.iter().copied()));
    moments.retain(|at| (fault.from..=fault.until).contains(at));
    moments.sort_unstable();
    let gaps = moments.windows(2).map(|pair| (pair[0], pair[1]));
    let stops = gaps.filter(|(from, to)| to - from >= STOP_MIN);
    stops.max_by_key(|(from, to)| to - from)
}

fn seconds(nanoseconds: u64) -> String {
    format!("{:.1} s", nanoseconds as f64 / SECOND as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::KillSwitchSent;

    const TENTH: u64 = SECOND / 10;

    #[test]
    fn a_row_says_when_writes_stopped_and_resumed() {
        let every_tenth = |from: u64, to: u64| (from..=to).map(|tenth| tenth * TENTH);
        for (writes, acknowledged, expected) in [
            (vec![(0, 400)], Some(130), ["no", "-", "1.0 s"]),
            (
                vec![(0, 115), (160, 400)],
                Some(155),
                ["1.5 s", "5.5 s", "3.5 s"],
            ),
            (
                vec![(0, 115), (301, 400)],
                None,
                ["1.5 s", "never", "over 18.0 s"],
            ),
        ] {
            let fault = LastingFault {
                from: 10 * SECOND,
                until: 30 * SECOND,
                kill_switches: vec![KillSwitchSent {
                    sent: 12 * SECOND,
                    acknowledged: acknowledged.map(|tenth: u64| tenth * TENTH),
                    delivered: acknowledged.map(|tenth: u64| tenth * TENTH),
                }],
                ..LastingFault::default()
            };
            let writes = writes
                .into_iter()
                .flat_map(|(from, to)| every_tenth(from, to));
            assert_eq!(row(&fault, &Vec::from_iter(writes))[3..6], expected);
        }
    }
}
