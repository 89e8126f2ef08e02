//! The queries that give the same sums as [`pennon_analysis::local`].

use std::collections::{BTreeMap, BTreeSet};

use pennon_analysis::moments::pairs;
use pennon_analysis::query::{JUST_EARLY_MS, Measure, Query, SKEW_MS};
use pennon_analysis::sums::{self, Cell, DAY_MS, MULTIPLE, SAMPLES_MAX, Summed};
use pennon_raft_store::values::{MetricKind, OutcomeSums};

use super::{ClickHouse, RowCounts, SinkError, from_hex, list, literal, unexpected};
use crate::sinks::counts::Series;

/// The largest groups of a breakdown that are fetched, of which the most frequent values are shown.
const GROUPS_MAX: usize = 10_000;

impl ClickHouse {
    /// Also returns how many exposures of the experiment and outcomes of its metrics the table has, in all phases.
    ///
    /// A load balancer can send each statement to another server. So each one counts these rows, and the lowest counts hold.
    pub(in crate::sinks) async fn sums(
        &self,
        query: &Query,
        epoch: u64,
    ) -> Result<(Summed, RowCounts), SinkError> {
        let outdated = self.prepare().await?;
        let select = Select {
            table: &self.table,
            is_outdated: outdated.is_some(),
            epoch,
            query,
            measures: query.measures(),
        };
        let (mut cells, mut first_ms, mut without_unit) = (BTreeMap::new(), None::<u64>, 0);
        let mut held = RowCounts::from_iter(select.series().map(|series| (series, u64::MAX)));
        let lines = self.fetch(select.cells(None), &mut held).await?;
        // An empty response has no counts, so it needs a confirmation that has.
        if lines.is_empty() && self.fetch(select.enrolled(), &mut held).await? != ["0"] {
            held.values_mut().for_each(|rows| *rows = 0);
        }
        for line in &lines {
            let row = CellRow::parse(line, query).ok_or_else(|| unexpected(line))?;
            first_ms = Some(first_ms.map_or(row.first_ms, |ms| ms.min(row.first_ms)));
            without_unit += if row.variant >= 0 {
                row.without_unit
            } else {
                0
            };
            cells.insert((row.label.parse()?, row.variant), row.cell);
        }
        let has_served = cells.keys().any(|(_, variant)| *variant >= 0);
        let mut summed = Summed::from(sums::by_day(query, cells));
        summed.sums.first_ms = first_ms;
        summed.sums.without_unit = without_unit;
        summed.sums.incomplete.extend(outdated);
        for attribute in &query.design.breakdowns {
            let mut cells = BTreeMap::new();
            let lines = self.fetch(select.cells(Some(attribute)), &mut held).await?;
            if lines.is_empty() && has_served {
                held.values_mut().for_each(|rows| *rows = 0);
            }
            for line in &lines {
                let row = CellRow::parse(line, query).ok_or_else(|| unexpected(line))?;
                let value = from_hex(row.label).ok_or_else(|| unexpected(line))?;
                cells.insert((value, row.variant as usize), row.cell);
            }
            summed
                .sums
                .breakdowns
                .extend(sums::by_value(query, attribute, &cells));
        }
        if !query.is_for_guard {
            let line = self
                .fetch(select.account(first_ms), &mut held)
                .await?
                .concat();
            read_account(&line, &select.measures, &mut summed).ok_or_else(|| unexpected(&line))?;
        }
        Ok((summed, held))
    }

    /// Runs a query whose last column is [`Select::held`]. Lowers `held` to that, and returns the rows without it.
    async fn fetch(&self, sql: String, held: &mut RowCounts) -> Result<Vec<String>, SinkError> {
        let mut rows = Vec::new();
        for line in self.execute(sql).await?.lines() {
            let (row, counts) = line.rsplit_once('\t').ok_or_else(|| unexpected(line))?;
            // ClickHouse 18 can return NULL for an empty table.
            let mut counts = counts.split(',').map_while(|count| count.parse().ok());
            for lowest in held.values_mut() {
                *lowest = counts.next().unwrap_or(0).min(*lowest);
            }
            rows.push(row.into());
        }
        Ok(rows)
    }
}

/// A row of [`Select::cells`].
struct CellRow<'a> {
    label: &'a str,
    variant: i32,
    first_ms: u64,
    without_unit: u64,
    cell: Cell,
}

impl<'a> CellRow<'a> {
    fn parse(line: &'a str, query: &Query) -> Option<Self> {
        let mut fields = line.split('\t');
        let row = Self {
            label: fields.next()?,
            variant: fields.next()?.parse().ok()?,
            first_ms: fields.next()?.parse().ok()?,
            without_unit: fields.next()?.parse().ok()?,
            cell: Cell {
                subjects: fields.next()?.parse().ok()?,
                units: fields.next()?.parse().ok()?,
                numbers: fields
                    .map(|field| field.parse().ok())
                    .collect::<Option<_>>()?,
            },
        };
        let len: usize = query
            .columns()
            .iter()
            .map(|one| 2 + pairs(one.width).count())
            .sum();
        (row.cell.numbers.len() == len).then_some(row)
    }
}

/// Reads the row of [`Select::account`].
fn read_account(line: &str, measures: &[Measure<'_>], summed: &mut Summed) -> Option<()> {
    let keys = |field: &str| {
        field
            .split(',')
            .filter(|hex| !hex.is_empty())
            .map(from_hex)
            .collect()
    };
    let mut fields = line.split('\t');
    summed.sums.outdated_exposures = fields.next()?.parse().ok()?;
    summed.exposed_keys = keys(fields.next()?)?;
    for measure in measures {
        let mut count = || fields.next()?.parse().ok();
        let counts = build!(OutcomeSums {
            used: count()?,
            too_early: count()?,
            just_early: count()?,
            too_late: count()?,
            excluded: count()?,
            unmatched: count()?
        });
        let unmatched: Option<Vec<String>> = keys(fields.next()?);
        summed.unmatched_keys.insert(measure.key.into(), unmatched?);
        summed.sums.outcomes.insert(measure.key.into(), counts);
    }
    Some(())
}

struct Select<'a> {
    table: &'a str,
    /// Whether the table has only the columns of 0.2.0.
    is_outdated: bool,
    epoch: u64,
    query: &'a Query,
    measures: Vec<Measure<'a>>,
}

impl Select<'_> {
    /// The name of the array that has a subject's outcomes for a measure, as tuples of time, value and id.
    fn outcomes(&self, measure: Measure<'_>) -> String {
        let at = self
            .measures
            .iter()
            .position(|one| one.event == measure.event);
        format!("outcomes{}", at.unwrap_or_default())
    }

    /// Whether a row is of the environment as it exists now.
    fn is_here(&self) -> String {
        let environment = literal(&self.query.environment);
        match self.is_outdated {
            true => format!("environment = {environment}"),
            false => format!("environment = {environment} AND epoch = {}", self.epoch),
        }
    }

    fn is_exposure(&self) -> String {
        let [experiment, flag] =
            [&self.query.experiment, &self.query.flag].map(|text| literal(text));
        format!("experiment = {experiment} AND flag = {flag}")
    }

    /// What the phase reads, in the order of [`RowCounts`].
    fn series(&self) -> impl Iterator<Item = Series> {
        let mut all = BTreeSet::from([Series::exposures(&self.query.experiment)]);
        all.extend(self.measures.iter().map(|one| Series::outcomes(one.event)));
        all.into_iter()
    }

    /// A column with the number of rows of each series. ClickHouse evaluates it before the query around it.
    fn held(&self) -> String {
        let counts = self.series().map(|Series { metric, experiment }| {
            let [metric, experiment] = [metric, experiment].map(|name| literal(&name));
            format!("toString(countIf(metric = {metric} AND experiment = {experiment}))")
        });
        format!(
            "(SELECT arrayStringConcat([{}], ',') FROM {} FINAL WHERE {}) AS held",
            Vec::from_iter(counts).join(", "),
            self.table,
            self.is_here()
        )
    }

    /// One row with the number of subjects.
    fn enrolled(&self) -> String {
        format!(
            "SELECT countIf(enrolled), {} FROM ({}) FORMAT TabSeparated",
            self.held(),
            self.subjects(None)
        )
    }

    /// A row for each subject key that has an exposure of the experiment or an outcome.
    fn subjects(&self, attribute: Option<&str>) -> String {
        let (query, table) = (self.query, self.table);
        let (is_here, is_exposure) = (self.is_here(), self.is_exposure());
        let variant = format!(
            "indexOf([{}], variant)",
            list(query.variants.iter().map(String::as_str))
        );
        let events = list(self.measures.iter().map(|one| one.event));
        let (from, before, next) = (query.versions.start, query.versions.end, query.next_ms);
        let (since, until, late) = (
            query.times.start(),
            query.times.end(),
            query.started_ms + SKEW_MS,
        );
        let earlier = format!("type = 'exposure' AND version < {from}");
        let exposed = format!(
            "type = 'exposure' AND time_ms >= {since} AND time_ms <= {until} AND version >= {from} \
             AND (version < {before} OR time_ms + {SKEW_MS} < {next})"
        );
        let unit = match query.design.unit.is_some() && !self.is_outdated {
            true => format!("argMinIf(unit, (time_ms, unit), {exposed} AND unit != '')"),
            false => "''".into(),
        };
        let label = match attribute.filter(|_| !self.is_outdated) {
            Some(name) => {
                let value = format!(
                    "attribute_values[indexOf(attribute_names, {})]",
                    literal(name)
                );
                format!("argMinIf({value}, (time_ms, {value}), {exposed})")
            }
            None => "''".into(),
        };
        let browsers = if query.skips_browsers && !self.is_outdated {
            " AND browser = 0"
        } else {
            ""
        };
        let skipped = u8::from(query.skips_earlier_subjects);
        let arrays = BTreeMap::from_iter(
            self.measures
                .iter()
                .map(|one| (self.outcomes(*one), one.event)),
        );
        let (mut sorted, mut distinct) = (String::new(), String::new());
        for (name, event) in arrays {
            sorted += &format!(
                ", arraySort(groupArrayIf((time_ms, value, cityHash64(id)), metric = {})) AS all_{name}",
                literal(event)
            );
            // An outcome that nodes of two releases have sent is in the table twice.
            distinct += &format!(
                ", arrayFilter((o, n) -> n = 1, all_{name}, arrayEnumerateUniq(arrayMap(o -> o.3, all_{name}))) AS {name}"
            );
        }
        format!(
            "SELECT subject_key, first_ms, first_unit, label, outdated, exposures > 0 AND {skipped} * earlier = 0 AS enrolled,
               if(lowest = highest, toInt32(lowest) - 1, {MULTIPLE}) AS arm{distinct} FROM (
               SELECT subject_key, countIf({exposed}) AS exposures, countIf({earlier}) AS earlier,
                 countIf({earlier} AND time_ms >= {late} AND time_ms <= {until}) AS outdated,
                 minIf(time_ms, {exposed}) AS first_ms, {unit} AS first_unit, {label} AS label,
                 minIf({variant}, {exposed}) AS lowest, maxIf({variant}, {exposed}) AS highest{sorted}
               FROM {table} FINAL
               WHERE {is_here}{browsers}
                 AND (metric IN ({events}) OR {is_exposure})
               GROUP BY subject_key)"
        )
    }

    /// A subject's value from the outcomes `o` that pass a test.
    fn value(&self, measure: Measure<'_>, test: &str) -> String {
        let chosen = format!("arrayFilter(o -> {test}, {})", self.outcomes(measure));
        let mut value = match measure.metric.kind {
            MetricKind::Sum => format!("toFloat64(arraySum(o -> o.2, {chosen}))"),
            _ => format!("toFloat64(length({chosen}))"),
        };
        for (limit, function) in [
            (measure.metric.minimum(), "greatest"),
            (measure.metric.limit(), "least"),
        ] {
            if let Some(limit) = limit {
                value = format!("{function}({value}, toFloat64({limit:?}))");
            }
        }
        value
    }

    /// A subject's [values](pennon_analysis::moments::Values) of each metric, and whether it has matured.
    fn values(&self) -> String {
        let mut values = String::new();
        for (n, column) in self.query.columns().iter().enumerate() {
            let after = |one| {
                self.value(
                    one,
                    &format!("NOT {} AND NOT {}", is_early(one), is_late(one)),
                )
            };
            let before = |one| {
                let lookback = self.query.cuped_ms.unwrap_or_default();
                self.value(
                    one,
                    &format!("o.1 + {SKEW_MS} <= first_ms AND o.1 + {lookback} >= first_ms"),
                )
            };
            let all = [
                Some(after(column.value)),
                column.denominator.map(after),
                Some(before(column.value)),
                column.denominator.map(before),
            ];
            for (at, value) in (1..).zip(&all[..column.width]) {
                values += &format!(
                    ", {} AS s{n}_{at}",
                    value.as_deref().unwrap_or("toFloat64(1)")
                );
            }
            values += &format!(", first_ms <= {} AS matured{n}", column.matured_ms());
        }
        values
    }

    /// The sums by day and variant, or by an attribute's value and variant.
    fn cells(&self, attribute: Option<&str>) -> String {
        let is_clustered = self.query.design.unit.is_some();
        // Where each subject is a unit, there is nothing to group.
        let over_unit = |function: &str, value: &str| match is_clustered {
            true => format!("{function}({value})"),
            false => format!("({value})"),
        };
        let mut units = format!(
            "label, arm, {} AS unit_ms, {} AS lacking, {} AS subjects",
            over_unit("min", "first_ms"),
            over_unit("sum", if is_clustered { "first_unit = ''" } else { "0" }),
            over_unit("sum", "1")
        );
        let mut totals = String::new();
        for (n, column) in self.query.columns().iter().enumerate() {
            let mut add = |function, value: String, name: String| {
                units += &format!(", {} AS {name}", over_unit(function, &value));
            };
            add("sumKahan", format!("s{n}_1 + 0"), format!("sum{n}"));
            add(
                "sumKahan",
                format!("s{n}_1 * s{n}_1"),
                format!("squares{n}"),
            );
            add("max", format!("toFloat64(matured{n})"), format!("u{n}_0"));
            for at in 1..=column.width {
                add(
                    "sumKahan",
                    format!("matured{n} * s{n}_{at}"),
                    format!("u{n}_{at}"),
                );
            }
            totals += &format!(", sumKahan(sum{n}), sumKahan(squares{n})");
            for (row, column) in pairs(column.width) {
                totals += &format!(", sumKahan(u{n}_{row} * u{n}_{column})");
            }
        }
        let grouping = match is_clustered {
            true => " GROUP BY label, arm, first_unit, if(first_unit = '', subject_key, '')",
            false => "",
        };
        let (cell, served, limit) = match attribute {
            Some(_) => (
                "hex(label)".into(),
                " AND arm >= 0",
                format!(" ORDER BY sum(subjects) DESC LIMIT {GROUPS_MAX}"),
            ),
            None => (format!("intDiv(unit_ms, {DAY_MS})"), "", String::new()),
        };
        format!(
            "SELECT {cell} AS cell, arm, min(unit_ms), sum(lacking), sum(subjects),
               count(){totals}, {} FROM (
               SELECT {units} FROM (
                 SELECT subject_key, first_ms, first_unit, label, arm{}
                 FROM ({}) WHERE enrolled{served}){grouping})
             GROUP BY cell, arm{limit} FORMAT TabSeparated",
            self.held(),
            self.values(),
            self.subjects(attribute)
        )
    }

    /// One row that says what became of the outcomes, if the first exposure was at `first_ms`.
    fn account(&self, first_ms: Option<u64>) -> String {
        let span = self.query.span(first_ms);
        let (since, until) = (span.start(), span.end());
        let keys = |test: &str| {
            format!("arrayStringConcat(groupArrayIf({SAMPLES_MAX})(hex(subject_key), {test}), ',')")
        };
        let mut fields = format!("sum(outdated), {}", keys("enrolled"));
        for measure in &self.measures {
            let (early, late) = (is_early(*measure), is_late(*measure));
            let count =
                |test: &str| format!("arrayCount(o -> {test}, {})", self.outcomes(*measure));
            let served = |test: &str| format!("sumIf({}, enrolled AND arm >= 0)", count(test));
            let unknown = |test: &str| format!("sumIf({}, NOT enrolled)", count(test));
            let within = format!("o.1 >= {since} AND o.1 <= {until}");
            let all = [
                served(&format!("NOT {early} AND NOT {late}")),
                format!(
                    "{} + {}",
                    served(&early),
                    unknown(&format!("o.1 < {since}"))
                ),
                served(&format!(
                    "{early} AND o.1 < first_ms AND first_ms <= o.1 + {JUST_EARLY_MS}"
                )),
                format!(
                    "{} + {}",
                    served(&format!("NOT {early} AND {late}")),
                    unknown(&format!("o.1 > {until}"))
                ),
                format!(
                    "sumIf(length({}), enrolled AND arm < 0)",
                    self.outcomes(*measure)
                ),
                unknown(&within),
                keys(&format!("NOT enrolled AND {} > 0", count(&within))),
            ];
            fields += &format!(", {}", all.join(", "));
        }
        // ClickHouse 18 drops a column that only lambdas use.
        format!(
            "SELECT {fields}, min(first_ms), {} FROM ({}) FORMAT TabSeparated",
            self.held(),
            self.subjects(None)
        )
    }
}

/// Whether the outcome `o` is before its subject's window.
fn is_early(measure: Measure<'_>) -> String {
    format!(
        "(toInt64(o.1) < toInt64(first_ms) + ({}))",
        measure.opens_ms
    )
}

fn is_late(measure: Measure<'_>) -> String {
    format!(
        "(o.1 > {} OR o.1 > first_ms + {})",
        measure.until_ms, measure.closes_ms
    )
}
