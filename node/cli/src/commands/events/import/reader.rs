//! The passes over a file: one that checks it, one for its exposures and one for its outcomes.

use std::collections::BTreeSet;
use std::io;

use clap::Args;
use jiff::tz::TimeZone;
use pennon_client::api::Event;
use pennon_editing::table::{Header, Row, Table};
use serde_json::Value;

use super::experiments::Exposed;
use super::ids::DerivedIds;
use super::mapping::{Fields, Mapping, parse_condition, parse_pair};
use super::number::{DecimalMark, Numbers};
use super::report::{Report, quoted};
use super::time::{DateOrder, parse_zone};
use super::{Numbered, convert};
use crate::commands::events::FileFormat;
use crate::input::source::Source;

const ROWS_PER_PROGRESS: u64 = 2_000;
/// These bound the memory for event names. A node rejects a longer name.
const NAMES_MAX: usize = 100_000;
const NAME_LEN_MAX: usize = 512;

#[derive(Args, Debug)]
pub(super) struct ReadOptions {
    /// File format [default: detected from the content]
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    /// Read a field from another column, or with FIELD= from none. attributes.NAME is one attribute
    #[arg(long, value_name = "FIELD=COLUMN", value_delimiter = ',', value_parser = parse_pair)]
    map: Vec<(String, String)>,
    /// Give a field the same value in every row, such as metric=revenue
    #[arg(long, value_name = "FIELD=VALUE", value_delimiter = ',', value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// Import only the rows with this value in a column. Repeat it for further columns, or for further values of one
    #[arg(long = "where", value_name = "COLUMN=VALUE", value_parser = parse_condition)]
    conditions: Vec<(String, String)>,
    /// Time zone of the times that have none: UTC, a name such as Europe/Berlin, or an offset
    #[arg(long, value_name = "ZONE", value_parser = parse_zone, allow_hyphen_values = true)]
    pub(super) timezone: Option<TimeZone>,
    /// Order of day, month and year in dates such as 03/01/2026
    #[arg(long, value_enum, value_name = "ORDER")]
    pub(super) date_order: Option<DateOrder>,
    /// Decimal mark of the values. The other mark may then separate thousands
    #[arg(long, value_enum, value_name = "MARK")]
    decimal: Option<DecimalMark>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Check,
    Exposures,
    /// Also reports the rows that are unreadable.
    Outcomes,
}

pub(super) struct EventReader<'a> {
    source: Source,
    options: &'a ReadOptions,
    report: &'a Report,
    mapping: Mapping,
    numbers: Numbers,
    ids: DerivedIds,
    pass: Pass,
    rows: Table<'static>,
    /// In this pass.
    rows_read: u64,
    unselected: u64,
    /// The event names that have a row without a value.
    pub(super) without_value: BTreeSet<String>,
    /// Those whose value a metric reads.
    needing_value: Vec<String>,
    /// The event names of its outcomes, and that of `--set`.
    pub(super) names: BTreeSet<String>,
}

impl<'a> EventReader<'a> {
    /// Reads no further than the header.
    pub(super) fn new(
        source: Source,
        options: &'a ReadOptions,
        report: &'a Report,
    ) -> io::Result<Self> {
        let mut mapping = Mapping::new(&options.map, &options.set, &options.conditions)
            .map_err(io::Error::other)?;
        let rows = open(&source, options, &mapping)?;
        if let Some(table) = rows.csv() {
            mapping
                .check_header(&table.header)
                .map_err(io::Error::other)?;
        }
        let has_semicolons = rows.csv().is_some_and(|table| table.delimiter == b';');
        Ok(Self {
            source,
            options,
            report,
            mapping,
            numbers: Numbers::new(options.decimal, has_semicolons),
            ids: DerivedIds::default(),
            pass: Pass::Check,
            rows,
            rows_read: 0,
            unselected: 0,
            without_value: BTreeSet::new(),
            needing_value: Vec::new(),
            names: options
                .set
                .iter()
                .filter(|(field, _)| field == "metric")
                .map(|(_, name)| name.clone())
                .collect(),
        })
    }

    /// Reads the whole file for its warnings, and for what the other passes need to know in advance.
    pub(super) fn check(&mut self, outcome_attributes: &[String]) -> io::Result<Exposed> {
        self.mapping.expect_attributes(outcome_attributes);
        let mut exposed = Exposed::default();
        let mut has_exposures = false;
        while let Some((line, row)) = self.next_row()? {
            let Ok(row) = row else { continue };
            let Ok(mut fields) = self.fields(&row) else {
                continue;
            };
            has_exposures |= !convert::is_outcome(&fields);
            let value = fields.remove("value").unwrap_or_default();
            if let Value::String(value) = &value {
                self.numbers.observe(value);
            }
            let Ok(event) = convert::event(&fields, self.options, &self.numbers) else {
                continue;
            };
            for warning in convert::warnings(&fields, &event) {
                self.report.warn(line, 1, &warning);
            }
            if event.id.is_empty() {
                self.ids.observe(&event);
            }
            if (value.is_null() || value == "") && self.without_value.len() < NAMES_MAX {
                let name = event.metric.clone();
                self.without_value
                    .extend(name.filter(|name| name.len() <= NAME_LEN_MAX));
            }
            if self.names.len() < NAMES_MAX {
                self.names.extend(
                    event
                        .metric
                        .clone()
                        .filter(|name| name.len() <= NAME_LEN_MAX),
                );
            }
            exposed.observe(line, event);
        }
        self.mapping.check().map_err(io::Error::other)?;
        if let Some(columns) = self.mapping.ignored() {
            self.report.note(&format!("ignored columns: {columns}"));
        }
        for skipped in self.rows.csv().iter().flat_map(|table| &table.skipped) {
            self.report.note(skipped);
        }
        if !self.options.conditions.is_empty() {
            self.report.note(&format!(
                "--where leaves out {} of {} rows",
                self.unselected, self.rows_read
            ));
        }
        self.start(if has_exposures {
            Pass::Exposures
        } else {
            Pass::Outcomes
        })?;
        Ok(exposed)
    }

    /// Rejects the outcomes of these names that have no value, or the whole file if it has no such column. A node
    /// could record them with the value 1, which cannot be corrected.
    pub(super) fn require_values(&mut self, names: Vec<String>) -> Result<(), String> {
        if let Some(name) = names.first().filter(|_| !self.mapping.has_column("value")) {
            return Err(format!(
                "a metric reads the value of {}, but the file has no value column; pass \
                 --map value=COLUMN, or --set value=1 to give every row that value. Unused columns: {}",
                quoted(name),
                self.mapping.ignored().as_deref().unwrap_or("none")
            ));
        }
        self.needing_value = names;
        Ok(())
    }

    /// After [`Self::check`], returns the exposures and then the outcomes.
    pub(super) fn next_event(&mut self) -> io::Result<Option<Numbered>> {
        loop {
            let Some((line, row)) = self.next_row()? else {
                if self.pass == Pass::Outcomes {
                    return Ok(None);
                }
                self.start(Pass::Outcomes)?;
                continue;
            };
            let fields = row.and_then(|row| self.fields(&row));
            if fields.as_ref().map_or(true, convert::is_outcome) == (self.pass == Pass::Outcomes) {
                return Ok(Some((
                    line,
                    fields.and_then(|fields| self.event(line, &fields)),
                )));
            }
        }
    }

    fn event(&mut self, line: u64, fields: &Fields) -> Result<Event, String> {
        let mut event = convert::event(fields, self.options, &self.numbers)?;
        if let (Some(name), None) = (&event.metric, event.value)
            && self.needing_value.contains(name)
        {
            return Err(format!(
                "value is required by a metric that reads {name}; write 0 if there is no amount"
            ));
        }
        if event.id.is_empty() {
            let (id, is_repeat) = self.ids.derive(&event);
            event.id = id;
            if is_repeat {
                let warning =
                    "the row has no id and equals an earlier one; each counts as an event";
                self.report.warn(line, 1, warning);
            }
        }
        Ok(event)
    }

    fn fields(&self, row: &Row) -> Result<Fields, String> {
        let mut fields = self.mapping.fields(row)?;
        if self.rows.csv().is_some() {
            convert::clear_nulls(&mut fields);
        }
        if convert::is_outcome(&fields) {
            self.mapping.keep_outcome(&mut fields);
            self.mapping.add_attributes(row, &mut fields)?;
        }
        Ok(fields)
    }

    fn start(&mut self, pass: Pass) -> io::Result<()> {
        self.pass = pass;
        self.rows = open(&self.source, self.options, &self.mapping)?;
        self.rows_read = 0;
        Ok(())
    }

    /// The next row that is selected or unreadable.
    fn next_row(&mut self) -> io::Result<Option<(u64, Result<Row, String>)>> {
        while let Some((line, row)) = self.rows.next_row()? {
            self.count_row();
            if let (Ok(row), Pass::Check) = (&row, self.pass) {
                self.mapping.observe(row);
            }
            match row.as_ref().is_ok_and(|row| !self.mapping.selects(row)) {
                true => self.unselected += 1,
                false => return Ok(Some((line, row))),
            }
        }
        Ok(None)
    }

    fn count_row(&mut self) {
        self.rows_read += 1;
        if self.rows_read.is_multiple_of(ROWS_PER_PROGRESS) {
            let action = match self.pass {
                Pass::Check => "checking",
                Pass::Exposures => "importing exposures",
                Pass::Outcomes => "importing outcomes",
            };
            let percent = self.source.percent();
            self.report
                .progress(&format!("{action}: {percent}%, {} rows", self.rows_read));
        }
    }
}

fn open(source: &Source, options: &ReadOptions, mapping: &Mapping) -> io::Result<Table<'static>> {
    let header = Header {
        is_known: &|name| mapping.reads(name),
        is_likely: |_| false,
        is_required: true,
    };
    Table::open(
        source.lines()?,
        options.format.map(|format| format == FileFormat::Ndjson),
        &header,
    )
}
