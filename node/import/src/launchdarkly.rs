//! LaunchDarkly's SDK payload. The user context is the subject; other kinds are dotted attributes.

pub(super) mod forms;

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::{Op, SUBJECT_KEY, Scheme, document};
use serde::Deserialize;
use serde_json::{Value, json};

use self::forms::{Payload, TWICE, USE_PAYLOAD};
use super::condition::{Condition, accepts};
use super::dropped::{Dropped, Known, named};
use super::{
    CALLER_DEFAULT, ReadError, Sdk, TOO_LARGE, Translated, Translation, bucketing, list, read,
    variant,
};

const BUCKETS: u64 = 100_000;

const CLAUSE_FIELDS: &str = "_id contextKind attribute op values negate";
const ROLLOUT_FIELDS: &str = "kind contextKind bucketBy seed variations";
const FLAG_FIELDS: &Known = &[
    (
        "",
        "key on salt offVariation prerequisites targets contextTargets rules fallthrough variations \
         name description tags clientSide clientSideAvailability includeInSnippet deleted sel version \
         kind creationDate lastModified defaults _version _links _site _summary _access \
         _environmentName _maintainer _maintainerTeam",
    ),
    ("rules", "id _id ref clauses variation rollout"),
    ("rules.clauses", CLAUSE_FIELDS),
    ("rules.rollout", ROLLOUT_FIELDS),
    ("fallthrough", "variation rollout"),
    ("fallthrough.rollout", ROLLOUT_FIELDS),
];
const SEGMENT_FIELDS: &Known = &[
    (
        "",
        "key salt included excluded includedContexts excludedContexts rules unbounded \
         unboundedContextKind generation version",
    ),
    ("rules", "id clauses weight bucketBy rolloutContextKind"),
    ("rules.clauses", CLAUSE_FIELDS),
];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Flag {
    on: bool,
    salt: String,
    off_variation: Option<i64>,
    prerequisites: Vec<Prerequisite>,
    targets: Vec<Target>,
    context_targets: Vec<Target>,
    rules: Vec<Rule>,
    fallthrough: Rule,
    client_side: bool,
    client_side_availability: Option<Availability>,
    // Only the REST API has these.
    name: String,
    description: String,
    tags: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Availability {
    using_environment_id: bool,
}

impl Flag {
    /// `clientSideAvailability` replaces `clientSide`. Without either, browsers do not get the flag.
    fn is_server_only(&self) -> bool {
        let availability = self.client_side_availability.as_ref();
        !availability.map_or(self.client_side, |one| one.using_environment_id)
    }

    fn description(&self, key: &str) -> String {
        let name = if self.name == key { "" } else { &self.name };
        match (name, self.description.as_str()) {
            ("", text) | (text, "") => text.into(),
            (name, text) => format!("{name}: {text}"),
        }
    }
}

#[derive(Deserialize)]
struct Prerequisite {
    key: String,
    variation: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Target {
    context_kind: String,
    variation: Option<i64>,
    values: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    clauses: Vec<Clause>,
    variation: Option<i64>,
    rollout: Rollout,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Clause {
    context_kind: String,
    attribute: String,
    op: String,
    values: Vec<Value>,
    negate: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rollout {
    kind: String,
    context_kind: String,
    bucket_by: Option<String>,
    seed: Option<i64>,
    variations: Vec<Share>,
}

#[derive(Deserialize)]
struct Share {
    variation: i64,
    weight: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Segment {
    salt: String,
    unbounded: bool,
    included: BTreeSet<String>,
    excluded: BTreeSet<String>,
    included_contexts: Vec<Target>,
    excluded_contexts: Vec<Target>,
    rules: Vec<SegmentRule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SegmentRule {
    clauses: Vec<Clause>,
    weight: Option<u64>,
    bucket_by: Option<String>,
    rollout_context_kind: String,
}

pub(super) fn translate(
    documents: &[Value],
    sdks: &[Sdk],
    environment: Option<&str>,
) -> Result<Translation, ReadError> {
    let mut out = Translation::default();
    let payload = &forms::read(documents, environment, &mut out)?;
    let names = &payload
        .flags
        .iter()
        .map(|(key, flag)| (key.as_str(), variant_names(&flag["variations"])))
        .collect();
    let translator = |key| Translator {
        payload,
        names,
        key,
        is_python: sdks.contains(&Sdk::Python),
        out: Translated::new(false),
    };
    let mut dropped = Dropped::default();
    for (key, flag) in &payload.flags {
        if !is_live(flag) {
            out.removed.insert(key.clone());
            continue;
        }
        let is_ambiguous = payload.refused.get(key).is_some_and(|why| why == TWICE);
        if !is_ambiguous
            && flag.is_object()
            && matches!(flag["on"], Value::Bool(false) | Value::Null)
        {
            out.off.insert(key.clone());
        }
        let for_browsers = flag.pointer("/clientSideAvailability/usingEnvironmentId");
        if for_browsers.unwrap_or(&flag["clientSide"]) == false {
            out.server_only.insert(key.clone());
        }
        let translated = match payload.refused.get(key) {
            Some(why) => Err(why.clone()),
            None => {
                dropped.search(key, flag, FLAG_FIELDS);
                read(flag).and_then(|flag| translator(key).flag(&flag))
            }
        };
        out.flags.insert(key.clone(), translated);
    }
    for (key, segment) in payload.segments.iter().filter(|(_, one)| is_live(one)) {
        dropped.search(&format!("segment {key}"), segment, SEGMENT_FIELDS);
        let translated = match payload.ambiguous_segments.contains(key) {
            true => Err(TWICE.into()),
            false => read(segment).and_then(|segment| translator(key).segment(&segment)),
        };
        out.segments.insert(key.clone(), translated);
    }
    let visibility = visibility_notes(payload, &out);
    out.notes.extend(dropped.notes().chain(visibility));
    Ok(out)
}

fn visibility_notes(payload: &Payload, out: &Translation) -> Vec<String> {
    let is_server_only = |one: &Translated| one.flag.as_ref().is_some_and(|flag| flag.server_only);
    let hidden = out
        .flags
        .iter()
        .filter(|(_, one)| one.as_ref().is_ok_and(is_server_only));
    let (mobile, server): (BTreeSet<_>, _) = hidden
        .map(|(key, _)| key.clone())
        .partition(|key| payload.flags[key]["clientSideAvailability"]["usingMobileKey"] == true);
    let mut notes = Vec::new();
    if !server.is_empty() {
        notes.push(format!(
            "server-only, as in LaunchDarkly: {}",
            named(&server)
        ));
    }
    if !mobile.is_empty() {
        notes.push(format!(
            "server-only, because LaunchDarkly gives them to mobile apps but not to browsers: {}",
            named(&mobile)
        ));
    }
    notes
}

/// Names each variation after its value where that is readable and unique.
fn variant_names(variations: &Value) -> Vec<String> {
    let word = |value: &Value| match value {
        Value::Bool(on) => if *on { "on" } else { "off" }.into(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let words: Vec<String> = list(variations).map(word).collect();
    let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
    for word in &words {
        *uses.entry(word).or_default() += 1;
    }
    let name = |(index, word): (usize, &String)| {
        let is_plain = (1..=40).contains(&word.len())
            && word
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        let is_unique =
            uses[word.as_str()] == 1 && word != CALLER_DEFAULT && !word.starts_with("variation-");
        if is_plain && is_unique {
            word.clone()
        } else {
            format!("variation-{index}")
        }
    };
    words.iter().enumerate().map(name).collect()
}

fn is_live(object: &Value) -> bool {
    !object.is_null() && object["deleted"] != true
}

struct Translator<'a> {
    payload: &'a Payload,
    /// The variant names of each flag.
    names: &'a BTreeMap<&'a str, Vec<String>>,
    key: &'a String,
    is_python: bool,
    out: Translated,
}

impl Translator<'_> {
    /// An invalid variation gives the caller's default.
    fn name(&self, flag: &str, index: Option<i64>) -> String {
        let name = index.and_then(|index| self.names.get(flag)?.get(usize::try_from(index).ok()?));
        name.map_or(CALLER_DEFAULT, String::as_str).into()
    }

    /// Whether a flag or segment exists. That is unknown if a part of a project does not mention it.
    fn exists(&self, kind: &str, key: &str, object: Option<&Value>) -> Result<bool, String> {
        match object {
            None if !self.payload.is_whole => {
                Err(format!("the file lacks the {kind} {key}; {USE_PAYLOAD}"))
            }
            _ => Ok(object.is_some_and(is_live)),
        }
    }

    fn flag(mut self, flag: &Flag) -> Result<Translated, String> {
        self.out.policy.enabled = flag.on;
        let off = self.name(self.key, flag.off_variation);
        for Prerequisite { key, variation } in &flag.prerequisites {
            let name = self.name(key, Some(*variation));
            match self.exists("prerequisite", key, self.payload.flags.get(key))?
                && name != CALLER_DEFAULT
            {
                true => self.out.require(key, vec![name], false)?,
                false => {
                    self.out.notes.insert(format!(
                        "always off, and imported without its rules: the prerequisite {key} can \
                         never hold"
                    ));
                    self.out.rule(true.into(), &variant(&off));
                }
            }
        }
        self.targets(flag);
        for rule in flag.rules.iter().chain([&flag.fallthrough]) {
            let when = self.clauses(&rule.clauses)?;
            match rule.variation.is_some() || rule.rollout.variations.is_empty() {
                true => self
                    .out
                    .rule(when, &variant(&self.name(self.key, rule.variation))),
                false => self.rollout(when, &rule.rollout, &flag.salt)?,
            }
        }
        let values = self.payload.flags[self.key]["variations"]
            .as_array()
            .ok_or("malformed: no variations")?;
        self.out.define(
            values
                .iter()
                .zip(0..)
                .map(|(value, at)| (self.name(self.key, Some(at)), value.clone()))
                .collect(),
            &off,
            Some(&flag.description(self.key)),
        );
        if let Some(defined) = &mut self.out.flag {
            defined.server_only = flag.is_server_only();
            defined.tags.clone_from(&flag.tags);
        }
        Ok(self.out)
    }

    /// Users are individual targets, unless a target of another kind precedes them.
    fn targets(&mut self, flag: &Flag) {
        let mut seen = BTreeSet::from([""]);
        for target in if flag.context_targets.is_empty() {
            &flag.targets
        } else {
            &flag.context_targets
        } {
            let (key, name) = (
                key_of(&target.context_kind),
                self.name(self.key, target.variation),
            );
            // In contextTargets, a user entry only gives the order.
            let listed = match key == SUBJECT_KEY && !flag.context_targets.is_empty() {
                true => flag
                    .targets
                    .iter()
                    .find(|one| one.variation == target.variation),
                false => Some(target),
            };
            let values: Vec<_> = listed
                .into_iter()
                .flat_map(|one| &one.values)
                .filter(|value| key != SUBJECT_KEY || seen.insert(value.as_str()))
                .collect();
            match key == SUBJECT_KEY && self.out.policy.rules.is_empty() && !self.out.is_complete {
                _ if values.is_empty() => {}
                true => self.out.policy.targets.push(pennon_evaluator::Target {
                    variant: name,
                    subjects: values.into_iter().cloned().collect(),
                }),
                false => self.out.rule(
                    Condition::test(&key, Op::In, json!(values), &[]),
                    &variant(&name),
                ),
            }
        }
    }

    fn rollout(&mut self, when: Condition, rollout: &Rollout, salt: &str) -> Result<(), String> {
        let is_experiment = rollout.kind == "experiment";
        if is_experiment {
            let note = "an experiment is imported as a rollout with the same assignment, without \
                        its metrics";
            self.out.notes.insert(note.into());
        }
        // The last variation gets the remaining buckets.
        let (mut left, mut shares) = (BUCKETS, Vec::new());
        for (at, share) in rollout.variations.iter().enumerate() {
            let weight = if at + 1 == rollout.variations.len() {
                left
            } else {
                share.weight.min(left)
            };
            left -= weight;
            shares.push((self.name(self.key, Some(share.variation)), weight));
        }
        if let (true, Some((first, 0))) = (self.is_python, shares.first()) {
            self.out.rule(
                when.clone()
                    .and(Condition::exists(&key_of(&rollout.context_kind)).not()?)?,
                &variant(first),
            );
        }
        let by = attribute(
            &rollout.context_kind,
            rollout
                .bucket_by
                .as_deref()
                .filter(|by| !is_experiment && !by.is_empty())
                .unwrap_or("key"),
        )?;
        let salt = rollout.seed.map_or_else(
            || format!("{}.{salt}.", self.key),
            |seed| format!("{seed}."),
        );
        let first = shares
            .iter()
            .find(|share| share.1 > 0)
            .map(|share| &share.0);
        let bucketing = bucketing(Scheme::LaunchDarkly, salt, vec![by]);
        self.out
            .rule(when, &super::rollout(bucketing, &shares, first.cloned()));
        Ok(())
    }

    fn segment(mut self, segment: &Segment) -> Result<Translated, String> {
        if segment.unbounded {
            return Err("the members of a big segment are not in the file".into());
        }
        let listed = |target: &Target| {
            Condition::test(
                &key_of(&target.context_kind),
                Op::In,
                json!(target.values),
                &[],
            )
        };
        let excluded: Vec<_> = segment
            .excluded
            .difference(&segment.included)
            .filter(|key| !key.is_empty())
            .collect();
        self.out.segment.included = segment
            .included
            .iter()
            .filter(|key| !key.is_empty())
            .cloned()
            .collect();
        // Any inclusion wins over any exclusion.
        let mut eligible = Condition::from(true);
        match segment.included_contexts.is_empty() || excluded.is_empty() {
            true => self.out.segment.excluded = excluded.into_iter().cloned().collect(),
            false => eligible = Condition::test(SUBJECT_KEY, Op::In, json!(excluded), &[]).not()?,
        }
        for target in &segment.included_contexts {
            self.out.segment_rule(listed(target), None);
        }
        for target in &segment.excluded_contexts {
            eligible = eligible.and(listed(target).not()?)?;
        }
        for rule in &segment.rules {
            if self.out.is_too_large() {
                return Err(TOO_LARGE.into());
            }
            let (when, kind) = (
                eligible.clone().and(self.clauses(&rule.clauses)?)?,
                &rule.rollout_context_kind,
            );
            if self.is_python && rule.weight == Some(0) {
                self.out.segment_rule(
                    when.clone().and(Condition::exists(&key_of(kind)).not()?)?,
                    None,
                );
            }
            let by = attribute(
                kind,
                rule.bucket_by
                    .as_deref()
                    .filter(|by| !by.is_empty())
                    .unwrap_or("key"),
            )?;
            let salt = format!("{}.{}.", self.key, segment.salt);
            let share = rule.weight.map(|weight| {
                build!(document::Share {
                    bucketing: bucketing(Scheme::LaunchDarkly, salt, vec![by]),
                    if_missing: weight > 0,
                    share: weight.min(BUCKETS) as u32,
                    of: BUCKETS as u32
                })
            });
            self.out.segment_rule(when, share.as_ref());
        }
        Ok(self.out)
    }

    fn clauses(&mut self, clauses: &[Clause]) -> Result<Condition, String> {
        clauses
            .iter()
            .try_fold(Condition::from(true), |all, clause| {
                all.and(self.clause(clause)?)
            })
    }

    fn clause(&mut self, clause: &Clause) -> Result<Condition, String> {
        let op = match clause.op.as_str() {
            "segmentMatch" => {
                let mut keys = Vec::new();
                for key in clause.values.iter().filter_map(Value::as_str) {
                    if self.exists("segment", key, self.payload.segments.get(key))? {
                        keys.push(key);
                    } else {
                        let note =
                            format!("the segment {key} does not exist, so it matches nobody");
                        self.out.notes.insert(note);
                    }
                }
                let within = Condition::in_segment(&keys);
                return if clause.negate {
                    within.not()
                } else {
                    Ok(within)
                };
            }
            "in" => Op::In,
            "contains" => Op::Contains,
            "matches" => Op::Matches,
            "before" => Op::Before,
            "after" => Op::After,
            "startsWith" => Op::StartsWith,
            "endsWith" => Op::EndsWith,
            "lessThan" => Op::Lt,
            "lessThanOrEqual" => Op::Lte,
            "greaterThan" => Op::Gt,
            "greaterThanOrEqual" => Op::Gte,
            "semVerEqual" => Op::SemverEq,
            "semVerLessThan" => Op::SemverLt,
            "semVerGreaterThan" => Op::SemverGt,
            other => return Err(format!("unknown operator {other:?}")),
        };
        let name = match attribute(&clause.context_kind, &clause.attribute)? {
            _ if matches!(clause.attribute.as_str(), "kind" | "/kind") => "kind".into(),
            name => name,
        };
        if name == "kind" || name.rsplit('.').next() == Some("anonymous") {
            self.out.notes.insert(format!(
                "always pass the attribute {name}, which LaunchDarkly's SDKs fill in"
            ));
        }
        let is_version = op.is_semver();
        // A value of the wrong type or syntax never matches.
        let values = clause.values.iter().filter_map(|value| match (op, value) {
            (_, Value::Null) => None,
            (Op::In, _) | (Op::Lt | Op::Lte | Op::Gt | Op::Gte, Value::Number(_)) => {
                Some(value.clone())
            }
            (Op::Matches, Value::String(source)) => Some(self.out.pattern(source).into()),
            (_, Value::String(text)) if is_version && text.starts_with(['v', 'V']) => None,
            _ => accepts(op, value).then(|| value.clone()),
        });
        let mut test = Condition::test(&name, op, values.collect(), &[]);
        if is_version {
            test =
                test.and(Condition::test(&name, Op::StartsWith, json!(["v", "V"]), &[]).negate()?)?;
        }
        match (clause.negate, name.as_str()) {
            (false, _) => Ok(test),
            (true, SUBJECT_KEY) => test.negate()?.and(Condition::exists(&name)),
            (true, _) => test.negate(),
        }
    }
}

fn key_of(kind: &str) -> String {
    if matches!(kind, "" | "user") {
        SUBJECT_KEY.into()
    } else {
        format!("{kind}.key")
    }
}

/// With a context kind, a name that starts with a slash is a path.
fn attribute(kind: &str, reference: &str) -> Result<String, String> {
    let parts: Vec<String> = match reference.strip_prefix('/').filter(|_| !kind.is_empty()) {
        None => vec![reference.into()],
        Some(path) if path.replace("~0", "_").replace("~1", "_").contains('~') => {
            vec![String::new()]
        }
        Some(path) => path
            .split('/')
            .map(|part| part.replace("~1", "/").replace("~0", "~"))
            .collect(),
    };
    match (kind, parts.join(".")) {
        _ if parts.iter().any(String::is_empty) => {
            Err(format!("malformed: attribute reference {reference:?}"))
        }
        (_, name) if name == "key" => Ok(key_of(kind)),
        ("" | "user", name) => super::attribute(name),
        (_, name) => Ok(format!("{kind}.{name}")),
    }
}
