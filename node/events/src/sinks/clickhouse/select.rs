//! The SQL that gives the same sums as [`pennon_analysis::local`]: from events to subjects, to units, to cells.
//!
//! Each step gives its columns new names, because an alias would hide the column that it is computed from.

use std::collections::BTreeSet;
use std::ops::Range;

use pennon_analysis::filters::FilterResult;
use pennon_analysis::moments::pairs;
use pennon_analysis::query::{GRACE_MS, JUST_EARLY_MS, Measure, Onset, Query, SKEW_MS, Silences};
use pennon_analysis::sums::{DAY_MS, MULTIPLE};
use pennon_raft_store::values::MetricKind;

use super::tally::Scope;
use super::{filters, is_counted, is_here, is_not_erased, list, literal};
use crate::sinks::expected::days;
use crate::sinks::slot::RowCounts;

/// The largest cells of a breakdown that are fetched, of which the most frequent values are shown.
const CELLS_MAX: usize = 10_000;
/// In place of a variant's index.
pub(super) const NOT_ENROLLED: i32 = -3;

/// What becomes of an outcome. The first three are used.
#[derive(Clone, Copy)]
enum Fate {
    Zero,
    One,
    OtherValue,
    JustEarly,
    Early,
    Late,
    Excluded,
    Unmatched,
    FilteredOut,
    WithoutAttribute,
}

const LAST_FATE: u8 = Fate::WithoutAttribute as u8;

pub(super) struct Select<'a> {
    pub(super) table: &'a str,
    /// None if the table has only the columns of 0.2.0.
    pub(super) epoch: Option<u64>,
    pub(super) query: &'a Query,
    pub(super) measures: Vec<Measure<'a>>,
    /// The names of the outcomes that it reads.
    pub(super) events: Vec<&'a str>,
    pub(super) silences: &'a Silences,
    pub(super) required: &'a RowCounts,
    pub(super) onset: Onset,
}

impl Select<'_> {
    /// The number of an event that the query reads, from 1.
    pub(super) fn event(&self, name: &str) -> usize {
        debug_assert!(self.events.contains(&name));
        self.events.iter().take_while(|one| **one != name).count() + 1
    }

    /// Continues a list of columns with one for each event's number.
    fn per_event(&self, column: impl Fn(usize) -> String) -> String {
        (1..=self.events.len())
            .map(|n| format!(", {}", column(n)))
            .collect()
    }

    /// The same for each breakdown's number, from 1.
    fn per_breakdown(&self, column: impl Fn(usize) -> String) -> String {
        (1..=self.query.design.breakdowns.len())
            .map(|n| format!(", {}", column(n)))
            .collect()
    }

    pub(super) fn is_of_experiment(&self) -> String {
        format!("experiment = {}", literal(&self.query.experiment))
    }

    fn is_exposure(&self) -> String {
        format!(
            "{} AND flag = {}",
            self.is_of_experiment(),
            literal(&self.query.flag)
        )
    }

    /// A test of the sort key that every outcome of the query passes.
    pub(super) fn may_be_outcome(&self) -> String {
        let events = list(self.events.iter().copied());
        match self.epoch {
            // The sort key has this copy of the name. It is empty in the rows of 0.2.0.
            Some(_) => {
                format!("experiment = '' AND type = 'outcome' AND id_scope IN ('',{events})")
            }
            None => "type = 'outcome'".into(),
        }
    }

    /// Continues a test of rows with the keys that the query leaves out.
    fn is_chosen(&self) -> String {
        let selection = self.query.selection.iter();
        let excluded = selection.flat_map(|selection| &selection.excluded_keys);
        match list(excluded.map(String::as_str)) {
            keys if keys.is_empty() => String::new(),
            keys => format!(" AND subject_key NOT IN ({keys})"),
        }
    }

    /// Continues a test of rows.
    fn is_trusted(&self) -> &'static str {
        match self.query.skips_browsers && self.epoch.is_some() {
            true => " AND browser = 0",
            false => "",
        }
    }

    /// Whether an exposure is of the phase.
    fn is_in_phase(&self) -> String {
        let Query {
            times,
            versions,
            next_ms,
            ..
        } = self.query;
        format!(
            "time_ms >= {} AND time_ms <= {} AND version >= {} AND (version < {} OR time_ms + {SKEW_MS} < {next_ms})",
            times.start(),
            times.end(),
            versions.start,
            versions.end
        )
    }

    /// One row with the [`Onset`]. The sort key bounds it, because imported history has no bound in time.
    pub(super) fn onset(&self) -> String {
        format!(
            "SELECT arraySort(groupArray([day_ms, exposures])), minIf(phase_ms, phase_ms > 0), {}
               FROM (
               SELECT min(time_ms) AS day_ms, count() AS exposures, minIf(time_ms, {}) AS phase_ms
               FROM {} WHERE {} AND {} AND version >= {} AND time_ms > 0 AND subject_key != ''{}{}
               GROUP BY intDiv(time_ms, {DAY_MS})) FORMAT TabSeparated",
            self.tally(Scope::Exposures),
            self.is_in_phase(),
            self.table,
            is_here(&self.query.environment, self.epoch),
            self.is_exposure(),
            self.query.first_version,
            self.is_trusted(),
            is_not_erased(&self.query.erased, 0)
        )
    }

    fn attribute(&self, name: &str) -> String {
        match self.epoch {
            Some(_) => format!(
                "attribute_values[indexOf(attribute_names, {})]",
                literal(name)
            ),
            None => "''".into(),
        }
    }

    /// Text that orders exposures by time, and then by attributes. The breakdowns read the first one.
    fn rank(&self) -> &'static str {
        if self.epoch.is_none() || self.query.design.breakdowns.is_empty() {
            return "''";
        }
        // The addition gives all times the same number of digits.
        r"concat(toString(time_ms + 1000000000000000),
            arrayStringConcat(arrayMap((n, a) -> concat(n, '\0', a, '\0'), attribute_names, attribute_values)))"
    }

    /// The attribute that the experiment buckets by, if the table has units.
    fn unit(&self) -> Option<&str> {
        self.epoch.and(self.query.design.unit.as_deref())
    }

    /// A number with a digit of base 3 for each measure, which is its [`FilterResult`].
    fn filter_results(&self) -> String {
        let mut digits = "0".to_owned();
        for measure in self
            .measures
            .iter()
            .filter(|one| !one.metric.filter.is_empty())
        {
            let result = filters::result(&measure.metric.filter, |name| self.attribute(name));
            digits += &format!(" + {result} * toUInt64({})", self.filter_digit(*measure));
        }
        digits
    }

    /// The value of a measure's digit. Those of 20 metrics and their denominators fit into 64 bits.
    fn filter_digit(&self, measure: Measure<'_>) -> u64 {
        3_u64.pow(self.position(measure) as u32)
    }

    fn position(&self, measure: Measure<'_>) -> usize {
        let measures = self.measures.iter();
        measures.take_while(|one| one.key != measure.key).count()
    }

    /// Whether a measure's filter has this result for the outcome `o`.
    fn has_filter_result(&self, measure: Measure<'_>, result: FilterResult) -> String {
        if measure.metric.filter.is_empty() {
            return u8::from(result == FilterResult::Passes).to_string();
        }
        format!(
            "intDiv(o.5, {}) % 3 = {}",
            self.filter_digit(measure),
            result as u8
        )
    }

    /// A row for each exposure of the experiment, and each outcome that can be of its subjects.
    ///
    /// The test of the subject comes first, because it rejects the most rows. `GLOBAL` makes each shard of a
    /// distributed table see the exposures of all.
    fn events(&self) -> String {
        let query = self.query;
        let reads = [days(query.reads(self.onset.begun_ms()))];
        let is_read =
            is_counted(&query.environment, self.epoch, &reads, &query.erased) + self.is_trusted();
        let exposures = format!("{is_read} AND {}", self.is_exposure());
        let table = self.table;
        let mut is_of_subject = format!(
            "cityHash64(subject_key) GLOBAL IN (SELECT cityHash64(subject_key) FROM {table} WHERE {exposures})"
        );
        let mut unit = String::new();
        if let Some(name) = self.unit() {
            let named = self.attribute(name);
            let mut names_subject = "0".to_owned();
            if query.is_per_unit {
                names_subject = format!(
                    "{named} GLOBAL IN (SELECT unit FROM {table} FINAL
                       WHERE {exposures} AND unit != '' AND {is_in_phase}{is_chosen}){is_chosen}",
                    is_in_phase = self.is_in_phase(),
                    is_chosen = self.is_chosen()
                );
                is_of_subject += " OR names_subject";
            }
            unit = format!(
                ", if(event = 0, unit, {named}) AS named_unit, event > 0 AND {names_subject} AS names_subject"
            );
        }
        let labels = self.per_breakdown(|n| {
            format!(
                "{} AS label{n}",
                self.attribute(&query.design.breakdowns[n - 1])
            )
        });
        format!(
            "SELECT subject_key, time_ms, value, cityHash64(id, metric) AS id_hash,
               indexOf([{events}], metric) AS event,
               indexOf([{variants}], variant) AS served,
               event = 0 AND {is_in_phase} AS is_exposed,
               event = 0 AND version < {from} AS is_earlier,
               is_earlier AND time_ms >= {late} AND time_ms <= {until} AS is_outdated,
               {rank} AS rank, {filter_results} AS filter_results{unit}{labels}
             FROM {table} FINAL
             WHERE ({is_of_subject}) AND {is_read}
               AND ({may_be_outcome} AND event > 0 OR {is_exposure})",
            events = list(self.events.iter().copied()),
            filter_results = self.filter_results(),
            variants = list(query.variants.iter().map(String::as_str)),
            is_in_phase = self.is_in_phase(),
            rank = self.rank(),
            from = query.versions.start,
            late = query.started_ms + SKEW_MS,
            until = query.times.end(),
            may_be_outcome = self.may_be_outcome(),
            is_exposure = self.is_exposure(),
        )
    }

    /// The events, each with the unit that it counts for. A visit is an exposure with a unit, and the events that follow it.
    ///
    /// No step looks into an array from its own elements, so a key that many devices share takes linear time.
    fn events_with_units(&self) -> String {
        let keys = format!(
            "SELECT subject_key, max(is_earlier) AS has_earlier,
               arraySort(groupArray((time_ms, NOT (is_exposed AND named_unit != ''), named_unit,
                 value, id_hash, event, served, is_exposed, is_outdated, rank,
                 filter_results, names_subject{}))) AS key_events,
               arrayMap(k -> NOT k.2, key_events) AS begins_visit,
               arrayMap(k -> k.3, key_events) AS named_units,
               arrayCumSum(begins_visit) AS visits,
               arrayMap((of_unit, of_kind) -> of_unit > of_kind,
                 arrayEnumerateUniq(named_units),
               arrayEnumerateUniq(named_units, begins_visit)) AS were_visited
             FROM ({}) GROUP BY subject_key",
            self.per_breakdown(|n| format!("label{n}")),
            self.events()
        );
        let visits = format!(
            "SELECT subject_key, has_earlier, maxIf(v.3, NOT v.2) AS visit_unit,
               groupArray((v, was_visited)) AS visit_events
             FROM ({keys}) ARRAY JOIN key_events AS v, visits AS visit, were_visited AS was_visited
             GROUP BY subject_key, has_earlier, greatest(visit, 1)"
        );
        format!(
            "SELECT subject_key, has_earlier AS is_earlier, pair.1 AS e,
               if(pair.2 OR e.12, e.3, visit_unit) AS unit_name,
               e.1 AS time_ms, e.4 AS value, e.5 AS id_hash, e.6 AS event, e.7 AS served,
               e.8 AS is_exposed, e.9 AS is_outdated, e.10 AS rank, e.11 AS filter_results{}
             FROM ({visits}) ARRAY JOIN visit_events AS pair",
            self.per_breakdown(|n| format!("e.{} AS label{n}", 12 + n))
        )
    }

    /// A row for each subject. Its outcomes are tuples of time, value, unpaused time, whether that was in a pause,
    /// and the results of the filters.
    fn subjects(&self) -> String {
        let (events, unit, grouping) = match self.unit() {
            Some(_) => (
                self.events_with_units(),
                "unit_name",
                "subject_key, unit_name",
            ),
            None => (self.events(), "'' AS unit_name", "subject_key"),
        };
        let is_chosen = self.is_chosen();
        let labels =
            self.per_breakdown(|n| format!("argMinIf(label{n}, rank, is_exposed) AS own_label{n}"));
        // An outcome that nodes of two releases have sent is in the table twice.
        let outcomes = self.per_event(|n| {
            format!("arrayFilter((o, kept) -> kept = {n}, timed, kept_events) AS own_outcomes{n}")
        });
        format!(
            "SELECT subject_key, {unit}, minIf(time_ms, is_exposed) AS own_ms,
               sum(is_outdated) AS own_outdated,
               own_ms > 0 AND NOT ({skips} AND max(is_earlier)){is_chosen} AS enrolled,
               minIf(served, is_exposed) AS lowest, maxIf(served, is_exposed) AS highest,
               minIf(rank, is_exposed) AS own_rank,
               arraySort(groupArrayIf(
                 (time_ms, value, id_hash, event, filter_results), event > 0)) AS sent,
               arrayMap((o, nth) -> if(nth = 1, o.4, 0), sent,
                 arrayEnumerateUniq(arrayMap(o -> o.3, sent))) AS kept_events,
               arrayMap(o -> (o.1, o.2, {at_outcome}, {at_outcome} = {just_after}, o.5),
                 sent) AS timed{labels}{outcomes}
             FROM ({events}) GROUP BY {grouping}",
            at_outcome = self.unpaused("o.1"),
            just_after = self.unpaused("o.1 + 1"),
            skips = u8::from(self.query.skips_earlier_subjects)
        )
    }

    /// The subjects with their variants. With means per unit, those of a unit are one.
    fn assigned(&self) -> String {
        let is_merged = self.query.is_per_unit;
        let over = |function, value: &str| aggregated(is_merged, function, value);
        // A key that has only named the unit brings its outcomes, and nothing else.
        let of_enrolled = |function, value: &str| match is_merged {
            true => format!("{function}If({value}, enrolled)"),
            false => value.to_owned(),
        };
        let labels = self.per_breakdown(|n| match is_merged {
            true => format!("argMinIf(own_label{n}, own_rank, enrolled) AS first_label{n}"),
            false => format!("own_label{n} AS first_label{n}"),
        });
        let outcomes = self.per_event(|n| {
            format!(
                "{} AS outcomes{n}",
                over("groupArrayArray", &format!("own_outcomes{n}"))
            )
        });
        let times = self
            .query
            .selection
            .as_ref()
            .map(|selection| &selection.first_ms);
        let Range { start, end } = times.unwrap_or(&(0..u64::MAX));
        format!(
            "SELECT {key} AS any_key, unit_name, {first_ms} AS first_ms, {clock_ms} AS clock_ms,
               {outdated} AS outdated,
               multiIf(NOT {enrolled} OR first_ms < {start} OR first_ms >= {end}, {NOT_ENROLLED},
                 {lowest} = {highest}, toInt32({lowest}) - 1, {MULTIPLE}) AS arm{labels}{outcomes}
             FROM ({subjects}){grouping}",
            key = over("min", "subject_key"),
            first_ms = of_enrolled("min", "own_ms"),
            clock_ms = of_enrolled("min", &self.unpaused("own_ms")),
            outdated = over("sum", "own_outdated"),
            enrolled = over("max", "enrolled"),
            lowest = of_enrolled("min", "lowest"),
            highest = of_enrolled("max", "highest"),
            subjects = self.subjects(),
            grouping = match is_merged {
                true =>
                    " GROUP BY unit_name, if((enrolled OR own_ms = 0) AND unit_name != '', '', subject_key)",
                false => "",
            }
        )
    }

    /// The same subjects from their activation on. The others are not enrolled.
    fn activated(&self) -> String {
        let Some(event) = &self.query.activation else {
            return self.assigned();
        };
        let kept = format!(
            "any_key, unit_name, outdated{}{}",
            self.per_breakdown(|n| format!("first_label{n}")),
            self.per_event(|n| format!("outcomes{n}"))
        );
        format!(
            "SELECT {kept}, if(empty(activations), {NOT_ENROLLED}, exposed_arm) AS arm,
               greatest(exposed_ms,
                 arrayReduce('min', arrayMap(o -> o.1, activations))) AS first_ms,
               greatest(exposed_clock_ms,
                 arrayReduce('min', arrayMap(o -> o.3, activations))) AS clock_ms
             FROM (
               SELECT {kept}, arm AS exposed_arm, first_ms AS exposed_ms,
                 clock_ms AS exposed_clock_ms,
                 arrayFilter(o -> o.1 + {GRACE_MS} >= first_ms AND o.1 <= {until} AND NOT o.4,
                   outcomes{n}) AS activations
               FROM ({assigned}))",
            until = self.query.times.end(),
            n = self.event(event),
            assigned = self.assigned()
        )
    }

    /// A time as [`Query::unpaused_ms`] gives it.
    fn unpaused(&self, time: &str) -> String {
        if self.query.pauses.is_empty() {
            return format!("toInt64({time})");
        }
        let pauses = self.query.pauses.iter();
        let (starts, ends): (Vec<_>, Vec<_>) = pauses.map(|one| (one.start, one.end)).unzip();
        format!(
            "(toInt64({time}) - arraySum((a, z) -> least(greatest({time}, a), z) - a, {starts:?}, {ends:?}))"
        )
    }

    /// The array of the [`Fate`] of each of a subject's outcomes.
    fn fates(&self, measure: Measure<'_>) -> String {
        let span = self.onset.span(self.query);
        let is_early = format!(
            "(o.1 + {GRACE_MS} < first_ms OR o.3 - clock_ms < {})",
            measure.opens_ms
        );
        let is_just_before = format!("o.1 < first_ms AND first_ms <= o.1 + {JUST_EARLY_MS}");
        let cases = [
            (
                format!("arm = {NOT_ENROLLED} AND o.1 < {}", span.start()),
                Fate::Early,
            ),
            (
                format!("arm = {NOT_ENROLLED} AND o.1 > {}", span.end()),
                Fate::Late,
            ),
            (format!("arm = {NOT_ENROLLED}"), Fate::Unmatched),
            ("arm < 0".into(), Fate::Excluded),
            (format!("{is_early} AND {is_just_before}"), Fate::JustEarly),
            (is_early, Fate::Early),
            (
                format!(
                    "o.1 > {} OR o.3 - clock_ms > {}",
                    measure.until_ms, measure.closes_ms
                ),
                Fate::Late,
            ),
            (
                format!("o.4 > {}", u8::from(measure.counts_in_pauses)),
                Fate::Excluded,
            ),
            (
                self.has_filter_result(measure, FilterResult::LacksAttribute),
                Fate::WithoutAttribute,
            ),
            (
                self.has_filter_result(measure, FilterResult::Rejected),
                Fate::FilteredOut,
            ),
            ("o.2 = 0".into(), Fate::Zero),
            ("o.2 = 1".into(), Fate::One),
        ];
        let possible = cases.into_iter().filter(|(test, _)| test != "0");
        format!(
            "arrayMap(o -> multiIf({}{}), outcomes{n})",
            String::from_iter(possible.map(|(test, fate)| format!("{test}, {}, ", fate as u8))),
            Fate::OtherValue as u8,
            n = self.event(measure.event)
        )
    }

    /// The name of that array.
    fn fates_name(&self, measure: Measure<'_>) -> String {
        let at = self.position(measure);
        format!("fates{at}_{}", u8::from(measure.counts_in_pauses))
    }

    /// A subject's value from the outcomes that pass a test of `o` and `fate`.
    fn value(&self, measure: Measure<'_>, test: &str) -> String {
        let above = measure
            .metric
            .above
            .map_or(String::new(), |above| format!(" AND o.2 > {above:?}"));
        let amount = if measure.metric.kind == MetricKind::Sum {
            "o.2"
        } else {
            "1"
        };
        let mut value = format!(
            "toFloat64(arraySum((o, fate) -> if({test}{above}, {amount}, 0), outcomes{}, {}))",
            self.event(measure.event),
            self.fates_name(measure)
        );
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

    /// The subjects with their [values](pennon_analysis::moments::Values) of each metric, and the counts of each [`Fate`].
    fn measured(&self) -> String {
        let lookback = self
            .query
            .lookback(self.onset.trusted_ms(self.query))
            .unwrap_or_default();
        let after = |one| self.value(one, &format!("fate <= {}", Fate::OtherValue as u8));
        let before = |one| {
            let passes = self.has_filter_result(one, FilterResult::Passes);
            let Range { start, end } = lookback;
            self.value(one, &format!("o.1 >= {start} AND o.1 < {end} AND {passes}"))
        };
        let mut fates = BTreeSet::new();
        let mut values = String::new();
        for (n, column) in self.query.columns().iter().enumerate() {
            for one in [column.value].into_iter().chain(column.denominator) {
                fates.insert(format!(", {} AS {}", self.fates(one), self.fates_name(one)));
            }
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
            let mut has_matured = format!("clock_ms <= {}", column.matured_ms());
            for Range { start, end } in column.unobserved(self.query, self.silences) {
                has_matured += &format!(" AND (clock_ms < {start} OR clock_ms >= {end})");
            }
            values += &format!(", {has_matured} AS matured{n}");
        }
        for (n, measure) in self.measures.iter().enumerate() {
            for fate in 0..=LAST_FATE {
                values += &format!(
                    ", countEqual({}, {fate}) AS count{n}_{fate}",
                    self.fates_name(*measure)
                );
            }
        }
        let span = self.onset.span(self.query);
        values += &self.per_event(|n| {
            format!(
                "length(outcomes{n}) AS seen{n},
                   arrayCount(o -> o.1 < {}, outcomes{n}) AS seen_early{n},
                   arrayCount(o -> o.1 > {}, outcomes{n}) AS seen_late{n}",
                span.start(),
                span.end()
            )
        });
        let kept = format!(
            "any_key, unit_name, first_ms, outdated, arm{}",
            self.per_breakdown(|n| format!("first_label{n}"))
        );
        format!(
            "SELECT {kept}{values} FROM (SELECT {kept}, clock_ms{}{} FROM ({}))",
            self.per_event(|n| format!("outcomes{n}")),
            String::from_iter(fates),
            self.activated()
        )
    }

    /// The sums by day and variant, and by each breakdown's value and variant, in one pass over the events.
    pub(super) fn cells(&self) -> String {
        let is_clustered = self.query.design.unit.is_some();
        let mut units = String::new();
        // Adds a column to the units, and returns its name.
        let mut of_unit = |function: &str, value: &str| {
            let name = format!("unit{}", units.len());
            units += &format!(", {} AS {name}", aggregated(is_clustered, function, value));
            name
        };
        let unit_ms = of_unit("min", "first_ms");
        let lacking = of_unit("sum", if is_clustered { "unit_name = ''" } else { "0" });
        let subjects = of_unit("sum", "1");
        let mut totals = format!("min({unit_ms}), sum({lacking}), sum({subjects}), count()");
        for (n, column) in self.query.columns().iter().enumerate() {
            let sum = of_unit("sumKahan", &format!("s{n}_1"));
            let squares = of_unit("sumKahan", &format!("s{n}_1 * s{n}_1"));
            totals += &format!(", sumKahan({sum}), sumKahan({squares})");
            let mut values = vec![of_unit("max", &format!("toFloat64(matured{n})"))];
            values.extend(
                (1..=column.width)
                    .map(|at| of_unit("sumKahan", &format!("matured{n} * s{n}_{at}"))),
            );
            for (row, column) in pairs(column.width) {
                totals += &format!(", sumKahan({} * {})", values[row], values[column]);
            }
        }
        let mut counts = vec!["outdated".to_owned()];
        for n in 0..self.measures.len() {
            counts.extend((0..=LAST_FATE).map(|fate| format!("count{n}_{fate}")));
        }
        for n in 1..=self.events.len() {
            counts.extend(["seen", "seen_early", "seen_late"].map(|name| format!("{name}{n}")));
        }
        for count in counts {
            totals += &format!(", sum({})", of_unit("sum", &count));
        }
        let by_unit = " GROUP BY division, label, arm, unit_name, if(unit_name = '', any_key, '')";
        format!(
            "SELECT division, if(division = 0, intDiv({unit_ms}, {DAY_MS}), 0) AS cohort,
               hex(label), arm, {totals}, {tally} FROM (
               SELECT division, label, arm{units} FROM ({measured})
               ARRAY JOIN [0{divisions}] AS division, [''{labels}] AS label
               WHERE division = 0 OR arm >= 0{grouping})
             GROUP BY division, cohort, label, arm
             ORDER BY sum({subjects}) DESC LIMIT {CELLS_MAX} BY division, cohort
               FORMAT TabSeparated",
            tally = self.tally(Scope::AllEvents),
            measured = self.measured(),
            divisions = self.per_breakdown(|n| n.to_string()),
            labels = self.per_breakdown(|n| format!("first_label{n}")),
            grouping = match is_clustered {
                true => by_unit,
                false => "",
            }
        )
    }
}

/// A value of a group of rows, or of one row where there is nothing to group.
fn aggregated(is_grouped: bool, function: &str, value: &str) -> String {
    format!("{}({value})", if is_grouped { function } else { "" })
}
