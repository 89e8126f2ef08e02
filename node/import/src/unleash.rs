//! Unleash's client API. A feature becomes a boolean flag, and a second flag `NAME/variant` if it has variants.

pub(super) mod forms;

use pennon_evaluator::document::{Bucketing, Share};
use pennon_evaluator::{NOW, Op, SUBJECT_KEY, Scheme, check_project_name};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use self::forms::{State, USE_CLIENT_API};
use super::condition::{Condition, Matching, accepts};
use super::dropped::{Dropped, Known};
use super::{
    Objects, ReadError, Sdk, Translated, Translation, bucketing, list, read, rollout, variant,
};

const DISABLED: &str = "disabled";
/// Unleash reads only versions with three numbers and no prefix.
const FULL_VERSION: &str = r"^\d+\.\d+\.\d";

const CONSTRAINT_FIELDS: &str = "contextName operator values value inverted caseInsensitive";
const VARIANT_FIELDS: &str = "name weight weightType stickiness payload overrides";
const FEATURE_FIELDS: &Known = &[
    (
        "",
        "name description enabled impressionData strategies variants dependencies project type stale \
         tags environments children createdAt lastSeenAt favorite",
    ),
    (
        "strategies",
        "name disabled parameters constraints segments variants id sortOrder strategyName featureName \
         projectId environment createdAt milestoneId",
    ),
    ("strategies.constraints", CONSTRAINT_FIELDS),
    ("strategies.variants", VARIANT_FIELDS),
    ("variants", VARIANT_FIELDS),
];
const SEGMENT_FIELDS: &Known = &[
    ("", "id name constraints createdAt createdBy"),
    ("constraints", CONSTRAINT_FIELDS),
];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Feature {
    name: String,
    description: String,
    enabled: bool,
    impression_data: bool,
    strategies: Vec<Strategy>,
    variants: Vec<Variant>,
    dependencies: Vec<Dependency>,
    project: String,
    r#type: String,
    stale: bool,
    tags: Vec<Tag>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tag {
    r#type: String,
    value: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Strategy {
    name: String,
    disabled: bool,
    parameters: Map<String, Value>,
    constraints: Vec<Constraint>,
    segments: Vec<i64>,
    variants: Vec<Variant>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Constraint {
    context_name: String,
    operator: String,
    values: Vec<String>,
    value: Option<String>,
    inverted: bool,
    case_insensitive: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Variant {
    name: String,
    weight: u64,
    stickiness: Option<String>,
    payload: Option<Value>,
    overrides: Vec<Constraint>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Dependency {
    feature: String,
    enabled: Option<bool>,
    variants: Vec<String>,
}

struct Source {
    state: State,
    is_legacy: bool,
}

pub(super) fn translate(
    documents: &[Value],
    sdks: &[Sdk],
    environment: Option<&str>,
) -> Result<Translation, ReadError> {
    let mut all = Translation::default();
    let source = Source {
        state: forms::read(documents, environment, &mut all)?,
        is_legacy: sdks.contains(&Sdk::UnleashLegacy),
    };
    let mut dropped = Dropped::default();
    let mut segment_names = Vec::new();
    for (id, value) in &source.state.segments {
        let key = segment_key(*id);
        dropped.search(&format!("segment {key}"), value, SEGMENT_FIELDS);
        segment_names.extend(
            value["name"]
                .as_str()
                .map(|name| format!("{name:?} is {key}")),
        );
        all.segments.insert(key, segment(value));
    }
    if !segment_names.is_empty() {
        let note = format!(
            "segments are named by their ids: {}",
            segment_names.join(", ")
        );
        all.notes.insert(note);
    }
    for (name, feature) in &source.state.features {
        if feature["enabled"] == false {
            all.off.insert(key(name));
        }
        let translated = match source.state.refused.get(name) {
            Some(why) => Err(why.clone()),
            None if !feature["enabled"].is_boolean() => Err(format!(
                "the file does not say whether it is enabled; {USE_CLIENT_API}"
            )),
            None => {
                dropped.search(name, feature, FEATURE_FIELDS);
                read(feature).and_then(|feature| source.feature(&feature, &mut all.segments))
            }
        };
        let mut flags: Vec<_> = match translated {
            Ok(flags) => flags.into_iter().map(Ok).collect(),
            Err(why) => vec![Err(why); 1 + usize::from(may_have_variants(feature))],
        };
        if let Some(variant @ Ok(_)) = flags
            .get_mut(1)
            .filter(|_| source.state.unordered.contains(name))
        {
            *variant = Err(format!(
                "its variant depends on the order of its strategies, which the file lacks; {USE_CLIENT_API}"
            ));
        }
        for (key, flag) in keys(name).into_iter().zip(flags) {
            if all.flags.insert(key.clone(), flag).is_some() {
                return Err(ReadError::Form(format!("two flags would be named {key}")));
            }
        }
    }
    // A feature that the file has without variants has lost its second flag.
    let names = source
        .state
        .removed
        .iter()
        .chain(source.state.features.keys());
    let unknown = |name: &&String| source.state.refused.contains_key(*name);
    let gone = names
        .filter(|name| !unknown(name))
        .flat_map(|name| keys(name));
    all.removed = gone.filter(|key| !all.flags.contains_key(key)).collect();
    all.notes.extend(dropped.notes());
    Ok(all)
}

/// The flag key for a feature. Unleash allows `!'()*~` but no colon, so each becomes a colon and its
/// hexadecimal code.
pub(crate) fn key(name: &str) -> String {
    let escaped = |c: char| match c {
        '!' | '\'' | '(' | ')' | '*' | '~' => format!(":{:02X}", u32::from(c)),
        _ => c.into(),
    };
    name.chars().map(escaped).collect()
}

/// The keys of a feature's boolean flag and of its variant flag.
fn keys(name: &str) -> [String; 2] {
    [key(name), format!("{}/variant", key(name))]
}

fn may_have_variants(feature: &Value) -> bool {
    let mut owners = list(&feature["strategies"]).chain([feature]);
    owners.any(|owner| !owner["variants"][0].is_null())
}

fn segment(segment: &Value) -> Result<Translated, String> {
    if segment["constraints"].is_null() {
        return Err(format!("the file lacks its constraints; {USE_CLIENT_API}"));
    }
    let mut out = Translated::new(false);
    let when = constraints(&read::<Vec<Constraint>>(&segment["constraints"])?, &mut out)?;
    out.segment_rule(when, None);
    Ok(out)
}

fn segment_key(id: i64) -> String {
    format!("unleash-{id}")
}

impl Feature {
    /// Unleash puts a feature into `default` if nobody has chosen a project.
    fn project(&self) -> Option<String> {
        let is_usable = self.project != "default" && check_project_name(&self.project).is_ok();
        is_usable.then(|| self.project.clone())
    }

    /// Its tags, and what else Unleash sorts features by. The defaults need no tag.
    fn tags(&self) -> Vec<String> {
        let mut tags = Vec::new();
        for tag in &self.tags {
            tags.push(match tag.r#type.as_str() {
                "simple" | "" => tag.value.clone(),
                kind => format!("{kind}:{}", tag.value),
            });
        }
        if !matches!(self.project.as_str(), "" | "default") {
            tags.push(format!("project:{}", self.project));
        }
        if !matches!(self.r#type.as_str(), "" | "release") {
            tags.push(format!("type:{}", self.r#type));
        }
        if self.stale {
            tags.push("stale".into());
        }
        tags.sort();
        tags.dedup();
        tags
    }

    /// The values of the variant flag. Strategies can give one name different payloads.
    fn variant_values(&self) -> Map<String, Value> {
        let mut values =
            Map::from_iter([(DISABLED.into(), json!({"name": DISABLED, "enabled": false}))]);
        for one in self.variants.iter().chain(
            self.strategies
                .iter()
                .flat_map(|strategy| &strategy.variants),
        ) {
            values.insert(one.key(&values), one.value());
        }
        values
    }
}

impl Variant {
    fn value(&self) -> Value {
        [("name", json!(self.name)), ("enabled", json!(true))]
            .into_iter()
            .chain(self.payload.clone().map(|payload| ("payload", payload)))
            .collect()
    }

    fn key(&self, values: &Map<String, Value>) -> String {
        let mut keys = [self.name.clone()]
            .into_iter()
            .chain((2..).map(|n| format!("{}#{n}", self.name)));
        keys.find(|key| {
            key != super::CALLER_DEFAULT
                && values.get(key).is_none_or(|value| *value == self.value())
        })
        .unwrap_or_default()
    }
}

impl Strategy {
    fn parameter(&self, name: &str) -> Option<String> {
        self.parameters
            .get(name)
            .map(|value| value.as_str().map_or_else(|| value.to_string(), Into::into))
    }

    fn items(&self, name: &str) -> Vec<Value> {
        self.parameter(name)
            .iter()
            .flat_map(|text| text.split(','))
            .map(|item| item.trim().into())
            .collect()
    }
}

impl Source {
    fn feature(
        &self,
        feature: &Feature,
        segments: &mut Objects,
    ) -> Result<Vec<Translated>, String> {
        let (name, values) = (&feature.name, feature.variant_values());
        let mut flag = Translated::new(feature.enabled);
        let mut variants = Translated::new(true);
        let key = key(name);
        if key != *name {
            flag.approximations.insert(format!(
                "{name} is not a valid key, so clients must ask for {key}"
            ));
        }
        variants.require(&key, vec!["on".into()], false)?;
        feature
            .dependencies
            .iter()
            .try_for_each(|one| self.dependency(one, &mut flag))?;
        let (strategies, mut generated): (Vec<_>, _) = (
            feature
                .strategies
                .iter()
                .filter(|one| !one.disabled)
                .collect(),
            Objects::new(),
        );
        for (at, strategy) in strategies.iter().enumerate() {
            if variants.is_too_large() {
                return Err(super::TOO_LARGE.into());
            }
            let (mut when, percentage) = self.strategy(strategy, name, &mut flag)?;
            let (is_last, mut serve) = (at + 1 == strategies.len(), variant("on"));
            match percentage {
                Some((percent, bucketing)) if is_last => {
                    let shares = [("on".into(), percent), ("off".into(), 100 - percent)];
                    serve = rollout(bucketing, &shares, None);
                }
                // Subjects outside a segment continue with the next rule, as they do with the next strategy.
                Some((percent, bucketing)) => {
                    let share = build!(Share {
                        bucketing,
                        share: percent as u32,
                        of: 100
                    });
                    let mut segment = Translated::new(false);
                    segment.segment_rule(true.into(), Some(&share));
                    let key = format!("{key}/rollout-{}", at + 1);
                    when = when.and(Condition::in_segment(&[&key]))?;
                    generated.insert(key, Ok(segment));
                }
                None => {}
            }
            flag.rule(when.clone(), &serve);
            // The prerequisite already says that some strategy matched.
            if strategies[at..].iter().any(|one| !one.variants.is_empty()) {
                self.variants(
                    if is_last { true.into() } else { when },
                    feature,
                    strategy,
                    &mut variants,
                )?;
            }
        }
        flag.rule(
            true.into(),
            &variant(if feature.strategies.is_empty() {
                "on"
            } else {
                "off"
            }),
        );
        flag.define(
            Map::from_iter([("on".into(), true.into()), ("off".into(), false.into())]),
            "off",
            Some(&feature.description),
        );
        if let Some(defined) = &mut flag.flag {
            defined.track = feature.impression_data;
            defined.tags = feature.tags();
            defined.project = feature.project();
        }
        self.variants(true.into(), feature, &Strategy::default(), &mut variants)?;
        segments.extend(generated);
        if values.len() == 1 {
            return Ok(vec![flag]);
        }
        variants.define(values, DISABLED, Some(&format!("The variant of {name}")));
        if let Some(defined) = &mut variants.flag {
            defined.tags = feature.tags();
            defined.project = feature.project();
        }
        Ok(vec![flag, variants])
    }

    fn dependency(&self, dependency: &Dependency, out: &mut Translated) -> Result<(), String> {
        let name = &dependency.feature;
        let parent = self.state.features.get(name);
        if parent.is_none() && !self.state.is_whole {
            return Err(format!(
                "the file lacks its parent {name}; {USE_CLIENT_API}"
            ));
        }
        let parent = parent.map(read::<Feature>).transpose()?;
        let [flag_key, variant_key] = keys(name);
        let Some(parent) = parent.filter(|parent| parent.dependencies.is_empty()) else {
            out.notes.insert(format!(
                "always off, and imported without its strategies: the parent {name} is missing \
                 or has a parent itself"
            ));
            out.rule(true.into(), &variant("off"));
            return Ok(());
        };
        let values = parent.variant_values();
        let must_be_off = dependency.enabled == Some(false);
        let needs_variant = !dependency.variants.is_empty() && values.len() > 1;
        if must_be_off {
            if needs_variant {
                out.approximations
                    .insert("the variants of a parent that must be off are ignored".into());
            }
        } else if needs_variant {
            // A parent that has no variant for the subject satisfies the dependency.
            let accepted = values.iter().filter(|(key, value)| {
                *key == DISABLED
                    || dependency
                        .variants
                        .iter()
                        .any(|name| value["name"] == *name)
            });
            let accepted = accepted.map(|(key, _)| key.clone()).collect();
            out.require(&variant_key, accepted, false)?;
        }
        out.require(&flag_key, vec!["on".into()], must_be_off)
    }

    /// The audience of a strategy, and its percentage and bucketing unless all of the audience is in.
    fn strategy(
        &self,
        strategy: &Strategy,
        feature: &str,
        out: &mut Translated,
    ) -> Result<(Condition, Option<(u64, Bucketing)>), String> {
        let mut when = constraints(&strategy.constraints, out)?;
        for id in &strategy.segments {
            if !self.state.segments.contains_key(id) {
                return Err(match self.state.is_whole {
                    true => format!("malformed: segment {id} is not in the file"),
                    false => format!("the file lacks segment {id}; {USE_CLIENT_API}"),
                });
            }
            when = when.and(Condition::in_segment(&[&segment_key(*id)]))?;
        }
        let (group, only) = (strategy.parameter("groupId"), |also: Condition| {
            Ok((when.clone().and(also)?, None))
        });
        let (percent, stickiness) = match strategy.name.as_str() {
            "default" => return only(true.into()),
            "userWithId" => {
                return only(Condition::test(
                    SUBJECT_KEY,
                    Op::In,
                    strategy.items("userIds").into(),
                    &[],
                ));
            }
            "remoteAddress" => {
                return only(Condition::test(
                    "remoteAddress",
                    Op::InCidr,
                    strategy
                        .items("IPs")
                        .into_iter()
                        .filter(|one| accepts(Op::InCidr, one))
                        .collect(),
                    &[],
                ));
            }
            "applicationHostname" => {
                out.approximations
                    .insert("the host name must be passed as the attribute hostname".into());
                return only(Condition::test(
                    "hostname",
                    Op::In,
                    strategy.items("hostNames").into(),
                    &[Matching::IgnoreCase],
                ));
            }
            "gradualRolloutUserId" | "gradualRolloutSessionId" if group.is_none() => {
                return only(false.into());
            }
            "gradualRolloutUserId" => ("percentage", "userId".into()),
            "gradualRolloutSessionId" => ("percentage", "sessionId".into()),
            "gradualRolloutRandom" => ("percentage", "random".into()),
            "flexibleRollout" => (
                "rollout",
                strategy.parameter("stickiness").unwrap_or("default".into()),
            ),
            custom => {
                return Err(format!(
                    "the custom strategy {custom:?} is code in the application"
                ));
            }
        };
        match (
            strategy
                .parameter(percent)
                .and_then(|text| text.parse().ok())
                .unwrap_or(0),
            stickiness.as_str(),
        ) {
            (100.., "default" | "random") => only(true.into()),
            (100.., field) => only(Condition::exists(&attribute(field)?)),
            (percent, _) => {
                // At 0%, random stickiness makes no difference.
                let by = if percent == 0 {
                    bucket_by(&stickiness, &mut Translated::new(false))
                } else {
                    bucket_by(&stickiness, out)
                }?;
                let salt = format!("{}:", group.as_deref().unwrap_or(feature));
                Ok((when, Some((percent, bucketing(Scheme::Unleash, salt, by)))))
            }
        }
    }

    /// Serves the variants of a strategy, or else those of the feature.
    fn variants(
        &self,
        when: Condition,
        feature: &Feature,
        strategy: &Strategy,
        out: &mut Translated,
    ) -> Result<(), String> {
        let values = feature.variant_values();
        let (list, stickiness, group) = match strategy.variants.is_empty() {
            true => (
                &feature.variants,
                feature
                    .variants
                    .first()
                    .and_then(|first| first.stickiness.clone()),
                None,
            ),
            false => (
                &strategy.variants,
                strategy.parameter("stickiness"),
                strategy.parameter("groupId"),
            ),
        };
        for one in list.iter().filter(|_| strategy.variants.is_empty()) {
            for listed in &one.overrides {
                let listed = Condition::test(
                    &attribute(&listed.context_name)?,
                    Op::In,
                    json!(listed.values),
                    &[],
                );
                out.rule(when.clone().and(listed)?, &variant(&one.key(&values)));
            }
        }
        let shares: Vec<_> = list
            .iter()
            .filter(|one| one.weight > 0)
            .map(|one| (one.key(&values), one.weight))
            .collect();
        let serve = match &shares[..] {
            [] => variant(DISABLED),
            [(only, _)] => variant(only),
            _ => {
                let mut by = bucket_by(stickiness.as_deref().unwrap_or("default"), out)?;
                match &by[..] {
                    [only] => drop(out.notes.insert(format!(
                        "subjects without {only:?} get the last variant, not a random one"
                    ))),
                    _ => by.push("remoteAddress".into()),
                }
                let algorithm = match self.is_legacy {
                    true => Scheme::Unleash,
                    false => Scheme::UnleashVariant,
                };
                let salt = format!("{}:", group.as_ref().unwrap_or(&feature.name));
                rollout(bucketing(algorithm, salt, by), &shares, None)
            }
        };
        out.rule(when, &serve);
        Ok(())
    }
}

fn bucket_by(stickiness: &str, out: &mut Translated) -> Result<Vec<String>, String> {
    match stickiness {
        "default" => {
            let note = "subjects with neither userId nor sessionId are not assigned at random; \
                        pass a random sessionId";
            out.notes.insert(note.into());
        }
        "random" => {
            let caveat = "random assignment becomes sticky by userId or sessionId";
            out.approximations.insert(caveat.into());
        }
        field => return Ok(vec![attribute(field)?]),
    }
    Ok(vec![SUBJECT_KEY.into(), "sessionId".into()])
}

fn attribute(field: &str) -> Result<String, String> {
    match field {
        "userId" => Ok(SUBJECT_KEY.into()),
        "currentTime" => Ok(NOW.into()),
        other => super::attribute(other.into()),
    }
}

fn constraints(list: &[Constraint], out: &mut Translated) -> Result<Condition, String> {
    list.iter().try_fold(Condition::from(true), |all, one| {
        all.and(constraint(one, out)?)
    })
}

fn constraint(constraint: &Constraint, out: &mut Translated) -> Result<Condition, String> {
    let Constraint {
        operator, values, ..
    } = constraint;
    let (name, value) = (
        attribute(&constraint.context_name)?,
        constraint.value.as_deref().unwrap_or_default(),
    );
    let (family, op) = operator
        .split_once('_')
        .map_or((operator.as_str(), String::new()), |(family, op)| {
            (family, op.to_lowercase())
        });
    let case: &[_] = if constraint.case_insensitive {
        &[Matching::IgnoreCase]
    } else {
        &[]
    };
    let malformed = || format!("malformed: {operator} {value:?}");
    let test = |op, values, options: &[Matching]| Condition::test(&name, op, values, options);
    let named = |op: &str| Op::named(op).ok_or_else(malformed);
    let holds = match (family, op.as_str()) {
        ("IN", "") | ("NOT", "in") => {
            // Unleash's SDKs turn numbers and booleans into text.
            let may_be_typed = name != SUBJECT_KEY
                && values
                    .iter()
                    .any(|text| text.parse::<f64>().is_ok() || text.parse::<bool>().is_ok());
            test(
                Op::In,
                json!(values),
                if may_be_typed {
                    &[Matching::Lenient]
                } else {
                    &[]
                },
            )
        }
        ("IN", "cidr") => test(
            Op::InCidr,
            values
                .iter()
                .map(|one| json!(one))
                .filter(|one| accepts(Op::InCidr, one))
                .collect(),
            &[],
        ),
        ("STR", "contains" | "starts_with" | "ends_with") => test(named(&op)?, json!(values), case),
        ("REGEX", _) if regex_syntax::parse(value).is_err() => false.into(),
        ("REGEX", _) => test(Op::Matches, json!([out.pattern(value)]), case),
        ("NUM", "eq" | "lt" | "lte" | "gt" | "gte") => test(
            if op == "eq" { Op::In } else { named(&op)? },
            json!([value.trim().parse::<f64>().map_err(|_| malformed())?]),
            &[Matching::Lenient],
        ),
        ("DATE", "before" | "after") => test(
            named(&op)?,
            json!([value
                .parse::<jiff::Timestamp>()
                .map_err(|_| malformed())?
                .to_string()]),
            &[],
        ),
        ("SEMVER", _) if value.starts_with('v') => return Ok(false.into()),
        ("SEMVER", _)
            if value
                .split(['-', '+'])
                .next()
                .is_some_and(|core| core.split('.').count() == 3) =>
        {
            test(named(&format!("semver_{op}"))?, json!([value]), &[]).and(test(
                Op::Matches,
                json!([FULL_VERSION]),
                &[],
            ))?
        }
        _ => return Err(malformed()),
    };
    if constraint.inverted == (family == "NOT") {
        Ok(holds)
    } else {
        holds.not()
    }
}
