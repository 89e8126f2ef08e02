//! Reads the sums of a phase from the responses to a [`Select`].

use std::collections::BTreeMap;

use pennon_analysis::checks;
use pennon_analysis::moments::pairs;
use pennon_analysis::query::{Onset, Query, Silences};
use pennon_analysis::sums::{self, Cell, Summed};
use tokio::time::Instant;

use super::select::{NOT_ENROLLED, Select};
use super::tally::{Periods, Scope, Tally};
use super::{ClickHouse, RowCounts, SinkError, from_hex, unexpected};

#[derive(Clone, Copy)]
pub(in crate::sinks) struct SumsRequest<'a> {
    pub(in crate::sinks) query: &'a Query,
    pub(in crate::sinks) silences: &'a Silences,
    pub(in crate::sinks) epoch: u64,
    pub(in crate::sinks) required: &'a RowCounts,
    pub(in crate::sinks) deadline: Instant,
}

impl ClickHouse {
    /// Also returns how many of the required rows the table has.
    ///
    /// A load balancer can send each statement to another server. So each one counts the rows that it reads, and the
    /// lowest count holds.
    pub(in crate::sinks) async fn sums(
        &self,
        request: SumsRequest<'_>,
    ) -> Result<(Summed, u64), SinkError> {
        let SumsRequest {
            query, deadline, ..
        } = request;
        let outdated = self.prepare().await?;
        let exposed_query = query.without_activation();
        let mut select = Select {
            table: &self.table,
            epoch: outdated.is_none().then_some(request.epoch),
            query,
            measures: query.measures(),
            events: query.events(),
            silences: request.silences,
            required: request.required,
            onset: Onset::default(),
        };
        let response = self.query(select.onset(), deadline).await?;
        let line = response.trim_end_matches('\n');
        let (onset, tally) = line.rsplit_once('\t').ok_or_else(|| unexpected(line))?;
        select.onset = read_onset(onset).ok_or_else(|| unexpected(line))?;
        let mut absent = select.read_tally(tally, Scope::Exposures).absent;

        let mut summed = self.cells(&select, deadline, &mut absent).await?;
        if let Some(query) = &exposed_query {
            let exposed = self
                .cells(&Select { query, ..select }, deadline, &mut absent)
                .await?;
            summed.set_exposed(exposed.sums);
        }
        summed.sums.incomplete.extend(outdated);
        if query.is_for_guard {
            (summed.sums.outcomes, summed.sums.outdated_exposures) = (BTreeMap::new(), 0);
        }
        checks::run(&mut summed, query);
        let required: u64 = request.required.values().sum();
        Ok((summed, required.saturating_sub(absent)))
    }

    /// Runs [`Select::cells`], and raises `absent` to the number of required rows that it has missed.
    async fn cells(
        &self,
        select: &Select<'_>,
        deadline: Instant,
        absent: &mut u64,
    ) -> Result<Summed, SinkError> {
        let query = select.query;
        let has_exposures = select.onset.phase_ms.is_some();
        if query.is_for_guard && !has_exposures {
            return assemble(&[], select, &[]);
        }
        let response = self.query(select.cells(), deadline).await?;
        let mut rows = Vec::new();
        let mut tally = None;
        for line in response.lines() {
            let (row, numbers) = line.rsplit_once('\t').ok_or_else(|| unexpected(line))?;
            rows.push(CellRow::parse(row, query).ok_or_else(|| unexpected(line))?);
            tally = Some(select.read_tally(numbers, Scope::AllEvents));
        }
        let tally = match tally {
            Some(tally) => tally,
            // An empty response has no tally. It is right only for a phase without exposures.
            None if has_exposures => Tally {
                absent: u64::MAX,
                outcomes: Vec::new(),
            },
            None => {
                let sql = format!(
                    "SELECT {} FORMAT TabSeparated",
                    select.tally(Scope::AllEvents)
                );
                let numbers = self.query(sql, deadline).await?;
                select.read_tally(numbers.trim_end(), Scope::AllEvents)
            }
        };
        *absent = tally.absent.max(*absent);
        assemble(&rows, select, &tally.outcomes)
    }
}

fn read_onset(line: &str) -> Option<Onset> {
    let (days, phase_ms) = line.split_once('\t')?;
    Some(Onset {
        days: serde_json::from_str(days).ok()?,
        phase_ms: Some(phase_ms.parse().ok()?).filter(|ms| *ms > 0),
    })
}

/// `outcomes` are the counts of each event's outcomes, of whatever subject.
fn assemble(
    rows: &[CellRow<'_>],
    select: &Select<'_>,
    outcomes: &[Periods],
) -> Result<Summed, SinkError> {
    let query = select.query;
    let of_division = |division| rows.iter().filter(move |row| row.division == division);
    let enrolled = || of_division(0).filter(|row| row.variant != NOT_ENROLLED);
    let days = enrolled().map(|row| ((row.day, row.variant), row.cell.clone()));
    let mut summed = Summed::from(sums::by_day(query, days.collect()));
    summed.sums.first_ms = enrolled().map(|row| row.first_ms).min();
    summed.sums.without_unit = enrolled()
        .filter(|row| row.variant >= 0)
        .map(|row| row.without_unit)
        .sum();
    for (division, attribute) in (1..).zip(&query.design.breakdowns) {
        let cells = of_division(division)
            .map(|row| ((row.label.clone(), row.variant as usize), row.cell.clone()));
        summed
            .sums
            .breakdowns
            .extend(sums::by_value(query, attribute, &cells.collect()));
    }
    for measure in query.measures() {
        summed.sums.outcomes.entry(measure.key.into()).or_default();
    }
    let mut unseen = outcomes.to_vec();
    for row in of_division(0) {
        add_account(&row.account, query, &mut summed, &mut unseen)
            .ok_or_else(|| unexpected(&row.account.join(" ")))?;
    }
    for measure in query.measures() {
        let counts = summed.sums.outcomes.entry(measure.key.into()).or_default();
        let others = unseen
            .get(select.event(measure.event) - 1)
            .copied()
            .unwrap_or_default();
        counts.too_early += others.early;
        counts.too_late += others.late;
        counts.unmatched += others.all.saturating_sub(others.early + others.late);
    }
    Ok(summed)
}

/// A row of [`Select::cells`].
struct CellRow<'a> {
    /// 0 for the cells by day, and then one for each breakdown.
    division: usize,
    day: u32,
    label: String,
    variant: i32,
    first_ms: u64,
    without_unit: u64,
    cell: Cell,
    /// The fields that say what became of the outcomes.
    account: Vec<&'a str>,
}

impl<'a> CellRow<'a> {
    fn parse(line: &'a str, query: &Query) -> Option<Self> {
        let mut fields = line.split('\t');
        let len: usize = query
            .columns()
            .iter()
            .map(|one| 2 + pairs(one.width).count())
            .sum();
        Some(Self {
            division: fields.next()?.parse().ok()?,
            day: fields.next()?.parse().ok()?,
            label: from_hex(fields.next()?)?,
            variant: fields.next()?.parse().ok()?,
            first_ms: fields.next()?.parse().ok()?,
            without_unit: fields.next()?.parse().ok()?,
            cell: Cell {
                subjects: fields.next()?.parse().ok()?,
                units: fields.next()?.parse().ok()?,
                numbers: (0..len)
                    .map(|_| fields.next()?.parse().ok())
                    .collect::<Option<_>>()?,
            },
            account: fields.collect(),
        })
    }
}

/// Adds what became of a row's outcomes, and takes those from `unseen`.
fn add_account(
    fields: &[&str],
    query: &Query,
    summed: &mut Summed,
    unseen: &mut [Periods],
) -> Option<()> {
    let mut fields = fields.iter();
    let mut next = || fields.next()?.parse::<u64>().ok();
    summed.sums.outdated_exposures += next()?;
    for measure in query.measures() {
        let counts = summed.sums.outcomes.get_mut(measure.key)?;
        let values = summed.values.entry(measure.key.into()).or_default();
        // In the order of `Fate`.
        values.zeros += next()?;
        values.ones += next()?;
        values.others += next()?;
        counts.used = values.zeros + values.ones + values.others;
        let just_early = next()?;
        counts.just_early += just_early;
        counts.too_early += just_early + next()?;
        counts.too_late += next()?;
        counts.excluded += next()?;
        counts.unmatched += next()?;
        counts.filtered_out += next()?;
        counts.without_attribute += next()?;
    }
    // Rows can arrive between the tally and the sums.
    for periods in unseen {
        periods.all = periods.all.saturating_sub(next()?);
        periods.early = periods.early.saturating_sub(next()?);
        periods.late = periods.late.saturating_sub(next()?);
    }
    Some(())
}
