//! Turns the counts of a live review into a line for each service. Pure.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::{LiveAttribute, LiveFlag, LiveResult, LiveService};
use pennon_client_core::proposals::{Observation, ProposalResult, SampledReads};
use pennon_editing::live::FlagPlan;
use pennon_editing::live::gate::percentage;
use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::machine::Machine;

use crate::protocol::reviews::{ObservedReads, ReviewCounts};
use crate::roster::{Census, Client, ClientState};
use crate::usage::{BulkRead, Gathered};

/// The most moves, attributes or kinds of clients in one sentence.
const NAMED_MAX: usize = 3;

/// The running processes of a service.
#[derive(Default)]
struct Coverage {
    has_covered: bool,
    uncovered: u64,
    reasons: BTreeSet<String>,
    /// Whether one of them is too old to say which flags it reads.
    may_read_any: bool,
}

pub(super) struct Evidence<'a> {
    gathered: &'a Gathered,
    counts: &'a ReviewCounts,
    coverage: BTreeMap<String, Coverage>,
    /// By flag, when it was last used, and the flag that was read for it.
    used: BTreeMap<String, (u64, &'a str)>,
    bulk_reads: Vec<BulkRead<'a>>,
}

impl<'a> Evidence<'a> {
    pub(super) fn new(
        view: &Machine,
        environment: &EnvironmentKey,
        census: &Census,
        gathered: &'a Gathered,
        counts: &'a ReviewCounts,
    ) -> Self {
        let mut coverage = BTreeMap::<_, Coverage>::new();
        for client in census
            .clients_in(environment)
            .filter(|one| one.state.is_live() && !one.is_relay)
        {
            let service = coverage.entry(client.service().into_owned()).or_default();
            let reason = why_uncovered(client);
            service.has_covered |= reason.is_none();
            service.uncovered += u64::from(reason.is_some());
            service.reasons.extend(reason);
            service.may_read_any |=
                !client.profile().reports_counts && gathered.summary.unreported.is_some();
        }
        let mut used = gathered.with_prerequisites(view, environment);
        used.retain(|_, (at_ms, _)| *at_ms >= gathered.from_ms);
        Self {
            bulk_reads: gathered.bulk_reads(view, environment),
            gathered,
            counts,
            coverage,
            used,
        }
    }

    pub(super) fn fill(&self, flag: &mut LiveFlag, plan: &FlagPlan) {
        let mut lines = BTreeMap::<_, Vec<_>>::new();
        for ((service, observation), reads) in self
            .counts
            .0
            .iter()
            .filter(|((_, one), _)| one.flag == plan.key)
        {
            lines
                .entry((observation.bulk, service.as_str()))
                .or_default()
                .push((observation, reads));
        }
        let oldest = self
            .coverage
            .iter()
            .filter(|(_, one)| one.may_read_any && !plan.is_new);
        let readers = self.gathered.summary.readers(&plan.key).into_keys();
        for service in readers.chain(oldest.map(|(service, _)| service.as_str())) {
            lines.entry((false, service)).or_default();
        }
        // Other bulk readers without reads may not even have the flag.
        for service in self.gathered.summary.readers("").into_keys() {
            if self
                .coverage
                .get(service)
                .is_some_and(|one| !one.has_covered)
            {
                lines.entry((true, service)).or_default();
            }
        }
        if lines.keys().all(|(is_bulk, _)| *is_bulk) {
            let (usage, summary) = self.unread(plan);
            flag.usage = Some(usage.into());
            flag.summary = Some(summary);
            // Without a reader, nobody falls back to a default.
            if plan.is_retired {
                flag.general_percent = flag.general_percent.and(Some(0.0));
            }
        }
        for (&(bulk, service), observed) in &lines {
            let mut line = count(plan, observed);
            let coverage = self.coverage.get(service);
            line.service = service.into();
            line.bulk = bulk;
            // Reads in bulk do not show that the service uses the flag, so they count only against a change.
            line.gated = !bulk
                || !plan.is_new
                    && !lines.contains_key(&(false, service))
                    && line.moved_percent > Some(0.0);
            line.not_covered = line.reads == 0 && coverage.is_some_and(|one| !one.has_covered);
            let clauses = clauses(plan, &line, coverage);
            line.summary = clauses.join("; ");
            line.clauses = Some(clauses);
            flag.services.push(line);
        }
    }

    fn unread(&self, plan: &FlagPlan) -> (&'static str, String) {
        if plan.is_new {
            return (
                "new",
                "the flag is new here, and no service has read it".into(),
            );
        }
        let doubt = match self.used.get(&plan.key) {
            Some((_, user)) if *user != plan.key => {
                return (
                    "prerequisite",
                    format!("used only as a prerequisite, for example of {user}"),
                );
            }
            Some(_) => Some("a client that does not report counts has read it".into()),
            None => self.gathered.doubts().into_iter().next().or_else(|| {
                let mut reads = self.bulk_reads.iter();
                let read = reads.find(|read| read.flags.contains(&plan.key))?;
                Some(read.doubt.clone())
            }),
        };
        match doubt {
            Some(doubt) => (
                "unknown",
                format!("unknown: no service has read it by its key, but {doubt}"),
            ),
            None => (
                "unused",
                "unused: no service has read it within a day".into(),
            ),
        }
    }
}

fn why_uncovered(client: &Client) -> Option<String> {
    if client.takes_proposals()
        || matches!(client.state, ClientState::Remote | ClientState::OnDemand)
    {
        return None;
    }
    let agent = client.profile().agent.as_deref();
    let reason = if !agent.is_some_and(|agent| agent.starts_with("pennon-")) {
        "an unknown client"
    } else if client.state == ClientState::Polling {
        "polling"
    } else {
        "turned off or unsupported in the client"
    };
    Some(reason.into())
}

fn count(plan: &FlagPlan, observed: &[(&Observation, &ObservedReads)]) -> LiveService {
    let mut total = SampledReads::default();
    let mut moved = SampledReads::default();
    for (observation, reads) in observed {
        match observation.result {
            ProposalResult::Same => total.add(reads.count),
            ProposalResult::Moved => moved.add(reads.count),
            ProposalResult::MissingAttribute | ProposalResult::WrongAttributeType => {}
        }
    }
    total.add(moved);
    let share = |part: SampledReads| 100.0 * part.weight as f64 / total.weight.max(1) as f64;
    let processes = BTreeSet::from_iter(observed.iter().flat_map(|(_, reads)| &reads.processes));
    let mut line = build!(LiveService {
        reads: total.reads,
        processes: processes.len() as u64,
        moved_percent: (total.reads > 0).then(|| share(moved))
    });
    let mut largest_first = observed.to_vec();
    largest_first.sort_by_key(|(_, reads)| std::cmp::Reverse(reads.count.weight));
    for (observation, ObservedReads { count, .. }) in largest_first {
        match &observation.attribute {
            None => line.results.push(build!(LiveResult {
                before: observation.before.clone(),
                after: observation.after.clone(),
                moved: observation.result == ProposalResult::Moved,
                reads: count.reads,
                percent: share(*count)
            })),
            Some(name) => line.attributes.extend(plan.needs.get(name).map(|need| {
                build!(LiveAttribute {
                    name: name.clone(),
                    missing: observation.result == ProposalResult::MissingAttribute,
                    needed_by: need.place.clone(),
                    nearest: need.nearest.clone(),
                    reads: count.reads,
                    percent: share(*count)
                })
            })),
        }
    }
    line
}

fn clauses(plan: &FlagPlan, line: &LiveService, coverage: Option<&Coverage>) -> Vec<String> {
    let reasons = |coverage: &Coverage| some_of(coverage.reasons.iter().cloned());
    let mut clauses = match coverage {
        _ if line.reads > 0 => figures(plan, line),
        Some(coverage) if line.not_covered => {
            return vec![format!("not covered: {}", reasons(coverage))];
        }
        Some(_) => vec!["unknown: no reads".into()],
        None => vec!["unknown: no reads, and no client is connected".into()],
    };
    if let Some(coverage) = coverage.filter(|one| one.uncovered > 0) {
        clauses.push(format!(
            "{} not covered: {}",
            counted(coverage.uncovered, "client", "s"),
            reasons(coverage)
        ));
    }
    clauses
}

fn figures(plan: &FlagPlan, line: &LiveService) -> Vec<String> {
    let moves = line
        .results
        .iter()
        .filter(|result| result.moved)
        .map(|result| {
            let share = percentage(result.percent);
            let names = [&result.before, &result.after]
                .map(|name| name.as_deref().unwrap_or("the default in code"));
            match [0, 1].map(|side| {
                plan.labels[side]
                    .get(names[side])
                    .copied()
                    .unwrap_or(names[side])
            }) {
                [before, after] if before == after => {
                    format!("{share} keep {before}, whose value changes")
                }
                [before, after] => format!("{share} go from {before} to {after}"),
            }
        });
    let mut text = some_of(moves);
    if text.is_empty() {
        text += "no change";
    }
    let source = match line.processes {
        0 => "evaluated remotely".into(),
        processes => counted(processes, "client", "s"),
    };
    text += &format!(" ({}, {source})", counted(line.reads, "read", "s"));
    let attributes = line.attributes.iter().map(|one| {
        let problem = if one.missing {
            "lack"
        } else {
            "have the wrong type of"
        };
        format!(
            "{} {problem} {}, which {} needs",
            percentage(one.percent),
            one.name,
            one.needed_by
        )
    });
    let more = (attributes.len() > NAMED_MAX)
        .then(|| format!("and {} more", attributes.len() - NAMED_MAX));
    [text]
        .into_iter()
        .chain(attributes.take(NAMED_MAX))
        .chain(more)
        .collect()
}

fn some_of(mut all: impl Iterator<Item = String>) -> String {
    let named = Vec::from_iter(all.by_ref().take(NAMED_MAX)).join(", ");
    match all.count() {
        0 => named,
        more => format!("{named}, and {more} more"),
    }
}

fn counted(count: u64, noun: &str, plural: &str) -> String {
    let mut digits = count.to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    format!("{digits} {noun}{}", if count == 1 { "" } else { plural })
}
