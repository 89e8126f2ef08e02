//! Draws the results of an experiment.

use pennon_client::api::{Comparison, Estimate, ExperimentResults, MetricResult};

use super::terminal::{Cell, Paint, Terminal, or_dash, shown};

/// The columns of an interval plot on each side of zero.
const HALF_WIDTH: usize = 8;

pub(crate) fn render(terminal: &Terminal, results: &ExperimentResults) -> String {
    let ExperimentResults {
        experiment,
        flag,
        state,
        phase,
        verdict,
        srm,
        ..
    } = results;
    let mut lines = vec![shown(&format!(
        "{experiment}: flag {flag}, {state}, phase {phase}"
    ))];
    lines.extend(results.description.as_deref().map(shown));
    lines.push(format!(
        "\n{}",
        terminal.paint(shown(&verdict.text), Paint::Bold)
    ));
    lines.extend(
        results
            .warnings
            .iter()
            .map(|text| terminal.paint(format!("warning: {}", shown(text)), Paint::Warn)),
    );
    let subjects = results
        .variants
        .iter()
        .map(|one| format!("{} {}", shown(&one.variant), one.subjects));
    lines.push(format!(
        "\nSubjects: {}",
        subjects.collect::<Vec<_>>().join(", ")
    ));
    if results.multiple_variants > 0 {
        lines.push(format!(
            "Excluded for seeing several variants: {}",
            results.multiple_variants
        ));
    }
    lines.extend(srm.p.map(|p| match srm.mismatch {
        true => terminal.paint(format!("Sample ratio: mismatch (p = {p:.1e})"), Paint::Bad),
        false => format!("Sample ratio: as expected (p = {p:.3})"),
    }));
    for (at, metric) in results
        .variants
        .iter()
        .take(1)
        .flat_map(|control| &control.metrics)
        .enumerate()
    {
        lines.push(format!(
            "\n{}",
            terminal.paint(
                shown(&format!("{} ({})", metric.metric, metric.kind)),
                Paint::Bold
            )
        ));
        lines.push(table(terminal, results, at, &metric.metric));
    }
    lines.push(terminal.paint(
        "\nIntervals are sequential (95%): they hold however often you look.",
        Paint::Dim,
    ));
    lines.join("\n")
}

fn table(terminal: &Terminal, results: &ExperimentResults, at: usize, metric: &str) -> String {
    let comparisons = results
        .comparisons
        .iter()
        .filter(|one| one.metric == metric);
    let bounds = comparisons
        .clone()
        .flat_map(|one| &one.relative)
        .flat_map(|lift| lift.sequential_ci);
    let scale = bounds.map(f64::abs).fold(0.0, f64::max);
    let rows = results.variants.iter().map(|variant| {
        let comparison = comparisons
            .clone()
            .find(|one| one.variant == variant.variant);
        let (outcome, paint) = match comparison.map(|one| one.outcome.as_str()) {
            None => ("control", Paint::Dim),
            Some("better") => ("better", Paint::Good),
            Some("worse") => ("worse", Paint::Bad),
            Some(other) => (other, Paint::Dim),
        };
        let [lift, interval, plot] = match comparison {
            Some(Comparison {
                relative: Some(lift),
                ..
            }) => {
                let [low, high] = lift.sequential_ci.map(|bound| 100.0 * bound);
                [
                    format!("{:+.2}%", 100.0 * lift.estimate),
                    format!("{low:+.2}% to {high:+.2}%"),
                    plot(lift, scale),
                ]
            }
            _ => Default::default(),
        };
        vec![
            variant.variant.as_str().into(),
            or_dash(variant.metrics.get(at).and_then(mean)).into(),
            lift.into(),
            interval.into(),
            Cell::painted(plot, paint),
            Cell::painted(outcome.replace('_', " "), paint),
        ]
    });
    terminal.table(
        &[
            "VARIANT",
            "MEAN",
            "LIFT",
            "INTERVAL",
            "-       0       +",
            "RESULT",
        ],
        rows,
    )
}

fn mean(metric: &MetricResult) -> Option<String> {
    metric.mean.map(|mean| match metric.kind.as_str() {
        "conversion" => format!("{:.2}%", 100.0 * mean),
        _ if mean.abs() < 1.0 => format!("{mean:.4}"),
        _ => format!("{mean:.2}"),
    })
}

/// An interval on an axis from `-scale` to `scale`. It touches the middle column only if it contains zero.
fn plot(lift: &Estimate, scale: f64) -> String {
    let half = HALF_WIDTH as f64;
    let column = |value: f64| (half + (value.abs() / scale * half).ceil().copysign(value)) as usize;
    let [low, high] = lift.sequential_ci.map(column);
    (0..=2 * HALF_WIDTH)
        .map(|at| match (at == HALF_WIDTH, (low..=high).contains(&at)) {
            _ if at == column(lift.estimate) => '●',
            (true, true) => '┿',
            (true, false) => '│',
            (false, true) => '━',
            (false, false) => '·',
        })
        .collect()
}
