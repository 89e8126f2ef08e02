//! Reads the sums of a phase from the responses to a [`Select`].

use std::collections::BTreeMap;

use pennon_analysis::checks;
use pennon_analysis::moments::pairs;
use pennon_analysis::query::{Onset, Query};
use pennon_analysis::sums::{self, Cell, SAMPLES_MAX, Summed};

use super::select::{NOT_ENROLLED, Select};
use super::{ClickHouse, RowCounts, SinkError, from_hex, unexpected};

impl ClickHouse {
    /// Also returns how many of the `required` rows the table has.
    ///
    /// A load balancer can send each statement to another server. So each one counts these rows, and the lowest count holds.
    pub(in crate::sinks) async fn sums(
        &self,
        query: &Query,
        epoch: u64,
        required: &RowCounts,
    ) -> Result<(Summed, u64), SinkError> {
        let outdated = self.prepare().await?;
        let mut select = Select {
            table: &self.table,
            epoch: outdated.is_none().then_some(epoch),
            query,
            measures: query.measures(),
            required,
            onset: Onset::default(),
        };
        let mut held = u64::MAX;
        let line = self.fetch(select.onset(), &mut held).await?.concat();
        select.onset = read_onset(&line).ok_or_else(|| unexpected(&line))?;
        let lines = self.fetch(select.cells(), &mut held).await?;
        // An empty response has no count. It is right only for a phase without exposures.
        if lines.is_empty() && select.onset.phase_ms.is_some() {
            held = 0;
        }
        let rows = lines
            .iter()
            .map(|line| CellRow::parse(line, query).ok_or_else(|| unexpected(line)));
        let mut summed = assemble(&rows.collect::<Result<Vec<_>, _>>()?, query)?;
        summed.sums.incomplete.extend(outdated);
        if query.is_for_guard {
            (summed.sums.outcomes, summed.sums.outdated_exposures) = (BTreeMap::new(), 0);
        }
        checks::run(&mut summed, query);
        Ok((summed, held))
    }

    /// Runs a query whose last column is [`Select::held`]. Lowers `held` to that, and returns the rows without it.
    async fn fetch(&self, sql: String, held: &mut u64) -> Result<Vec<String>, SinkError> {
        let mut rows = Vec::new();
        for line in self.execute(sql).await?.lines() {
            let (row, count) = line.rsplit_once('\t').ok_or_else(|| unexpected(line))?;
            // ClickHouse 18 can return NULL for an empty table.
            *held = count.parse().unwrap_or(0).min(*held);
            rows.push(row.into());
        }
        Ok(rows)
    }
}

fn read_onset(line: &str) -> Option<Onset> {
    let (days, phase_ms) = line.split_once('\t')?;
    Some(Onset {
        days: serde_json::from_str(days).ok()?,
        phase_ms: Some(phase_ms.parse().ok()?).filter(|ms| *ms > 0),
    })
}

fn assemble(rows: &[CellRow<'_>], query: &Query) -> Result<Summed, SinkError> {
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
    for row in of_division(0) {
        add_account(&row.account, query, &mut summed)
            .ok_or_else(|| unexpected(&row.account.join(" ")))?;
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

fn add_account(fields: &[&str], query: &Query, summed: &mut Summed) -> Option<()> {
    let add_keys = |keys: &mut Vec<String>, field: &str| {
        keys.extend(field.split_terminator(',').filter_map(from_hex));
        keys.truncate(SAMPLES_MAX);
    };
    let mut fields = fields.iter();
    summed.sums.outdated_exposures += fields.next()?.parse::<u64>().ok()?;
    add_keys(&mut summed.exposed_keys, fields.next()?);
    for measure in query.measures() {
        let counts = summed.sums.outcomes.get_mut(measure.key)?;
        let values = summed.values.entry(measure.key.into()).or_default();
        // In the order of `Fate`.
        let mut next = || fields.next()?.parse::<u64>().ok();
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
        add_keys(
            summed.unmatched_keys.entry(measure.key.into()).or_default(),
            fields.next()?,
        );
    }
    Some(())
}
