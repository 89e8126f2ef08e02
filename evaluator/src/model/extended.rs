//! The constructs of state format 2.
//!
//! Programs construct and match the types of format 1, so those cannot gain fields or variants. Parsing therefore moves
//! the newer fields into [`Options`], keyed by position, and hands the rest to the format 1 parser.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::config::{FlagConfig, check_name};
use super::fault::{self, At, Fault, Faults};
use super::ids::FlagKey;
use super::policy::{Clause, Op, SUBJECT_KEY, SegmentPolicy, Serve, TargetingPolicy};
use crate::operators::lenient::{self, LenientVersion};
use crate::operators::scheme::Scheme;

/// The attribute that holds the current time, in Unix milliseconds.
pub const NOW: &str = "$now";
/// In place of a rule's position: the policy's default.
pub(crate) const DEFAULT: u32 = u32::MAX;
const BUCKET_BY_MAX: usize = 8;

/// A definition, policy or compiled state in the full language.
///
/// ```
/// use pennon_evaluator::{Extended, SegmentPolicy};
/// let text = r#"{"rules": [{"when": [{"attribute": "plan", "op": "in", "values": ["Pro"], "ignore_case": true}]}]}"#;
/// assert!(Extended::<SegmentPolicy>::parse(text).is_ok());
/// assert!(SegmentPolicy::parse(text).is_err());
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extended<T> {
    /// The structure. On its own, it may evaluate differently.
    pub base: T,
    pub(crate) options: Options,
}

impl<T> From<T> for Extended<T> {
    fn from(base: T) -> Self {
        Self {
            base,
            options: Options::default(),
        }
    }
}

/// The layout of this type and its parts is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Options {
    /// The flag's type is `json`; the base says `object`.
    pub(crate) is_json: bool,
    /// The positions of negated prerequisites.
    pub(crate) negated: BTreeSet<u32>,
    /// By rule and clause.
    pub(crate) clauses: BTreeMap<(u32, u32), ClauseOptions>,
    /// By rule.
    pub(crate) rollouts: BTreeMap<u32, RolloutOptions>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClauseOptions {
    pub(crate) ignore_case: bool,
    pub(crate) lenient: bool,
    pub(crate) inclusive: bool,
    pub(crate) if_missing: bool,
    pub(crate) whole_items: bool,
    pub(crate) is_now: bool,
    /// The values of a lenient version clause. The base has placeholders.
    pub(crate) versions: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RolloutOptions {
    pub(crate) scheme: Scheme,
    /// The attributes after the first in `bucket_by`.
    pub(crate) fallbacks: Vec<String>,
    /// `if_missing` in a flag.
    pub(crate) missing_variant: Option<String>,
    /// `if_missing` in a segment.
    pub(crate) includes_missing: bool,
}

impl Extended<FlagConfig> {
    /// Parses a flag definition.
    ///
    /// # Errors
    /// Every invalid field.
    pub fn parse(key: &FlagKey, json: &str) -> Result<Self, Vec<Fault>> {
        let (mut value, mut faults) = (fault::parse(json)?, Faults::default());
        let options = Options {
            is_json: value["type"] == "json",
            ..Options::default()
        };
        if options.is_json {
            value["type"] = "object".into();
        }
        let base = FlagConfig::read(key, &value, &mut faults)
            .inspect(|base| base.check(Some(&options), &mut faults));
        faults.finish(base.map(|base| Self { base, options }))
    }
}

impl Extended<TargetingPolicy> {
    /// Parses a flag's policy.
    ///
    /// # Errors
    /// Every invalid field.
    pub fn parse(json: &str) -> Result<Self, Vec<Fault>> {
        parse(json, TargetingPolicy::read)
    }

    /// A policy for [`lint`](crate::lint), without the clauses that it would misjudge.
    pub fn lintable(mut self) -> TargetingPolicy {
        let rules = (0..).zip(&mut self.base.rules).map(|(at, rule)| {
            self.options.mask(at, &mut rule.when);
            (at, &mut rule.serve)
        });
        for (at, serve) in rules.chain([(DEFAULT, &mut self.base.default)]) {
            if let Serve::Rollout(rollout) = serve {
                self.options.qualify(at, &mut rollout.salt);
            }
        }
        self.base
    }

    /// The options of a rule, in a form that can be compared with those of another.
    pub fn rule_options(&self, rule: u32) -> Value {
        let clauses = self.options.clauses.range((rule, 0)..=(rule, u32::MAX));
        json!([
            clauses.map(|((_, at), one)| (at, one)).collect::<Vec<_>>(),
            self.options.rollouts.get(&rule)
        ])
    }
}

impl Extended<SegmentPolicy> {
    /// Parses a segment.
    ///
    /// # Errors
    /// Every invalid field.
    pub fn parse(json: &str) -> Result<Self, Vec<Fault>> {
        parse(json, SegmentPolicy::read)
    }

    /// A segment for [`lint`](crate::lint), without the clauses that it would misjudge.
    pub fn lintable(mut self) -> SegmentPolicy {
        for (at, rule) in (0..).zip(&mut self.base.rules) {
            self.options.mask(at, &mut rule.when);
            if let Some(share) = &mut rule.rollout {
                self.options.qualify(at, &mut share.salt);
            }
        }
        self.base
    }
}

fn parse<T>(
    json: &str,
    read: fn(&Value, &mut Faults) -> Option<T>,
) -> Result<Extended<T>, Vec<Fault>> {
    let (mut value, mut reader, root) = (fault::parse(json)?, Reader::default(), At::ROOT);
    for (n, prerequisite) in items(&mut value, "prerequisites") {
        if reader.switch(
            prerequisite,
            "negate",
            &root.key("prerequisites").index(n as usize),
        ) {
            reader.options.negated.insert(n);
        }
    }
    let rules = root.key("rules");
    for (n, rule) in items(&mut value, "rules") {
        let at = rules.index(n as usize);
        for (m, clause) in items(rule, "when") {
            reader.clause(clause, (n, m), &at.key("when").index(m as usize));
        }
        match rule.get_mut("serve") {
            Some(serve) => reader.rollout(serve, n, false, &at.key("serve")),
            None => reader.rollout(rule, n, true, &at),
        }
    }
    if let Some(serve) = value.get_mut("default") {
        reader.rollout(serve, DEFAULT, false, &root.key("default"));
    }
    let Reader {
        options,
        mut faults,
    } = reader;
    let base = read(&value, &mut faults);
    faults.finish(base.map(|base| Extended { base, options }))
}

fn items<'a>(
    object: &'a mut Value,
    name: &str,
) -> impl Iterator<Item = (u32, &'a mut Value)> + use<'a> {
    (0..).zip(
        object
            .get_mut(name)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten(),
    )
}

fn take(object: &mut Value, name: &str) -> Option<Value> {
    object
        .as_object_mut()?
        .shift_remove(name)
        .filter(|value| !value.is_null())
}

#[derive(Default)]
struct Reader {
    options: Options,
    faults: Faults,
}

impl Reader {
    fn switch(&mut self, object: &mut Value, name: &str, at: &At<'_>) -> bool {
        take(object, name).is_some_and(|value| {
            if !value.is_boolean() {
                self.faults
                    .push(&at.key(name), fault::wrong("true or false", &value));
            }
            value == true
        })
    }

    fn clause(&mut self, clause: &mut Value, place: (u32, u32), at: &At<'_>) {
        let op = clause["op"]
            .as_str()
            .and_then(|word| Op::ALL.into_iter().find(|op| op.as_str() == word))
            .unwrap_or(Op::In);
        let compares = !matches!(op, Op::InSegment | Op::Exists);
        let is_text = matches!(
            op,
            Op::In | Op::Contains | Op::StartsWith | Op::EndsWith | Op::Matches
        );
        let [ignore_case, lenient, inclusive, if_missing, whole_items] = [
            ("ignore_case", is_text),
            ("lenient", compares),
            ("inclusive", matches!(op, Op::Before | Op::After)),
            ("if_missing", compares),
            ("whole_items", op == Op::Contains),
        ]
        .map(|(name, applies)| {
            let is_set = self.switch(clause, name, at);
            if is_set && !applies {
                self.faults.push(
                    &at.key(name),
                    format!("does not apply to {:?}", op.as_str()),
                );
            }
            is_set
        });
        // An empty list is allowed, but a forgotten one is a mistake.
        if op != Op::Exists && clause["op"] == op.as_str() && clause["values"].is_null() {
            self.faults.push(
                &at.key("values"),
                format!("{:?} needs a list of values", op.as_str()),
            );
        }
        let is_now = compares && clause["attribute"] == NOW;
        let mut options = ClauseOptions {
            ignore_case,
            lenient,
            inclusive,
            if_missing,
            whole_items,
            is_now,
            versions: Vec::new(),
        };
        if options != ClauseOptions::default() {
            for (_, value) in items(clause, "values") {
                options.normalize(op, value);
            }
            self.options.clauses.insert(place, options);
        }
    }

    fn rollout(&mut self, parent: &mut Value, rule: u32, in_segment: bool, at: &At<'_>) {
        let Some(rollout) = parent.get_mut("rollout") else {
            return;
        };
        let (at, mut options) = (at.key("rollout"), RolloutOptions::default());
        let mut text = |name| fault::string(&take(rollout, name)?, &at.key(name), &mut self.faults);
        let algorithm = text("algorithm");
        match in_segment {
            false => options.missing_variant = text("if_missing"),
            true => options.includes_missing = self.switch(rollout, "if_missing", &at),
        }
        if let Some(name) = algorithm {
            options.scheme = Scheme::named(&name).unwrap_or_else(|| {
                let known: Vec<_> = Scheme::ALL.iter().map(|one| one.1).collect();
                self.faults.push(
                    &at.key("algorithm"),
                    format!(
                        "unknown algorithm {name:?}; {}",
                        fault::offer(&name, &known)
                    ),
                );
                Scheme::default()
            });
        }
        if let Some(names) = rollout["bucket_by"].as_array() {
            let at = at.key("bucket_by");
            if !(1..=BUCKET_BY_MAX).contains(&names.len()) {
                self.faults
                    .push(&at, format!("must list 1 to {BUCKET_BY_MAX} attributes"));
            }
            for (n, name) in names.iter().enumerate().skip(1) {
                let name = fault::string(name, &at.index(n), &mut self.faults);
                options.fallbacks.extend(name.inspect(|name| {
                    check_name(
                        name,
                        "the name of an attribute",
                        &at.index(n),
                        &mut self.faults,
                    )
                }));
            }
            rollout["bucket_by"] = names.first().cloned().unwrap_or_default();
        }
        if options != RolloutOptions::default() {
            self.options.rollouts.insert(rule, options);
        }
    }
}

impl ClauseOptions {
    /// Rewrites a value as format 1 reads it. Doing so twice changes nothing, since clients recompile shown states.
    /// A value that cannot be converted stays, and the compiler reports it.
    fn normalize(&mut self, op: Op, value: &mut Value) {
        let converted = match (op, value.as_str()) {
            _ if !self.lenient => None,
            (Op::Lt | Op::Lte | Op::Gt | Op::Gte, Some(text)) => {
                lenient::number(text).map(Value::from)
            }
            (Op::Before | Op::After, Some(text)) => lenient::time(text).map(|time| time.to_json()),
            (Op::Contains | Op::StartsWith | Op::EndsWith, None) => {
                value.as_number().map(|number| number.to_string().into())
            }
            (_, Some(text)) if op.as_str().starts_with("semver_") => LenientVersion::parse(text)
                .map(|_| {
                    self.versions.push(text.into());
                    "0".into()
                }),
            _ => None,
        };
        if let Some(converted) = converted {
            *value = converted;
        }
        match (self.ignore_case, op, value) {
            (true, Op::Matches, Value::String(text)) => {
                *text = format!("(?i){}", text.trim_start_matches("(?i)"))
            }
            (true, _, Value::String(text)) => *text = lenient::lowercase(text).collect(),
            _ => {}
        }
    }

    /// Puts the options back into a shown clause.
    pub(crate) fn show(&self, clause: &mut Value) {
        for (name, is_set) in [
            ("ignore_case", self.ignore_case),
            ("lenient", self.lenient),
            ("inclusive", self.inclusive),
            ("if_missing", self.if_missing),
            ("whole_items", self.whole_items),
        ] {
            if is_set {
                clause[name] = true.into();
            }
        }
        if !self.versions.is_empty() {
            clause["values"] = json!(self.versions);
        }
    }
}

impl Options {
    /// Puts the options back into a shown state.
    pub(crate) fn show(&self, state: &mut Value) {
        if self.is_json {
            state["type"] = "json".into();
        }
        for (_, prerequisite) in
            items(state, "prerequisites").filter(|(n, _)| self.negated.contains(n))
        {
            prerequisite["negate"] = true.into();
        }
        for ((rule, at), options) in &self.clauses {
            if let Some(clause) = state.pointer_mut(&format!("/rules/{rule}/when/{at}")) {
                options.show(clause);
            }
        }
        for (rule, options) in &self.rollouts {
            let pointer = rollout_pointer(*rule, state["kind"] == "segment");
            let Some(rollout) = state.pointer_mut(&pointer) else {
                continue;
            };
            rollout["algorithm"] = options.scheme.as_str().into();
            if !options.fallbacks.is_empty() {
                rollout["bucket_by"] = [rollout["bucket_by"].take()]
                    .into_iter()
                    .chain(options.fallbacks.iter().map(|name| json!(name)))
                    .collect();
            }
            if let Some(variant) = &options.missing_variant {
                rollout["if_missing"] = json!(variant);
            }
            if options.includes_missing {
                rollout["if_missing"] = true.into();
            }
        }
    }

    fn mask(&self, rule: u32, clauses: &mut [Clause]) {
        let only_now = ClauseOptions {
            is_now: true,
            ..ClauseOptions::default()
        };
        for (_, clause) in (0..).zip(clauses).filter(|(at, _)| {
            self.clauses
                .get(&(rule, *at))
                .is_some_and(|one| *one != only_now)
        }) {
            *clause = Clause {
                attribute: Some(SUBJECT_KEY.into()),
                op: Op::Exists,
                values: Vec::new(),
                negate: false,
            };
        }
    }

    /// Different algorithms are independent even with one salt.
    fn qualify(&self, rule: u32, salt: &mut Option<String>) {
        if let Some((options, salt)) = self
            .rollouts
            .get(&rule)
            .filter(|one| one.scheme != Scheme::Murmur3V1)
            .zip(salt.as_mut())
        {
            *salt += &format!(" ({})", options.scheme.as_str());
        }
    }
}

pub(crate) fn rollout_pointer(rule: u32, in_segment: bool) -> String {
    match (rule, in_segment) {
        (DEFAULT, _) => "/default/rollout".into(),
        (_, true) => format!("/rules/{rule}/rollout"),
        (_, false) => format!("/rules/{rule}/serve/rollout"),
    }
}
