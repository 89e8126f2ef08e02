//! Compares what the real evaluator serves with the record.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::LazyLock;

use pennon_evaluator::{Snapshot, Subject};
use pennon_raft_store::command::ObjectId;
use xxhash_rust::xxh3::xxh3_64;

use super::commands::{COPY, CUSTOMERS, VARIANTS};
use super::record::{Asked, Shares, Stage, only};
use super::{Audience, Command, Journey, Stop, Variant, Wish};
use crate::edits::journey::world::{ENVIRONMENTS, FLAG};
use crate::splits::shared_attribute;

const GROUP_SIZE: usize = 500;

/// Subjects with the same attributes.
struct Group {
    country: &'static str,
    plan: &'static str,
    customer: Option<usize>,
    subjects: Vec<Subject>,
}

static GROUPS: LazyLock<Vec<Group>> = LazyLock::new(|| {
    let group = |country: &'static str, plan: &'static str, customer: Option<usize>| {
        let keys = match customer {
            Some(at) => vec![CUSTOMERS[at].to_owned()],
            None => Vec::from_iter((0..GROUP_SIZE).map(|n| format!("user-{n}"))),
        };
        let subject = |key: String| {
            Subject::new(key.clone())
                .with("org", format!("org of {key}"))
                .with("country", country)
                .with("plan", plan)
        };
        let subjects = keys.into_iter().map(subject).collect();
        Group {
            country,
            plan,
            customer,
            subjects,
        }
    };
    vec![
        group("US", "free", None),
        group("DE", "free", None),
        group("US", "pro", None),
        group("DE", "pro", None),
        // Only widened rules match these.
        group("AT", "team", None),
        group("DE", "free", Some(0)),
        group("US", "free", Some(1)),
    ]
});

impl Group {
    fn is_in(&self, audience: Audience, is_wide: bool) -> bool {
        match audience {
            Audience::Germany => self.country == "DE" || is_wide && self.country == "AT",
            Audience::Pro => self.plan == "pro" || is_wide && self.plan == "team",
        }
    }

    fn expected(&self, asked: &Asked, variants: usize) -> Shares {
        if !asked.is_on || asked.has_prerequisite && self.country != "DE" {
            return only(Variant::Off);
        }
        if let Some(variant) = self.customer.and_then(|at| asked.targets[at]) {
            return only(variant);
        }
        if let Some(rule) = asked
            .rules
            .iter()
            .find(|rule| self.is_in(rule.audience, rule.is_wide))
        {
            return rule.shares;
        }
        let traffic = f64::from(asked.experiment.unwrap_or(0));
        let mut shares = asked.default;
        for share in &mut shares[..variants] {
            *share = *share * (100.0 - traffic) / 100.0 + traffic / variants as f64;
        }
        shares
    }
}

/// By group and subject, the index of its variant. The default in the code counts as the off variant.
type Results = Rc<Vec<Vec<u8>>>;

fn results(journey: &Journey, flag: &str) -> Results {
    thread_local!(static KNOWN: RefCell<HashMap<u64, Results>> = RefCell::default());
    let machine = &journey.cluster.world.machine;
    let environment = ENVIRONMENTS[journey.record.here].parse().unwrap();
    let evaluate = || {
        let snapshot = Snapshot::load(&machine.config_snapshot(&environment).unwrap()).unwrap();
        let variant = |subject| {
            let name = snapshot.evaluate(flag, subject).variant.unwrap_or("off");
            VARIANTS.iter().position(|one| *one == name).unwrap() as u8
        };
        Rc::new(Vec::from_iter(
            GROUPS
                .iter()
                .map(|group| group.subjects.iter().map(variant).collect()),
        ))
    };
    let text = machine.served_policy(&ObjectId::policy(environment.clone(), flag));
    let key = xxh3_64(format!("{flag} {}", text.unwrap_or_default()).as_bytes());
    KNOWN.with_borrow_mut(|known| known.entry(key).or_insert_with(evaluate).clone())
}

pub(super) fn check(command: Command, before: &Journey, after: &Journey) -> Result<(), Stop> {
    let now = after.record.now();
    if command == Command::Duplicate && now.stage != Stage::Missing {
        let copy = Asked {
            is_on: true,
            ..now.copied()
        };
        return check_shares(after, COPY, &copy);
    }
    check_shares(after, FLAG, &now.served())?;
    if command == Command::Keep && results(before, FLAG) != results(after, FLAG) {
        return Err(Stop::Violation(
            "E2: keeping a rollout moved subjects".into(),
        ));
    }
    check_attribute(command, before, after)?;
    check_raise(command, before, after)
}

/// Changing a percentage never makes a flag forget what it splits by, and at 100% the attribute does not matter.
fn check_attribute(command: Command, before: &Journey, after: &Journey) -> Result<(), Stop> {
    let environment = ENVIRONMENTS[after.record.here];
    let attribute =
        |journey: &Journey| shared_attribute(&journey.cluster.world.policy(environment)?);
    let changes_share = matches!(
        command,
        Command::Edit(Wish::Percent(..) | Wish::AddRule(..))
            | Command::StartRollout(_)
            | Command::Advance
            | Command::Keep
    );
    if changes_share && attribute(before).is_some() && attribute(after) != attribute(before) {
        return Err(Stop::Violation(
            "E2: the flag forgot what it splits by".into(),
        ));
    }
    let expected = GROUPS[0].expected(&after.record.now().served(), after.record.variants);
    let Some(only) = expected.iter().position(|share| *share == 100.0) else {
        return Ok(());
    };
    // These subjects have no attributes.
    if after.record.bucket_by.is_some() {
        let results = after.cluster.world.results(environment);
        let got = results["anonymous-0"].as_deref().unwrap_or("off");
        if got != VARIANTS[only] {
            return Err(Stop::Violation(format!(
                "E1: without an org, {got} instead of {expected:?}"
            )));
        }
    }
    Ok(())
}

/// A share of none or all is exact. Any other may be off by four standard deviations, which is at most 9 points.
fn check_shares(journey: &Journey, flag: &str, asked: &Asked) -> Result<(), Stop> {
    for (group, got) in GROUPS.iter().zip(results(journey, flag).iter()) {
        let mut counts = [0.0; 3];
        got.iter()
            .for_each(|variant| counts[usize::from(*variant)] += 1.0);
        let size = got.len() as f64;
        let served = counts.map(|count| 100.0 * count / size);
        let expected = group.expected(asked, journey.record.variants);
        let is_close = |(served, share): (&f64, f64)| match group.customer {
            Some(_) => share > 0.0 || *served == 0.0,
            None => {
                (served - share).abs() <= 4.0 * (share * (100.0 - share) / size).abs().sqrt() + 1e-6
            }
        };
        if !served.iter().zip(expected).all(is_close) {
            let Group {
                country,
                plan,
                customer,
                ..
            } = group;
            return Err(Stop::Violation(format!(
                "E1: {country} {plan} {customer:?} gets {served:?} instead of {expected:?}"
            )));
        }
    }
    Ok(())
}

/// Where a percentage is set, nobody loses a variant whose share does not fall. With two variants, that also holds for
/// subjects that move from one split to another.
fn check_raise(command: Command, before: &Journey, after: &Journey) -> Result<(), Stop> {
    let variants = after.record.variants;
    let [old, new] = [before, after].map(|journey| journey.record.now().served());
    if old.experiment.or(new.experiment).is_some() || command == Command::SwitchEnvironment {
        return Ok(());
    }
    let has_one_order = variants == 2 && !after.record.has_several_salts();
    let [was, is] = [before, after].map(|journey| results(journey, FLAG));
    for (at, group) in GROUPS.iter().enumerate() {
        let is_in_both = group.is_in(Audience::Germany, true) && group.is_in(Audience::Pro, true);
        let has_rule = |asked: &Asked| {
            asked
                .rules
                .iter()
                .any(|rule| group.is_in(rule.audience, false))
        };
        let sets_share = match command {
            Command::Edit(Wish::Percent(..)) | Command::StartRollout(_) | Command::Advance => true,
            Command::Edit(Wish::AddRule(..)) | Command::CopyRule(_) => !is_in_both,
            Command::Promote => !is_in_both && (has_rule(&new) || !has_rule(&old)),
            _ => false,
        };
        let [old, new] = [&old, &new].map(|asked| group.expected(asked, variants));
        let loses =
            |(was, is): (&u8, &u8)| was != is && new[usize::from(*was)] >= old[usize::from(*was)];
        if (sets_share || has_one_order) && was[at].iter().zip(&is[at]).any(loses) {
            return Err(Stop::Violation(format!(
                "E2: from {old:?} to {new:?}, {} {} lost a variant whose share did not fall",
                group.country, group.plan
            )));
        }
    }
    Ok(())
}
