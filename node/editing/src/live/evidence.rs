//! The part of the gate that stops a change on evidence. A service that gives none stops nothing.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::{LiveFlag, LiveReview, LiveService};

use super::gate::{Gate, Objection, percentage};

/// The chance that a service at the limit looks as if it exceeded it.
const ERROR_RATE: f64 = 0.05;
/// So many independent reads show a move of 1% with a probability of 95%.
const READS_MIN: u64 = 300;

impl Gate<'_> {
    pub(super) fn evidence(self, review: &LiveReview) -> Vec<Objection> {
        let limit = self.moved_percent_max;
        let mut all = Vec::new();
        for (place, flag) in gated(review) {
            let mut object = |text: String, is_final| {
                all.push(Objection {
                    text: format!("{place}: {text}"),
                    is_final,
                })
            };
            let reads: u64 = self.judged(flag).map(|line| line.reads).sum();
            let moved: f64 = self
                .judged(flag)
                .map(|line| moved_percent(flag, line) / 100.0 * line.reads as f64)
                .sum();
            match flag.general_percent {
                // The rules may match every real subject, which only the reads can show.
                Some(percent) if percent > limit && flag.has_rules == Some(true) => {
                    if !exceeds(
                        1.0 - moved / reads.max(1) as f64,
                        reads,
                        1.0 - limit / 100.0,
                    ) {
                        let text = format!("{percent}% of the subjects outside its rules move");
                        object(
                            format!("{text}; the maximum is {limit}%"),
                            self.judged(flag).next().is_none(),
                        );
                    }
                }
                Some(percent) if percent > limit => {
                    let text = format!("{percent}% of subjects move whatever their attributes");
                    object(format!("{text}; the maximum is {limit}%"), true);
                }
                Some(_) => {}
                None => {
                    let text = "it cannot be judged; that needs a token for this environment";
                    object(text.into(), true);
                }
            }
            let mut lacking = BTreeMap::<_, u64>::new();
            let mut mistyped = BTreeSet::new();
            for line in self.judged(flag) {
                let moved = moved_percent(flag, line);
                if exceeds(moved / 100.0, line.reads, limit / 100.0) {
                    let text = format!(
                        "{} has {} of its {} reads moved; the maximum is {limit}%",
                        line.service,
                        percentage(moved),
                        line.reads
                    );
                    // Stopping at every look would multiply the error rate, so only a clear case ends the wait.
                    object(
                        text,
                        line.reads >= READS_MIN
                            && exceeds(moved / 100.0, line.reads / 4, limit / 100.0),
                    );
                }
                // A value of the wrong type matches as little as a missing one.
                for attribute in &line.attributes {
                    *lacking
                        .entry((&attribute.name, &attribute.needed_by, &attribute.nearest))
                        .or_default() += attribute.reads;
                    if !attribute.missing {
                        mistyped.insert(&attribute.name);
                    }
                }
            }

            for ((name, rule, nearest), count) in lacking {
                let lack = match mistyped.contains(name) {
                    true => "lack the right type of",
                    false => "lack",
                };
                let text = match nearest {
                    _ if count < READS_MIN || self.rare.contains(name) => continue,
                    _ if count >= reads => {
                        format!("all {reads} reads {lack} {name}, which {rule} needs")
                    }
                    // A read that an earlier rule or condition decides does not tell whether it has the attribute.
                    Some(nearest) if moved == 0.0 => format!(
                        "{count} reads {lack} {name}, which {rule} needs; other rules use {nearest}"
                    ),
                    _ => continue,
                };
                let option = crate::shell::argument(name);
                let text =
                    format!("{text}. If few subjects have it, add --rare-attribute {option}");
                // A quiet service may still send it.
                object(text, self.judged(flag).all(|line| line.reads > 0));
            }
        }
        all
    }

    /// The services that have given too few reads to show a small move, and whether any can still give more.
    pub fn quiet_services(self, review: &LiveReview) -> (BTreeSet<&str>, bool) {
        let lines = gated(review).flat_map(|(_, flag)| self.judged(flag));
        let quiet =
            Vec::from_iter(lines.filter(|line| line.reads < self.reads_min.unwrap_or(READS_MIN)));
        (
            quiet.iter().map(|&line| line.service.as_str()).collect(),
            quiet.iter().any(|line| !line.not_covered),
        )
    }
}

fn gated(review: &LiveReview) -> impl Iterator<Item = (String, &LiveFlag)> {
    review.environments.iter().flat_map(|environment| {
        let flags = environment.flags.iter().filter(|flag| flag.gated);
        flags.map(|flag| {
            (
                format!("{} in {}", flag.flag, environment.environment),
                flag,
            )
        })
    })
}

fn moved_percent(flag: &LiveFlag, line: &LiveService) -> f64 {
    let moved = line
        .results
        .iter()
        .filter(|one| one.moved && (one.before.is_some() || one.after != flag.initial_variant));
    moved.map(|one| one.percent).sum()
}

/// Whether the exact (Clopper-Pearson) lower 95% bound of a share is above a limit.
fn exceeds(share: f64, reads: u64, limit: f64) -> bool {
    if share <= limit || limit >= 1.0 || reads == 0 {
        return false;
    }
    let moved = ((share * reads as f64).round() as u64).clamp(1, reads);
    // At the limit, the chance of k + 1 moved reads divided by that of k. Both sums are relative to the chance of `moved`.
    let ratio = |k: u64| (reads - k) as f64 / (k + 1) as f64 * limit / (1.0 - limit);
    let product = |term: &mut f64, factor: f64| {
        *term *= factor;
        Some(*term)
    };
    let as_many = 1.0 + (moved..reads).map(ratio).scan(1.0, product).sum::<f64>();
    let fewer: f64 = (0..moved)
        .rev()
        .map(|k| 1.0 / ratio(k))
        .scan(1.0, product)
        .sum();
    as_many / (as_many + fewer) < ERROR_RATE - 1e-9
}

#[cfg(test)]
mod tests {
    use pennon_client::api::{LiveAttribute, LiveEnvironment, LiveResult};

    use super::*;

    const GATE: Gate<'_> = Gate {
        moved_percent_max: 5.0,
        reads_min: None,
        ignored: &[],
        rare: &[],
    };

    fn service(name: &str, reads: u64, moved: u64, lacking: u64) -> LiveService {
        let result = build!(LiveResult {
            after: Some("on".into()),
            moved: true,
            percent: 100.0 * moved as f64 / reads.max(1) as f64
        });
        let attribute = build!(LiveAttribute {
            name: "paln".into(),
            missing: true,
            needed_by: "rule 1".into(),
            reads: lacking
        });
        build!(LiveService {
            service: name.into(),
            gated: true,
            reads,
            results: vec![result],
            attributes: vec![attribute]
        })
    }

    fn review(general_percent: Option<f64>, services: Vec<LiveService>) -> LiveReview {
        let flags = vec![build!(LiveFlag {
            gated: true,
            general_percent,
            services
        })];
        build!(LiveReview {
            environments: vec![build!(LiveEnvironment { flags })]
        })
    }

    fn stops(services: Vec<LiveService>) -> bool {
        !GATE.evidence(&review(Some(0.0), services)).is_empty()
    }

    #[test]
    fn a_share_counts_once_its_lower_bound_exceeds_the_limit() {
        // The smallest counts whose binomial tail at 5% is below 0.05.
        for (reads, least) in [(2, 2), (12, 3), (100, 10), (300, 22), (1_000, 63)] {
            assert!(stops(vec![service("shop", reads, least, 0)]), "{reads}");
            assert!(
                !stops(vec![service("shop", reads, least - 1, 0)]),
                "{reads}"
            );
        }
        assert!(stops(vec![service("shop", 100_000, 100_000, 0)]));
        assert!(exceeds(0.001, 1_000, 0.0) && !exceeds(1.0, 1_000, 1.0));
    }

    #[test]
    fn a_quiet_service_is_named_and_stops_nothing() {
        let review = review(
            Some(2.0),
            vec![
                service("curl", 1, 1, 1),
                service("job", 0, 0, 0),
                service("shop", 900, 9, 0),
            ],
        );
        assert_eq!(GATE.evidence(&review), []);
        assert_eq!(GATE.quiet_services(&review).0, ["curl", "job"].into());
    }

    #[test]
    fn an_attribute_must_be_lacking_in_all_reads_of_all_services() {
        assert!(stops(vec![
            service("a", 200, 0, 200),
            service("b", 100, 0, 100)
        ]));
        assert!(!stops(vec![service("a", 299, 0, 299)]));
        assert!(!stops(vec![
            service("a", 900, 0, 900),
            service("b", 1, 0, 0)
        ]));
    }

    #[test]
    fn an_attribute_that_is_declared_rare_may_be_lacking() {
        let review = review(Some(0.0), vec![service("shop", 900, 0, 900)]);
        assert!(
            GATE.evidence(&review)[0]
                .text
                .ends_with("--rare-attribute paln")
        );
        let rare = &["paln".into()];
        assert_eq!(Gate { rare, ..GATE }.evidence(&review), []);
    }

    #[test]
    fn an_attribute_of_the_wrong_type_counts_like_a_missing_one() {
        let mut line = service("shop", 900, 0, 900);
        line.attributes[0].missing = false;
        assert!(stops(vec![line]));
    }

    #[test]
    fn a_mistyped_attribute_stops_although_earlier_rules_take_some_reads() {
        for (nearest, moved, expected) in [
            (Some("plan"), 0, true),
            (Some("plan"), 1, false),
            (None, 0, false),
        ] {
            let mut line = service("shop", 900, moved, 500);
            line.attributes[0].nearest = nearest.map(Into::into);
            assert_eq!(stops(vec![line]), expected);
        }
    }

    #[test]
    fn the_computed_share_needs_no_reads_and_must_be_known() {
        for (percent, objections) in [(Some(5.0), 0), (Some(5.1), 1), (None, 1)] {
            assert_eq!(
                GATE.evidence(&review(percent, Vec::new())).len(),
                objections
            );
        }
    }

    #[test]
    fn reads_that_find_a_new_flag_off_have_not_moved() {
        let mut review = review(Some(0.0), vec![service("shop", 500, 500, 0)]);
        review.environments[0].flags[0].initial_variant = Some("on".into());
        assert_eq!(GATE.evidence(&review), []);
    }

    #[test]
    fn reads_can_show_that_the_rules_match_every_subject() {
        for (has_rules, reads, objections) in
            [(true, 59, 0), (true, 58, 1), (true, 0, 1), (false, 999, 1)]
        {
            let mut review = review(Some(100.0), vec![service("shop", reads, 0, 0)]);
            review.environments[0].flags[0].has_rules = Some(has_rules);
            assert_eq!(GATE.evidence(&review).len(), objections, "{reads}");
        }
    }
}
