//! The queries that give the same sums as [`pennon_analysis::local`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use pennon_analysis::checks;
use pennon_analysis::moments::pairs;
use pennon_analysis::query::{JUST_EARLY_MS, Measure, PAUSED_PARTS_MAX, Query, SKEW_MS};
use pennon_analysis::sums::{self, Cell, DAY_MS, MULTIPLE, SAMPLES_MAX, Summed, ValueCounts};
use pennon_raft_store::values::{MetricKind, OutcomeSums};

use super::{
    ClickHouse, RowCounts, SinkError, counts_by_day, from_hex, is_counted, is_here, is_not_erased,
    list, literal, unexpected,
};
use crate::sinks::expected::days;

/// The largest groups of a breakdown that are fetched, of which the most frequent values are shown.
const GROUPS_MAX: usize = 10_000;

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
            begun_ms: None,
        };
        let mut held = u64::MAX;
        let begun = self
            .fetch(select.first_exposure(), &mut held)
            .await?
            .concat();
        select.begun_ms = Some(begun.parse().map_err(|_| unexpected(&begun))?).filter(|ms| *ms > 0);
        let (mut cells, mut first_ms, mut without_unit) = (BTreeMap::new(), None::<u64>, 0);
        let lines = self.fetch(select.cells(None), &mut held).await?;
        // An empty response has no count, so it needs a confirmation that has.
        if lines.is_empty() && self.fetch(select.enrolled(), &mut held).await? != ["0"] {
            held = 0;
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
                held = 0;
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
        if !query.is_for_guard
            || select
                .measures
                .iter()
                .any(|one| one.metric.may_miscount_zeros())
        {
            let line = self
                .fetch(select.account(first_ms), &mut held)
                .await?
                .concat();
            read_account(&line, &select.measures, &mut summed).ok_or_else(|| unexpected(&line))?;
        }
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
        let values = ValueCounts {
            zeros: count()?,
            ones: count()?,
            others: count()?,
        };
        summed.values.insert(measure.key.into(), values);
        let unmatched: Option<Vec<String>> = keys(fields.next()?);
        summed.unmatched_keys.insert(measure.key.into(), unmatched?);
        summed.sums.outcomes.insert(measure.key.into(), counts);
    }
    Some(())
}

struct Select<'a> {
    table: &'a str,
    /// None if the table has only the columns of 0.2.0.
    epoch: Option<u64>,
    query: &'a Query,
    measures: Vec<Measure<'a>>,
    required: &'a RowCounts,
    /// The experiment's first exposure in any phase.
    begun_ms: Option<u64>,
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

    fn is_exposure(&self) -> String {
        let [experiment, flag] =
            [&self.query.experiment, &self.query.flag].map(|text| literal(text));
        format!("experiment = {experiment} AND flag = {flag}")
    }

    /// Continues a test of rows.
    fn is_trusted(&self) -> &'static str {
        match self.query.skips_browsers && self.epoch.is_some() {
            true => " AND browser = 0",
            false => "",
        }
    }

    /// A column with the number of required rows that the table has. ClickHouse evaluates it before the query around it.
    fn held(&self) -> String {
        if self.required.is_empty() {
            return "0 AS held".into();
        }
        let (days, rows): (Vec<_>, Vec<_>) = self
            .required
            .iter()
            .map(|(day, rows)| (day.to_string(), rows.to_string()))
            .unzip();
        format!(
            "(SELECT sum(least(rows, toUInt64([{}][indexOf([{}], day)]))) FROM ({})) AS held",
            rows.join(","),
            days.join(","),
            counts_by_day(
                self.table,
                &self.query.environment,
                self.epoch,
                self.required.keys().copied(),
                &self.query.erased
            )
        )
    }

    /// One row with the time of the first exposure in any phase, or 0. The sort key bounds it, because imported history has no bound in time.
    fn first_exposure(&self) -> String {
        format!(
            "SELECT min(time_ms), {} FROM (SELECT time_ms FROM {} WHERE {} AND {} \
             AND version >= {} AND time_ms > 0 AND subject_key != ''{}{}) FORMAT TabSeparated",
            self.held(),
            self.table,
            is_here(&self.query.environment, self.epoch),
            self.is_exposure(),
            self.query.first_version,
            self.is_trusted(),
            is_not_erased(&self.query.erased, 0)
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
        let reads = [days(query.reads(self.begun_ms))];
        let is_counted = is_counted(&query.environment, self.epoch, &reads, &query.erased);
        let (is_exposure, browsers) = (self.is_exposure(), self.is_trusted());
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
        let unit = match query.design.unit.is_some() && self.epoch.is_some() {
            true => format!("argMinIf(unit, (time_ms, unit), {exposed} AND unit != '')"),
            false => "''".into(),
        };
        let label = match attribute.filter(|_| self.epoch.is_some()) {
            Some(name) => {
                let value = format!(
                    "attribute_values[indexOf(attribute_names, {})]",
                    literal(name)
                );
                format!("argMinIf({value}, (time_ms, {value}), {exposed})")
            }
            None => "''".into(),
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
                ", arraySort(groupArrayIf((time_ms, value, cityHash64(id)), metric = {})) \
                 AS all_{name}",
                literal(event)
            );
            // An outcome that nodes of two releases have sent is in the table twice.
            distinct += &format!(
                ", arrayFilter((o, n) -> n = 1, all_{name}, \
                 arrayEnumerateUniq(arrayMap(o -> o.3, all_{name}))) AS {name}"
            );
        }
        let excluded = query
            .selection
            .iter()
            .flat_map(|selection| &selection.excluded_keys);
        let is_chosen = match list(excluded.map(String::as_str)) {
            keys if keys.is_empty() => String::new(),
            keys => format!(" AND subject_key NOT IN ({keys})"),
        };
        let subjects = format!(
            "SELECT subject_key, first_ms, first_unit, label, outdated,
               exposures > 0 AND {skipped} * earlier = 0{is_chosen} AS enrolled,
               if(lowest = highest, toInt32(lowest) - 1, {MULTIPLE}) AS arm{distinct} FROM (
               SELECT subject_key, countIf({exposed}) AS exposures, countIf({earlier}) AS earlier,
                 countIf({earlier} AND time_ms >= {late} AND time_ms <= {until}) AS outdated,
                 minIf(time_ms, {exposed}) AS first_ms, {unit} AS first_unit, {label} AS label,
                 minIf({variant}, {exposed}) AS lowest,
                 maxIf({variant}, {exposed}) AS highest{sorted}
               FROM {table} FINAL
               WHERE {is_counted}{browsers}
                 AND (experiment = '' AND metric IN ({events}) OR {is_exposure})
               GROUP BY subject_key)"
        );
        self.selected(self.merged(subjects))
    }

    /// The columns of [`Select::subjects`], each as an expression of its name.
    fn columns(&self, expression: impl Fn(&str) -> String) -> String {
        let arrays = BTreeSet::from_iter(self.measures.iter().map(|one| self.outcomes(*one)));
        let names = [
            "subject_key",
            "first_ms",
            "first_unit",
            "label",
            "outdated",
            "enrolled",
            "arm",
        ];
        Vec::from_iter(
            names
                .into_iter()
                .chain(arrays.iter().map(String::as_str))
                .map(expression),
        )
        .join(", ")
    }

    /// Replaces columns of the subjects. In one query, an alias would hide the column that it is computed from.
    fn replaced(
        &self,
        subjects: &str,
        prefix: &str,
        grouping: &str,
        expression: impl Fn(&str) -> String,
    ) -> String {
        format!(
            "SELECT {} FROM (SELECT {} FROM ({subjects}){grouping})",
            self.columns(|name| format!("{prefix}_{name} AS {name}")),
            self.columns(|name| format!("{} AS {prefix}_{name}", expression(name)))
        )
    }

    /// With means per unit, the subjects of a unit become one.
    fn merged(&self, subjects: String) -> String {
        if !self.query.is_per_unit {
            return subjects;
        }
        let grouping = " GROUP BY first_unit, if(enrolled AND first_unit != '', '', subject_key)";
        self.replaced(&subjects, "merged", grouping, |name| match name {
            "first_unit" => name.into(),
            "label" => "argMin(label, (first_ms, label))".into(),
            "outdated" => "sum(outdated)".into(),
            "arm" => format!("if(min(arm) = max(arm), min(arm), {MULTIPLE})"),
            "subject_key" | "first_ms" | "enrolled" => format!("min({name})"),
            outcomes => format!("groupArrayArray({outcomes})"),
        })
    }

    fn selected(&self, subjects: String) -> String {
        let Some(Range { start, end }) = self
            .query
            .selection
            .as_ref()
            .map(|selection| &selection.first_ms)
        else {
            return subjects;
        };
        self.replaced(&subjects, "selected", "", |name| match name {
            "enrolled" => format!("enrolled AND first_ms >= {start} AND first_ms < {end}"),
            _ => name.into(),
        })
    }

    /// A subject's value from the outcomes `o` that pass a test.
    fn value(&self, measure: Measure<'_>, test: &str) -> String {
        let above = measure
            .metric
            .above
            .map_or(String::new(), |above| format!(" AND o.2 > {above:?}"));
        let chosen = format!(
            "arrayFilter(o -> {test}{above}, {})",
            self.outcomes(measure)
        );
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
            let after = |one| self.value(one, &is_used(one));
            let lookback = self.query.lookback(self.begun_ms).unwrap_or_default();
            let before = |one| self.value(one, &is_within(std::slice::from_ref(&lookback)));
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
            let whole: String = [Some(column.value), column.denominator]
                .into_iter()
                .flatten()
                .filter_map(is_whole)
                .collect();
            values += &format!(", first_ms <= {}{whole} AS matured{n}", column.matured_ms());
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
            let (used, paused) = (is_used(*measure), is_within(measure.pauses));
            let count =
                |test: &str| format!("arrayCount(o -> {test}, {})", self.outcomes(*measure));
            let served = |test: &str| format!("sumIf({}, enrolled AND arm >= 0)", count(test));
            let unknown = |test: &str| format!("sumIf({}, NOT enrolled)", count(test));
            let within = format!("o.1 >= {since} AND o.1 <= {until}");
            let all = [
                served(&used),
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
                    "sumIf(length({}), enrolled AND arm < 0) + {}",
                    self.outcomes(*measure),
                    served(&format!("NOT {early} AND NOT {late} AND {paused}"))
                ),
                unknown(&within),
                served(&format!("{used} AND o.2 = 0")),
                served(&format!("{used} AND o.2 = 1")),
                served(&format!("{used} AND o.2 != 0 AND o.2 != 1")),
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

/// Whether the outcome `o` is in one of some times.
fn is_within(times: &[Range<u64>]) -> String {
    let tests = times
        .iter()
        .map(|Range { start, end }| format!(" OR o.1 >= {start} AND o.1 < {end}"));
    format!("(0{})", String::from_iter(tests))
}

fn is_used(measure: Measure<'_>) -> String {
    format!(
        "NOT {} AND NOT {} AND NOT {}",
        is_early(measure),
        is_late(measure),
        is_within(measure.pauses)
    )
}

/// Continues a test of a subject: whether pauses leave enough of its window.
fn is_whole(measure: Measure<'_>) -> Option<String> {
    let window_ms = measure.protected_ms?;
    let end = format!("toInt64(first_ms) + {}", measure.closes_ms);
    let pauses = measure
        .pauses
        .iter()
        .map(|Range { start, end }| format!("({start}, {end})"));
    Some(format!(
        " AND {PAUSED_PARTS_MAX} * arraySum(p -> greatest(toInt64(0), \
         least(toInt64(p.2), {end}) - greatest(toInt64(p.1), {end} - {window_ms})), \
         [{}]) <= {window_ms}",
        Vec::from_iter(pauses).join(",")
    ))
}
