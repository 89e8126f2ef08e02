//! Finds the flags that are overdue, unused, fully rolled out or withdrawn, across all environments. Pure.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::{CleanupItem, FlagUsage};
use pennon_evaluator::document::{Flag, NEVER};
use pennon_evaluator::{EnvironmentKey, StateKey, StateKind};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;

use crate::managed::Owners;
use crate::present::partial_kill_switches;
use crate::present::words::{label, some_of};
use crate::stored::{self, document, served_policy};

/// Across environments, the first of these that any one of them reports counts.
const STATUSES: [&str; 4] = ["used", "unknown", "new", "unused"];

/// Services named in one piece of advice.
const NAMED_MAX: usize = 10;

/// What a service gets when it reads a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Received {
    Variant,
    /// The flag is hidden from it, has another type or serves null.
    CodeDefault,
    /// It reads all flags at once, so it may not use this one.
    InBulk,
}

/// The usage of one flag in one environment.
pub struct FlagReads {
    pub usage: FlagUsage,
    /// A service whose instances or call sites differ has several entries.
    pub services: BTreeSet<(String, Received)>,
}

/// What a flag has served to everyone, in every environment, for the whole period.
struct Settled {
    variant: String,
    /// Whether that is its off variant everywhere.
    is_withdrawn: bool,
}

/// Selects flags. What is `None` does not restrict.
pub struct FlagFilter {
    pub project: Option<String>,
    pub owner: Option<String>,
}

impl FlagFilter {
    pub fn is_set(&self) -> bool {
        self.project.is_some() || self.owner.is_some()
    }

    pub fn matches(&self, flag: &Flag) -> bool {
        (self.project.is_none() || self.project == flag.project)
            && (self.owner.is_none() || self.owner == flag.owner)
    }
}

/// What is known for one clean-up.
pub struct Survey<'a> {
    pub view: &'a Machine,
    /// By flag. An environment that is missing here may hide any use.
    pub usage: BTreeMap<EnvironmentKey, BTreeMap<String, FlagReads>>,
    /// The environments that were created during the period.
    pub young: BTreeSet<EnvironmentKey>,
    /// `YYYY-MM-DD` in UTC.
    pub today: &'a str,
}

impl Survey<'_> {
    /// The flags that have a reason to be removed, by key. Archived and permanent ones are left out.
    pub fn items(&self, filter: &FlagFilter) -> Vec<CleanupItem> {
        let flags = self.view.objects(Kind::Flag, None, None);
        let items = flags.filter_map(|(id, _)| {
            let flag: Flag = document(self.view, id)?;
            let is_temporary = !flag.archived && flag.remove_by.as_deref() != Some(NEVER);
            (is_temporary && filter.matches(&flag)).then(|| self.item(id.key(), flag))
        });
        items.filter(|item| !item.reasons.is_empty()).collect()
    }

    fn usage_in(&self, environment: &EnvironmentKey, key: &str) -> Option<&FlagUsage> {
        Some(&self.usage.get(environment)?.get(key)?.usage)
    }

    fn item(&self, key: &str, flag: Flag) -> CleanupItem {
        let environments = self.view.environments();
        let reports = Vec::from_iter(environments.map(|one| self.usage_in(one, key)));
        let is_reported = |status: &&str| {
            let mut all = reports.iter();
            all.any(|one| one.map_or("unknown", |one| &one.status) == *status)
        };
        let usage = STATUSES.into_iter().find(is_reported).unwrap_or("unknown");
        let times = reports.iter().flatten();
        let times = times.filter_map(|one| one.last_used_at.clone());
        let services = reports.iter().flatten();
        let services = BTreeSet::from_iter(services.flat_map(|one| one.services.iter().flatten()));
        // An unread flag that is off is simply unused.
        let is_read = matches!(usage, "used" | "unknown");
        let settled = self
            .settled(key, &flag)
            .filter(|one| is_read || !one.is_withdrawn);
        let mut needed_by = Vec::new();
        let mut reasons = Vec::new();
        if flag
            .remove_by
            .as_deref()
            .is_some_and(|day| day < self.today)
        {
            reasons.push("overdue".into());
        }
        if usage == "unused" {
            reasons.push("unused".into());
            needed_by.extend(self.needed_by(key));
        }
        match &settled {
            Some(one) if one.is_withdrawn => reasons.push("withdrawn".into()),
            Some(_) => reasons.push("rolled_out".into()),
            None => {}
        }
        let variant = settled.map(|one| one.variant);
        let advice = self.advice(key, &flag, variant.as_deref());
        build!(CleanupItem {
            key: key.into(),
            project: flag.project,
            owner: flag.owner,
            remove_by: flag.remove_by,
            reasons,
            usage: usage.into(),
            last_used_at: times.max_by_key(|time| time.parse::<jiff::Timestamp>().ok()),
            variant,
            advice,
            can_archive: usage == "unused" && needed_by.is_empty(),
            needed_by: Some(needed_by).filter(|all| !all.is_empty()),
            services: (!services.is_empty()).then(|| services.into_iter().cloned().collect())
        })
    }

    /// A young environment only has to serve the variant now.
    fn settled(&self, key: &str, flag: &Flag) -> Option<Settled> {
        let mut variants = BTreeSet::new();
        let mut is_withdrawn = true;
        let mut is_unlaunched = false;
        let mut has_lasted = false;
        for environment in self.view.environments() {
            let usage = self.usage_in(environment, key)?;
            let object = ObjectId::policy(environment.clone(), key);
            if self.view.pending_on(&object).next().is_some() {
                return None;
            }
            let Some(policy) = served_policy(self.view, &object) else {
                // Its readers get the default in their code, which may be any variant.
                if matches!(usage.status.as_str(), "used" | "unknown") {
                    return None;
                }
                is_unlaunched |= self.is_protected(environment);
                continue;
            };
            let variant = match self.young.contains(environment) {
                true if partial_kill_switches::exceptions(self.view, &object).is_some() => {
                    return None;
                }
                true => policy.single_variant(flag)?,
                false => usage.single_variant.as_deref()?,
            };
            has_lasted |= !self.young.contains(environment);
            let is_off = variant == policy.off(flag);
            // One environment has it off, and another on with the same variant.
            if !variants.is_empty() && is_off != is_withdrawn {
                return None;
            }
            is_withdrawn = is_off;
            variants.insert(variant.to_owned());
        }
        // Keeping the variant in the code would launch it where nobody has decided that.
        if !has_lasted || variants.len() > 1 || is_unlaunched && !is_withdrawn {
            return None;
        }
        Some(Settled {
            variant: variants.pop_first()?,
            is_withdrawn,
        })
    }

    fn is_protected(&self, environment: &EnvironmentKey) -> bool {
        let settings = stored::value(
            self.view,
            &ObjectId::environment_object(environment.shared()),
        );
        settings["protected"] == true || self.view.gate(environment.as_str()).is_some()
    }

    /// One sentence for each group of services that get the same.
    fn advice(&self, key: &str, flag: &Flag, variant: Option<&str>) -> Vec<String> {
        let mut by_service = BTreeMap::<&str, BTreeSet<Received>>::new();
        for reads in self.usage.values().filter_map(|flags| flags.get(key)) {
            for (service, received) in &reads.services {
                by_service.entry(service).or_default().insert(*received);
            }
        }
        let mut groups = BTreeMap::<Vec<Received>, Vec<String>>::new();
        for (service, mut received) in by_service {
            // Its reads by key say more.
            if received.len() > 1 {
                received.remove(&Received::InBulk);
            }
            let group = groups.entry(received.into_iter().collect());
            group.or_default().push(service.into());
        }
        let kept = variant.map(|name| label(Some(flag), name));
        if groups.is_empty() {
            // Its readers send no counts, or read it only as a prerequisite.
            return Vec::from_iter(kept.map(|kept| format!("keep variant {kept} in the code")));
        }
        let sentences = groups.into_iter().map(|(received, services)| {
            let names = some_of(&services, NAMED_MAX);
            match (&received[..], &kept) {
                ([Received::CodeDefault], _) => {
                    format!("keep the default in the code of {names}, which gets no variant")
                }
                ([Received::Variant], Some(kept)) => {
                    format!("keep variant {kept} in the code of {names}")
                }
                ([Received::InBulk], Some(kept)) => {
                    format!(
                        "keep variant {kept} if the code of {names} uses it, \
                         which reads in bulk"
                    )
                }
                (_, Some(kept)) => format!(
                    "check each read in {names}: some get variant {kept}, \
                     and some the default in the code"
                ),
                (_, None) => {
                    format!("settle on one variant, then remove it from the code of {names}")
                }
            }
        });
        sentences.collect()
    }

    /// Its pending changes and running experiments, and the flags that have it as a prerequisite, unless they are archived.
    fn needed_by(&self, key: &str) -> BTreeSet<String> {
        let view = self.view;
        let pending = |object: &ObjectId| {
            Vec::from_iter(
                view.pending_on(object)
                    .map(|(id, _)| format!("pending change {id}")),
            )
        };
        let is_live = |user: &&StateKey| {
            document::<Flag>(view, &ObjectId::flag(user.key())).is_some_and(|flag| !flag.archived)
        };
        let mut found = BTreeSet::from_iter(pending(&ObjectId::flag(key)));
        for environment in view.environments() {
            let object = ObjectId::policy(environment.clone(), key);
            found.extend(pending(&object));
            if let Some(audiences) = partial_kill_switches::exceptions(view, &object) {
                found.insert(format!("a kill switch in {environment} {audiences}"));
            }
            if let Some(policy) = served_policy(view, &object) {
                let owners = Owners::of(view, &object, &policy.rules).0;
                found.extend(
                    owners
                        .iter()
                        .map(|owner| format!("{owner} in {environment}")),
                );
            }
            if let Ok(state) = StateKey::new(StateKind::Flag, key) {
                let users = view.users_of(environment, &state).filter(is_live);
                found.extend(users.map(|user| format!("flag {} in {environment}", user.key())));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use pennon_evaluator::Version;
    use pennon_raft_store::command::ClusterId;
    use pennon_raft_store::machine::{Object, SnapshotRecord};
    use serde_json::{Value, json};

    use super::*;

    const ENVIRONMENTS: [&str; 2] = ["production", "staging"];

    /// The item of a flag with this status and single variant in each environment.
    fn judged(remove_by: &str, reports: [(&str, Option<&str>); 2]) -> CleanupItem {
        let mut view = Machine::new(ClusterId::new(1));
        let mut load = |id: ObjectId, value: Value| {
            let object = Object {
                version: Version::ZERO,
                updated_ms: 0,
                updated_by: "test".into(),
                value: value.to_string().into(),
            };
            view.load(SnapshotRecord::Object(id, object));
        };
        let mut usage = BTreeMap::new();
        for (name, (status, variant)) in ENVIRONMENTS.into_iter().zip(reports) {
            let environment: EnvironmentKey = name.parse().unwrap();
            load(ObjectId::environment_object(name), json!({}));
            if let Some(variant) = variant {
                let policy = json!({"enabled": true, "default": {"variant": variant}});
                load(ObjectId::policy(environment.clone(), "f"), policy);
            }
            let report = build!(FlagUsage {
                status: status.into(),
                single_variant: variant.map(Into::into)
            });
            let reads = FlagReads {
                usage: report,
                services: BTreeSet::new(),
            };
            usage.insert(environment, BTreeMap::from([("f".to_owned(), reads)]));
        }
        let survey = Survey {
            view: &view,
            usage,
            young: BTreeSet::new(),
            today: "2027-03-31",
        };
        let flag = build!(Flag {
            off_variant: "off".into(),
            remove_by: Some(remove_by.into())
        });
        survey.item("f", flag)
    }

    #[test]
    fn only_a_flag_that_is_unused_everywhere_can_be_archived() {
        for (other, expected) in STATUSES.map(|status| (status, status == "unused")) {
            for statuses in [["unused", other], [other, "unused"]] {
                let item = judged("2020-01-01", statuses.map(|status| (status, None)));
                assert_eq!(item.usage, other);
                assert_eq!(item.can_archive, expected, "{statuses:?}");
                assert_eq!(item.reasons.contains(&"unused".into()), expected);
            }
        }
    }

    #[test]
    fn a_flag_is_rolled_out_once_every_environment_serves_the_same_treatment() {
        for (variants, expected) in [
            ([Some("on"), Some("on")], Some("on")),
            ([None, Some("on")], None),
            ([Some("on"), None], None),
            ([Some("on"), Some("blue")], None),
            ([Some("on"), Some("off")], None),
        ] {
            let item = judged("2030-01-01", variants.map(|variant| ("used", variant)));
            assert_eq!(item.variant.as_deref(), expected, "{variants:?}");
            assert_eq!(item.reasons == ["rolled_out"], expected.is_some());
        }
    }

    #[test]
    fn a_flag_is_overdue_from_the_day_after_its_date() {
        assert!(judged("2027-03-31", [("used", None); 2]).reasons.is_empty());
        assert_eq!(
            judged("2027-03-30", [("used", None); 2]).reasons,
            ["overdue"]
        );
    }
}
