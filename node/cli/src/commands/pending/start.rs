//! `pennon rollout start`.

use clap::{ArgMatches, Args, Command, FromArgMatches};
use pennon_client::api::ops;
use pennon_raft_store::values::{Ramp, RolloutGuard};
use serde_json::json;

use super::{PolicyArgs, report_action};
use crate::commands::live::LiveWaitArgs;
use crate::commands::write::{self, OnceArgs, WriteArgs};
use crate::failure::Failure;
use crate::input::values::{finite, percent, seconds};
use crate::remote::connection::CliContext;
use crate::remote::describe::variant_name;

#[derive(Args, Debug)]
pub struct StartArgs {
    #[command(flatten)]
    target: PolicyArgs,
    /// Increasing percentages
    #[arg(long, value_name = "PERCENT,…", value_delimiter = ',', required = true, value_parser = percent)]
    steps: Vec<f64>,
    /// Time between steps, for example 30m or 1d
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    every: u32,
    /// Variant to roll out [default: the other one of two]
    #[arg(long)]
    variant: Option<String>,
    /// Serve the variant first on one host of each service that reads the flag, or on N hosts in all, and roll back if processes crash or hang. In --guard-query, $canaries stands for those hosts
    #[arg(long, value_name = "each|N", conflicts_with = "rule", value_parser = canary_hosts)]
    canary: Option<CanaryHosts>,
    /// Attribute to hash, so that subjects with the same value get the same variant [default: the subject key]
    #[arg(long, value_name = "ATTRIBUTE")]
    bucket_by: Option<String>,
    /// Continue the split of this rule, by id or position [default: the split for all subjects, if there is one]
    #[arg(long, value_name = "RULE")]
    rule: Option<String>,
    /// Roll back if this metric gets worse; may be repeated
    #[arg(long, value_name = "METRIC")]
    guard: Vec<String>,
    /// Largest loss of a metric, over all traffic, that a step may risk: relative (10%), in percentage points (0.1pp) or
    /// per subject (0.05). METRIC=LOSS applies to one metric [default: 10%]
    #[arg(long, value_name = "LOSS", requires = "guard", value_parser = loss)]
    tolerate: Vec<Loss>,
    /// Subjects that each variant needs at each step [default: 150]
    #[arg(long, value_name = "N", requires = "guard")]
    min_subjects: Option<u64>,
    #[command(flatten)]
    queries: Queries,
    /// Consecutive failed checks of a query that roll back; several checks can see the same scrape [default: 1]
    #[arg(long, value_name = "N", requires = "guard_query")]
    failures: Option<u32>,
    /// Roll back if a step waits for this long [default: never]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    hold_max: Option<u32>,
    #[command(flatten)]
    once: OnceArgs,
    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveWaitArgs,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum CanaryHosts {
    Each,
    Count(u32),
}

fn canary_hosts(text: &str) -> Result<CanaryHosts, &'static str> {
    match text {
        "each" => Ok(CanaryHosts::Each),
        _ => text
            .parse()
            .map(CanaryHosts::Count)
            .map_err(|_| "expected each, or a number of hosts"),
    }
}

#[derive(Args)]
struct QueryArgs {
    /// Roll back if this Prometheus query leaves the bounds that follow it; may be repeated
    #[arg(long, value_name = "PROMQL")]
    guard_query: Vec<String>,
    /// Highest acceptable value of the query
    #[arg(long, value_name = "NUMBER", requires = "guard_query", allow_negative_numbers = true, value_parser = finite)]
    guard_max: Vec<f64>,
    /// Lowest acceptable value of the query
    #[arg(long, value_name = "NUMBER", requires = "guard_query", allow_negative_numbers = true, value_parser = finite)]
    guard_min: Vec<f64>,
}

/// Each query with its bounds. They belong together by their order, which derived arguments do not keep.
#[derive(Debug)]
struct Queries(Vec<RolloutGuard>);

impl Args for Queries {
    fn augment_args(command: Command) -> Command {
        QueryArgs::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        QueryArgs::augment_args_for_update(command)
    }
}

impl FromArgMatches for Queries {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = QueryArgs::from_arg_matches(matches)?;
        let places = |id| Vec::from_iter(matches.indices_of(id).into_iter().flatten());
        let invalid = |text| clap::Error::raw(clap::error::ErrorKind::ArgumentConflict, text);
        let starts = places("guard_query");
        let queries = given.guard_query.into_iter();
        let mut guards =
            Vec::from_iter(queries.map(|query| build!(RolloutGuard { query: Some(query) })));
        for (id, values) in [
            ("guard_max", given.guard_max),
            ("guard_min", given.guard_min),
        ] {
            for (place, value) in places(id).into_iter().zip(values) {
                let guard = &mut guards[starts
                    .partition_point(|start| *start < place)
                    .saturating_sub(1)];
                let bound = if id == "guard_max" {
                    &mut guard.max
                } else {
                    &mut guard.min
                };
                if bound.replace(value).is_some() {
                    return Err(invalid(
                        "a query has the same bound twice; put each bound after its --guard-query",
                    ));
                }
            }
        }
        match guards.iter().all(|guard| guard.max.or(guard.min).is_some()) {
            true => Ok(Self(guards)),
            false => Err(invalid(
                "each --guard-query needs a --guard-max or a --guard-min after it",
            )),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

/// A guard with only a tolerance, and the metric if one is named.
#[derive(Clone, Debug)]
struct Loss(RolloutGuard);

fn loss(text: &str) -> Result<Loss, &'static str> {
    let (metric, text) = text
        .rsplit_once('=')
        .map_or((None, text), |(key, rest)| (Some(key.into()), rest));
    let positive = |text| {
        let number = finite(text).ok().filter(|number| *number > 0.0);
        number.ok_or("expected a loss above zero, such as 10%, 0.1pp, 0.05 or errors=0.1pp")
    };
    let mut guard = build!(RolloutGuard { metric });
    match (text.strip_suffix('%'), text.strip_suffix("pp")) {
        (Some(percent), _) => guard.tolerate_percent = Some(positive(percent)?),
        (_, Some(points)) => guard.tolerate_absolute = Some(positive(points)? / 100.0),
        _ => guard.tolerate_absolute = Some(positive(text)?),
    }
    Ok(Loss(guard))
}

impl StartArgs {
    fn guards(&self) -> Result<Vec<RolloutGuard>, Failure> {
        let losses = || self.tolerate.iter().map(|loss| &loss.0);
        let mut named = losses().filter_map(|loss| loss.metric.as_ref());
        if let Some(key) = named.find(|key| !self.guard.contains(key)) {
            return Err(Failure::usage(format!(
                "--tolerate names {key}, which is no --guard"
            )));
        }
        if losses().filter(|loss| loss.metric.is_none()).count() > 1 {
            return Err(Failure::usage(
                "with several --tolerate, name the metric: METRIC=LOSS",
            ));
        }
        let by_metric = self.guard.iter().map(|key| {
            let own = losses().find(|loss| loss.metric.as_ref() == Some(key));
            let loss = own.or_else(|| losses().find(|loss| loss.metric.is_none()));
            let mut guard = loss.cloned().unwrap_or_default();
            guard.metric = Some(key.clone());
            guard
        });
        Ok(by_metric.chain(self.queries.0.iter().cloned()).collect())
    }

    fn ramp(&self) -> Result<Ramp, Failure> {
        let mut ramp = build!(Ramp {
            steps: self.steps.clone(),
            every_seconds: self.every,
            min_subjects: self.min_subjects,
            failures: self.failures,
            hold_max_seconds: self.hold_max,
            bucket_by: self.bucket_by.clone(),
            rule: self.rule.clone(),
            canary: self.canary.map(|hosts| match hosts {
                CanaryHosts::Each => 1,
                CanaryHosts::Count(count) => count,
            }),
            canary_each: self.canary == Some(CanaryHosts::Each)
        });
        match &self.guards()?[..] {
            // One plain guard is stored in the short form.
            [only] if self.tolerate.is_empty() && only.min.is_none() => {
                (ramp.metric, ramp.query, ramp.max) =
                    (only.metric.clone(), only.query.clone(), only.max);
            }
            guards => ramp.guards = guards.to_vec(),
        }
        Ok(ramp)
    }

    pub(super) async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let PolicyArgs { flag, scope } = &self.target;

        let option = |pointer: &str| match pointer.rsplit('/').next()? {
            "" => None,
            "every_seconds" => Some("--every".into()),
            "hold_max_seconds" => Some("--hold-max".into()),
            "canary_each" => Some("--canary each".into()),
            "guards" => Some("--guard".into()),
            "tolerate_percent" | "tolerate_absolute" => Some("--tolerate".into()),
            name @ ("query" | "max" | "min") => Some(format!("--guard-{name}")),
            name => Some(format!("--{}", name.replace('_', "-"))),
        };
        let mut ramp = self.ramp()?;
        if let Some(text) = &self.variant {
            ramp.variant = variant_name(context, flag, text).await;
        }
        self.why.refuse_settled()?;
        let start = ops::StartRollout::new(&scope.env, flag, &json!(ramp));
        let start = start.once(self.once.text().as_deref());
        let started = write::send(context, start, &self.why, &self.live.into()).await;
        let started = started.map_err(|failure| failure.with_places(option))?;
        report_action(context, started).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ramp(options: &str) -> Result<serde_json::Value, String> {
        let line = format!("start f -e e --steps 5,100 --every 1h {options}");
        let matches =
            StartArgs::augment_args(Command::new("start")).try_get_matches_from(line.split(' '));
        let args = matches.and_then(|matches| StartArgs::from_arg_matches(&matches));
        let ramp = args.map_err(|why| why.to_string())?.ramp();
        Ok(json!(ramp.map_err(|why| why.text().to_string())?))
    }

    #[test]
    fn bounds_follow_their_query_and_tolerances_name_their_metric() {
        let options = "--guard a --guard b --tolerate 5% --tolerate b=0.5pp \
                       --guard-query x --guard-min 1 --guard-query y --guard-max 3 --guard-min -2";
        let expected = json!([
            {"metric": "a", "tolerate_percent": 5.0},
            {"metric": "b", "tolerate_absolute": 0.005},
            {"query": "x", "min": 1.0},
            {"query": "y", "min": -2.0, "max": 3.0},
        ]);
        assert_eq!(ramp(options).unwrap()["guards"], expected);
        assert_eq!(ramp("--guard-max 1 --guard-query x").unwrap()["max"], 1.0);
    }

    #[test]
    fn ambiguous_guards_are_refused() {
        for (options, expected) in [
            ("--guard-query x", "needs a --guard-max"),
            (
                "--guard-query x --guard-query y --guard-max 1 --guard-max 2",
                "twice",
            ),
            ("--guard-query x --guard-max NaN", "expected a number"),
            ("--guard a --tolerate b=1%", "names b"),
            ("--guard a --tolerate 1% --tolerate 2%", "name the metric"),
            ("--guard a --tolerate 0%", "above zero"),
        ] {
            let why = ramp(options).unwrap_err();
            assert!(why.contains(expected), "{options}: {why}");
        }
    }
}
