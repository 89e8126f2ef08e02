//! Decides whether a live review lets a pipeline write.

use pennon_client::api::{LiveFlag, LiveReview, LiveService};

#[derive(Clone, Copy, Debug)]
pub struct Gate<'a> {
    pub moved_percent_max: f64,
    /// If given, each service must also show with so many reads that it stays within the limit.
    pub reads_min: Option<u64>,
    /// The attributes that few subjects have, so that it is no mistake if no read does.
    pub rare: &'a [String],
    /// The services that it does not judge.
    pub ignored: &'a [String],
}

/// Why a gate does not pass.
#[derive(Debug, PartialEq, Eq)]
pub struct Objection {
    pub text: String,
    /// Whether waiting for more reads is of no use.
    pub is_final: bool,
}

impl Gate<'_> {
    pub fn objections(self, review: &LiveReview) -> Vec<Objection> {
        let mut all = self.evidence(review);
        if let Some(reads_min) = self.reads_min {
            all.extend(self.unproven(review, reads_min));
        }
        // A review that ends early has had no time for the others.
        if all.iter().any(|one| one.is_final) {
            all.retain(|one| one.is_final);
        }
        all
    }

    /// What has not shown that it stays within the limit.
    fn unproven(self, review: &LiveReview, reads_min: u64) -> Vec<Objection> {
        let mut all = Vec::new();
        for environment in &review.environments {
            let name = &environment.environment;
            let mut flags = environment
                .flags
                .iter()
                .filter(|flag| flag.gated)
                .peekable();
            if let Some(reason) = environment
                .reason
                .as_ref()
                .filter(|_| flags.peek().is_some())
            {
                let text = format!("no live review in {name}: {reason}");
                all.push(Objection {
                    text,
                    is_final: environment.state == "unavailable",
                });
                continue;
            }
            for flag in flags {
                let place = format!("{} in {name}", flag.flag);
                if let Some(reason) = &flag.unjudged {
                    all.push(Objection {
                        text: format!("{place}: it cannot be judged, because {reason}"),
                        is_final: true,
                    });
                } else if flag.usage.as_deref() == Some("unknown") {
                    let text = format!("{place}: it is unknown who reads it");
                    all.push(Objection {
                        text,
                        is_final: false,
                    });
                }
                all.extend(
                    self.judged(flag)
                        .filter_map(|line| self.judge(&place, line, reads_min)),
                );
            }
        }
        all
    }

    pub(super) fn judged(self, flag: &LiveFlag) -> impl Iterator<Item = &LiveService> {
        flag.services
            .iter()
            .filter(move |line| line.gated && !self.ignored.contains(&line.service))
    }

    fn judge(self, place: &str, line: &LiveService, reads_min: u64) -> Option<Objection> {
        let objection = |what: String, is_final| {
            let text = format!("{place}: {} {what}", line.service);
            Some(Objection { text, is_final })
        };
        if line.not_covered {
            return objection("is not covered".into(), true);
        }
        if line.reads < reads_min {
            return objection(
                format!("gave {} of the {} reads needed", line.reads, reads_min),
                false,
            );
        }
        let moved = line
            .moved_percent
            .filter(|moved| *moved > self.moved_percent_max)?;
        objection(
            format!(
                "has {} of its reads moved; the maximum is {}%",
                percentage(moved),
                self.moved_percent_max
            ),
            true,
        )
    }
}

/// With one decimal. A share that is neither none nor all never reads as one of those.
pub fn percentage(percent: f64) -> String {
    match (percent * 10.0).round() / 10.0 {
        0.0 if percent > 0.0 => "under 0.1%".into(),
        100.0 if percent < 100.0 => "over 99.9%".into(),
        rounded => format!("{rounded}%"),
    }
}
