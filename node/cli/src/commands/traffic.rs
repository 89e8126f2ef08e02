//! `pennon flag usage`: the evaluation counts of one flag.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use pennon_client::api::{FlagTraffic, ResultSeries, ServiceReads, ops};
use pennon_editing::present::words::label;
use pennon_evaluator::document::Flag;

use super::lists::{moment, print_rows};
use crate::failure::Failure;
use crate::input::values::EnvArgs;
use crate::output::terminal::{Cell, counted, or_dash, shown};
use crate::remote::connection::CliContext;
use crate::remote::describe;

const TREND_WIDTH: usize = 30;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon flag usage checkout.new-ui --env production
  pennon flag usage checkout.new-ui --env production --period 7d

Clients report once a minute, and when they close.")]
pub struct UsageCommand {
    /// Key of the flag
    key: String,

    #[command(flatten)]
    scope: EnvArgs,

    /// How far to look back, at most 30d. Up to 3h it is counted by the minute, beyond that by the hour
    #[arg(long, value_name = "DURATION", value_parser = pennon_editing::duration::parse, default_value = "3h")]
    period: Duration,
}

impl UsageCommand {
    pub(super) async fn run(&self, context: &CliContext) -> Result<(), Failure> {
        let env = &self.scope.env;
        let get = ops::GetFlagTraffic::new(env, &self.key).period(self.period);
        let found = context.call(get).await?;
        if !context.terminal.is_table() {
            return context.terminal.value(&found.json());
        }
        let flag = describe::definition(context, &self.key).await;
        print(context, &found, flag.as_ref())
    }
}

fn print(context: &CliContext, traffic: &FlagTraffic, flag: Option<&Flag>) -> Result<(), Failure> {
    let terminal = &context.terminal;
    let reads = traffic
        .series
        .iter()
        .filter(|one| !is_about_attribute(&one.result));
    let total = reads.fold(0, |sum, one| one.total.saturating_add(sum));
    terminal.line(shown(&format!(
        "{} in {}: {} since {}",
        traffic.flag,
        traffic.environment,
        counted(total as usize, "evaluation"),
        moment(&traffic.start)
    )))?;
    if !traffic.series.is_empty() {
        let rows = traffic
            .series
            .iter()
            .map(|one| series_row(flag, one, total));
        print_rows(
            context,
            &["RESULT", "COUNT", "SHARE", "SINCE", "TREND"],
            rows,
        )?;
    }
    let mut services = BTreeMap::<_, Vec<_>>::new();
    for reads in &traffic.readers {
        services.entry(&reads.service).or_default().push(reads);
    }
    if !services.is_empty() {
        terminal.line("")?;
        let rows = services
            .into_iter()
            .map(|(name, reads)| service_row(flag, name, &reads, traffic));
        let header = ["SERVICE", "LAST READ", "DEFAULT", "RUNNING TOTALS"];
        print_rows(context, &header, rows)?;
    }
    if let Some(change) = traffic.changes.last() {
        terminal.line(shown(&format!(
            "\nlast changed {} by {}, version {}",
            moment(&change.updated_at),
            change.updated_by,
            change.version
        )))?;
    }
    for gap in &traffic.gaps {
        terminal.note(shown(&format!("gap: {gap}")));
    }
    Ok(())
}

fn is_about_attribute(result: &str) -> bool {
    matches!(result, "missing_attribute" | "wrong_attribute_type")
}

fn result_name(flag: Option<&Flag>, result: &str, name: Option<&str>) -> String {
    let name = name.unwrap_or_default();
    match result {
        "variant" => label(flag, name).into(),
        "default" => "(default in code)".into(),
        "bulk" => "(all flags)".into(),
        "missing_attribute" => format!("(without {name})"),
        "wrong_attribute_type" => format!("({name} of the wrong type)"),
        other => format!("({})", other.replace('_', " ")),
    }
}

fn series_row(flag: Option<&Flag>, series: &ResultSeries, total: u64) -> Vec<Cell> {
    let share = 100.0 * series.total as f64 / total.max(1) as f64;
    vec![
        result_name(flag, &series.result, series.name.as_deref()).into(),
        series.total.to_string().into(),
        format!("{share:.1}%").into(),
        moment(&series.first_at).into(),
        trend(&series.counts).into(),
    ]
}

fn service_row(
    flag: Option<&Flag>,
    service: &str,
    reads: &[&ServiceReads],
    traffic: &FlagTraffic,
) -> Vec<Cell> {
    let mut defaults = traffic.defaults.iter().flatten();
    let default = defaults.find(|one| one.service == service).map(|one| {
        let values = Vec::from_iter(one.values.iter().map(bool::to_string));
        values.join(" and ")
    });
    let times = reads.iter().map(|one| &one.last_at);
    let last = times.max_by_key(|time| time.parse::<jiff::Timestamp>().ok());
    let totals = reads.iter().map(|one| {
        format!(
            "{} {}",
            result_name(flag, &one.result, one.name.as_deref()),
            one.count
        )
    });
    vec![
        service.into(),
        last.map(|time| moment(time)).unwrap_or_default().into(),
        or_dash(default).into(),
        Vec::from_iter(totals).join(", ").into(),
    ]
}

/// One character for each part of the period, scaled to the series' own peak.
fn trend(counts: &[u64]) -> String {
    const LEVELS: [char; 9] = ['·', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let parts = counts
        .rchunks(counts.len().div_ceil(TREND_WIDTH).max(1))
        .rev();
    let sums =
        Vec::from_iter(parts.map(|part| part.iter().map(|count| *count as f64).sum::<f64>()));
    let peak = sums.iter().copied().fold(1.0, f64::max);
    let levels = sums
        .iter()
        .map(|sum| LEVELS[(8.0 * sum / peak).ceil() as usize]);
    levels.collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_trend_tells_few_reads_from_none() {
        assert_eq!(super::trend(&[0, 1, 500, 1_000]), "·▁▄█");
        assert_eq!(super::trend(&[1; 180]), "█".repeat(30));
    }
}
