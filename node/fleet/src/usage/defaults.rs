//! The defaults that services pass when they read a boolean flag, and what they get once it is gone.

use std::collections::{BTreeMap, BTreeSet};

use pennon_editing::present::words::some_of;
use pennon_editing::stored;
use pennon_evaluator::EnvironmentKey;
use pennon_evaluator::document::Flag;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::machine::Machine;

use super::Summary;
use crate::usage_ledger::{HOUR_MS, ReadResult, Series};

/// What a service has reported within this time before its latest report of a flag still holds. Anything older is
/// taken to be of code that a deployment has replaced.
const CURRENT_MS: u64 = HOUR_MS;
const NAMED_MAX: usize = 5;

/// By service. One with both values has reads that differ.
pub type Defaults<'a> = BTreeMap<&'a str, BTreeSet<bool>>;

/// The series that counts the default of a read beside its result.
pub fn default_series<'a>(
    view: &Machine,
    read: &Series<&'a str>,
    default: Option<bool>,
) -> Option<Series<&'a str>> {
    // The previous release could not read a ledger with this result.
    let is_storable = view.level() >= FEATURE_LEVEL;
    // A key that does not exist has no review, and would use up the room for unknown keys twice as fast.
    let exists = match read.result {
        ReadResult::Variant | ReadResult::Default => true,
        ReadResult::NotFound => view.object(&ObjectId::flag(read.flag)).is_some(),
        _ => false,
    };
    if !is_storable || !exists {
        return None;
    }
    Some(Series {
        flag: read.flag,
        result: ReadResult::CallerDefault,
        name: if default? { "true" } else { "false" },
    })
}

impl Summary {
    pub fn defaults(&self, flag: &str) -> Defaults<'_> {
        self.current_values(flag, ReadResult::CallerDefault, |name| name.parse().ok())
    }

    /// The flags whose readers do not all have one default.
    pub fn differing_defaults(&self) -> BTreeMap<&str, Defaults<'_>> {
        let series = self.totals.keys();
        let series = series.filter(|one| one.result == ReadResult::CallerDefault);
        let flags = BTreeSet::from_iter(series.map(|one| one.flag.as_str()));
        let mut all =
            BTreeMap::from_iter(flags.into_iter().map(|flag| (flag, self.defaults(flag))));
        all.retain(|_, defaults| BTreeSet::from_iter(defaults.values().flatten()).len() > 1);
        all
    }

    /// What happens to these services if they lose a flag: `web goes from true to false`. `None` if none has a known default.
    pub fn fallbacks<'s>(
        &self,
        view: &Machine,
        environment: &EnvironmentKey,
        flag: &str,
        services: impl Iterator<Item = &'s str>,
    ) -> Option<String> {
        let definition: Flag = stored::document(view, &ObjectId::flag(flag))?;
        let policy = stored::served_policy(view, &ObjectId::policy(environment.clone(), flag))?;
        let value_of = |variant: &str| definition.variants.get(variant)?.as_bool();
        let defaults = self.defaults(flag);
        let received = self.current_values(flag, ReadResult::Variant, value_of);
        // The counts can predate a kill switch or a launch, so they only decide for a flag that serves several variants.
        let single = policy.single_variant(&definition);
        let single = single.map(|variant| BTreeSet::from_iter(value_of(variant)));

        let mut changing = Vec::new();
        let mut keeping = Vec::new();
        let mut unknown = Vec::new();
        for service in services {
            let Some(defaults) = defaults.get(service) else {
                unknown.push(service.to_owned());
                continue;
            };
            // One that has received no variant lately has its default already.
            let gets = received.get(service);
            let gets = gets.map(|received| single.as_ref().unwrap_or(received));
            match Vec::from_iter(defaults.iter().copied())[..] {
                [default] if gets.is_some_and(|gets| gets.contains(&!default)) => {
                    let is_partial = gets.is_some_and(|gets| gets.contains(&default));
                    let whom = if is_partial { " for some subjects" } else { "" };
                    changing.push(format!(
                        "{service} goes from {} to {default}{whom}",
                        !default
                    ));
                }
                [default] => keeping.push(format!("{service} keeps {default}")),
                _ => changing.push(format!(
                    "{service} gets true in some reads and false in others"
                )),
            }
        }
        let mut parts = [changing, keeping].concat();
        if parts.is_empty() {
            return None;
        }
        if !unknown.is_empty() {
            let names = some_of(&unknown, NAMED_MAX);
            parts.push(format!("the default in the code of {names} is unknown"));
        }
        Some(some_of(&parts, 2 * NAMED_MAX))
    }

    /// By service, the values that its latest counts of one result stand for.
    fn current_values(
        &self,
        flag: &str,
        result: ReadResult,
        value_of: impl Fn(&str) -> Option<bool>,
    ) -> Defaults<'_> {
        // A rollback to a client that sends no default must end the last one that was known.
        let readers = self.readers(flag);
        let mut values = Defaults::new();
        for (series, services) in self.series_of(flag).filter(|(one, _)| one.result == result) {
            for (service, total) in services {
                let latest_ms = readers.get(service.as_str()).map_or(0, |one| one.last_ms);
                if total.last_ms + CURRENT_MS >= latest_ms
                    && let Some(value) = value_of(&series.name)
                {
                    values.entry(service).or_default().insert(value);
                }
            }
        }
        values
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::usage_ledger::Total;

    #[test]
    fn a_default_ends_an_hour_before_the_latest_read_of_its_service() {
        let mut summary = Summary::default();
        let mut count = |result, name: &str, at_ms| {
            let series = Series {
                flag: "f",
                result,
                name,
            };
            let services = summary.totals.entry(series.convert()).or_default();
            services.insert("web".into(), Total::at(at_ms, 1));
            summary.defaults("f").remove("web")
        };
        count(ReadResult::CallerDefault, "true", 0);
        let both = count(ReadResult::CallerDefault, "false", HOUR_MS);
        assert_eq!(both, Some([false, true].into()));
        let later = count(ReadResult::Variant, "on", HOUR_MS + 1);
        assert_eq!(later, Some([false].into()));
        assert_eq!(count(ReadResult::Variant, "on", 3 * HOUR_MS), None);
    }
}
