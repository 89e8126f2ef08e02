//! flagd's flag definitions. A targeting expression becomes an ordered list of rules.

pub(super) mod forms;
mod references;

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::{
    FlagKey, METADATA_ENTRIES_MAX, Metadata, Op, SUBJECT_KEY, Scheme, metadata_error,
};
use serde_json::{Map, Value, json};

use self::references::Evaluators;
use super::condition::{Condition, Matching};
use super::dropped::{Dropped, Known, named};
use super::json_logic::{self, Logic, operation};
use super::{
    CALLER_DEFAULT, ReadError, Sdk, TOO_LARGE, Translated, Translation, bucketing, fields,
    invalid_key, memory, rollout, variant,
};

/// The memory that `$ref` may add to one flag.
const FLAG_GROWTH_MAX: usize = 16 << 20;
/// The memory that `$ref` and flattening may add to all flags of a file.
const FILE_GROWTH_MAX: usize = 128 << 20;

const FILE_FIELDS: &Known = &[("", "$schema flags $evaluators metadata")];
const FLAG_FIELDS: &Known = &[(
    "",
    "key state variants defaultVariant targeting description metadata",
)];

pub(super) fn translate(
    documents: &[Value],
    sdks: &[Sdk],
    wanted: Option<&str>,
) -> Result<Translation, ReadError> {
    let mut out = Translation::default();
    let definitions = forms::read(documents, &mut out)?;
    let files = definitions.iter().map(forms::Definition::flags);
    let mut files = files.collect::<Result<Vec<_>, _>>()?;
    // An application can read several flag sets, so all are imported unless one is chosen.
    if wanted.is_some() {
        let selectors = files.iter().flatten().flat_map(|flag| &flag.selectors);
        let chosen = out.choose_environment(wanted, selectors.map(String::as_str))?;
        for flags in &mut files {
            flags.retain(|flag| chosen.is_empty() || flag.selectors.contains(&chosen));
        }
    }
    out.set_project(files.iter().flatten().filter_map(|flag| flag.set));
    let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (at, flags) in files.iter().enumerate() {
        for flag in flags {
            by_key.entry(flag.key).or_default().push((at, flag));
        }
    }
    let mut dropped = Dropped::default();
    let mut evaluators = Vec::new();
    let mut budget = FILE_GROWTH_MAX;
    for definition in &definitions {
        dropped.search("the file", &definition.content, FILE_FIELDS);
        evaluators.push(Evaluators::new(&definition.content["$evaluators"]));
        budget += 4 * memory(&definition.content);
    }
    for (key, same) in by_key {
        if same
            .iter()
            .all(|(_, flag)| flag.value["state"] == "DISABLED")
        {
            out.off.insert(key.into());
        }
        let translated = if let [(at, only)] = same[..] {
            dropped.search(key, only.value, FLAG_FIELDS);
            let levels = [
                &definitions[at].content["metadata"],
                &only.value["metadata"],
            ];
            let translated = flag(key, only.value, &mut evaluators[at], &mut budget, sdks);
            translated.map(|translated| with_metadata(translated, levels))
        } else {
            let selectors = same
                .iter()
                .flat_map(|(_, flag)| flag.selectors.iter().cloned());
            Err(defined_twice(&selectors.collect()))
        };
        out.flags.insert(key.into(), translated);
    }
    out.notes.extend(dropped.notes());
    Ok(out)
}

fn defined_twice(selectors: &BTreeSet<String>) -> String {
    let why = "the file defines it more than once";
    match selectors.len() {
        0 | 1 => why.into(),
        _ => format!("{why}; choose one environment of: {}", named(selectors)),
    }
}

/// Adds the metadata of the flag set, and then the flag's own, which wins as it does in flagd.
fn with_metadata(mut out: Translated, levels: [&Value; 2]) -> Translated {
    let mut metadata = Metadata::new();
    let mut left_out = BTreeSet::new();
    for (name, value) in levels.into_iter().flat_map(fields) {
        let has_room = metadata.len() < METADATA_ENTRIES_MAX || metadata.contains_key(name);
        if has_room && metadata_error(name, value).is_none() {
            metadata.insert(name.clone(), value.clone());
        } else if name != "flagSetId" {
            // The set's name is the import's source, and clients get their environment under this name.
            left_out.insert(name.clone());
        }
    }
    if !left_out.is_empty() {
        out.notes.insert(format!(
            "the metadata {} is not imported, because Pennon reserves the name or limits the value",
            named(&left_out)
        ));
    }
    if let Some(flag) = &mut out.flag {
        flag.metadata = metadata;
    }
    out
}

/// Takes the memory that it needs from `budget`.
fn flag<'a>(
    key: &str,
    flag: &'a Value,
    evaluators: &mut Evaluators<'a>,
    budget: &mut usize,
    sdks: &[Sdk],
) -> Result<Translated, String> {
    // The key is copied into the targeting, so its length is checked first.
    key.parse::<FlagKey>().map_err(invalid_key)?;
    let growth = evaluators.growth(&flag["targeting"], 0);
    if growth > FLAG_GROWTH_MAX {
        return Err(format!(
            "its $ref are cyclic, or expand to more than {} MiB",
            FLAG_GROWTH_MAX >> 20
        ));
    }
    if growth > *budget || *budget == 0 && flag["targeting"].is_object() {
        return Err(format!(
            "the file's targeting expands by more than {} MiB; split the file",
            FILE_GROWTH_MAX >> 20
        ));
    }
    let variants = flag["variants"]
        .as_object()
        .ok_or("malformed: no variants")?;
    if variants.contains_key(CALLER_DEFAULT) {
        return Err(format!("the variant name {CALLER_DEFAULT} is reserved"));
    }
    let enabled = match flag["state"].as_str() {
        Some("ENABLED") => true,
        Some("DISABLED") => false,
        _ => return Err("malformed: state must be ENABLED or DISABLED".into()),
    };
    let logic = Logic {
        is_in_process: sdks.contains(&Sdk::Python) || sdks.contains(&Sdk::Node),
    };
    let mut translator = Translator {
        key,
        variants,
        default: &flag["defaultVariant"],
        sdks,
        logic,
        out: Translated::new(enabled),
    };
    let served = evaluators
        .expand(&flag["targeting"], key)
        .and_then(|targeting| translator.serve(true.into(), &targeting));
    *budget = budget.saturating_sub(growth.max(translator.out.memory));
    served?;
    if let Some(default) = flag["defaultVariant"].as_str()
        && !default.is_empty()
        && !variants.contains_key(default)
    {
        translator.out.approximations.insert(format!(
            "its defaultVariant {default:?} is not one of its variants, which is an error in \
             flagd; the caller's default is served instead"
        ));
    }
    translator.out.define(
        variants.clone(),
        CALLER_DEFAULT,
        flag["description"].as_str(),
    );
    Ok(translator.out)
}

struct Translator<'a> {
    key: &'a str,
    variants: &'a Map<String, Value>,
    default: &'a Value,
    sdks: &'a [Sdk],
    logic: Logic,
    out: Translated,
}

impl Translator<'_> {
    /// The variant for a result of the targeting. An unknown one is an error in flagd, so the caller's default applies.
    fn name(&self, result: &Value) -> Result<String, String> {
        let name = match if result.is_null() || *result == json!({}) {
            self.default
        } else {
            result
        } {
            Value::Null => return Ok(CALLER_DEFAULT.into()),
            Value::String(name) => name.clone(),
            Value::Array(_) | Value::Object(_) => {
                return Err("computed variants are not supported".into());
            }
            other => other.to_string(),
        };
        Ok(if self.variants.contains_key(&name) {
            name
        } else {
            CALLER_DEFAULT.into()
        })
    }

    /// Appends rules that decide every subject for which `when` holds. Later rules therefore need no negation.
    fn serve(&mut self, when: Condition, expression: &Value) -> Result<(), String> {
        if self.out.is_too_large() {
            return Err(TOO_LARGE.into());
        }
        let Some((op, args)) = operation(expression) else {
            self.out.rule(when, &variant(&self.name(expression)?));
            return Ok(());
        };
        let logic = self.logic;
        let also = |test: &Value| when.clone().and(logic.condition(test)?);
        match (op, args) {
            ("fractional", _) => self.fractional(when, args),
            ("if" | "?:", _) => {
                let (branches, otherwise) = args.as_chunks();
                for [test, then] in branches {
                    self.serve(also(test)?, then)?;
                }
                self.serve(when, otherwise.first().unwrap_or(&Value::Null))
            }
            // These return one of their operands.
            ("and" | "or", [before @ .., last]) if !json_logic::is_boolean(expression) => {
                for one in before {
                    self.serve(
                        if op == "or" {
                            also(one)
                        } else {
                            also(&json!({"!": [one]}))
                        }?,
                        one,
                    )?;
                }
                self.serve(when, last)
            }
            ("var", _) => {
                let (attribute, default) = json_logic::variable(expression)?;
                for name in self.variants.keys() {
                    if self.out.is_too_large() {
                        return Err(TOO_LARGE.into());
                    }
                    self.out.rule(
                        when.clone().and(Condition::test(
                            &attribute,
                            Op::In,
                            json!([name]),
                            &[Matching::Lenient],
                        ))?,
                        &variant(name),
                    );
                }
                self.out.rule(
                    when.clone().and(Condition::exists(&attribute))?,
                    &variant(CALLER_DEFAULT),
                );
                self.serve(when, default)
            }
            ("missing", _) => Err("computed variants are not supported".into()),
            _ => {
                self.serve(also(expression)?, &true.into())?;
                // These return null for a value that they cannot read.
                let is_readable = match (op, args.iter().find(|arg| arg.is_object())) {
                    ("starts_with" | "ends_with", Some(read)) => json!({"starts_with": [read, ""]}),
                    ("sem_ver", Some(read)) => json!({"sem_ver": [read, ">=", "0.0.0-0"]}),
                    _ => return self.serve(when, &false.into()),
                };
                self.serve(also(&is_readable)?, &false.into())?;
                self.serve(when, &Value::Null)
            }
        }
    }

    fn fractional(&mut self, when: Condition, args: &[Value]) -> Result<(), String> {
        let expression = args.first().filter(|first| !first.is_array());
        let share = |share: &Value| match share.as_array().map(Vec::as_slice) {
            Some([name]) => Ok((self.name(name)?, 1)),
            Some([name, weight]) => Ok((
                self.name(name)?,
                weight
                    .as_f64()
                    .filter(|weight| weight.fract() == 0.0)
                    .ok_or("computed or fractional weights are not supported")?
                    .max(0.0) as u64,
            )),
            _ => Err(String::from("malformed: fractional")),
        };
        let mut shares = args[usize::from(expression.is_some())..]
            .iter()
            .map(share)
            .collect::<Result<Vec<_>, _>>()?;
        let scheme = match (self.sdks.contains(&Sdk::FlagdV3), expression) {
            (false, _) => Scheme::Murmur3V1,
            (true, None) => Scheme::FlagdV3,
            (true, Some(_)) => Scheme::FlagdV3Value,
        };
        // The first generation takes the absolute value of a signed hash, which mirrors the upper half.
        if self.sdks.contains(&Sdk::FlagdV1) {
            shares.extend(shares.clone().into_iter().rev());
        }
        let is_named = |generation| self.sdks.contains(generation);
        self.out.lacks_generation = !Sdk::FLAGD_GENERATIONS.iter().any(is_named);
        let total = shares
            .iter()
            .fold(0, |sum: u64, share| sum.saturating_add(share.1));
        let Ok(total @ 1..) = i32::try_from(total) else {
            return self.serve(when, &Value::Null);
        };
        let (salt, by, missing_text) = match expression {
            None => (self.key.into(), SUBJECT_KEY.into(), None),
            Some(expression) => self.hashed(expression)?,
        };
        if missing_text.as_deref() == Some("") && by != SUBJECT_KEY && !self.logic.is_in_process {
            self.out.notes.insert(format!(
                "subjects without {by} get the variant that flagd itself gives them; for its \
                 in-process engines, name the SDK (node or python)"
            ));
        }
        let assigned = |text: Option<&str>| {
            // Before CBOR, the Python engine did not hash an empty text.
            let skips_empty = scheme == Scheme::Murmur3V1 && self.sdks.contains(&Sdk::Python);
            let text = text.filter(|text| !skips_empty || salt.len() + text.len() > 0);
            let Some(bucket) = text.map(|text| scheme.bucket(&salt, text, total as u32)) else {
                return self.name(&Value::Null);
            };
            let mut end = 0;
            Ok(shares
                .iter()
                .find(|share| {
                    end += share.1;
                    end > bucket.into()
                })
                .map(|share| share.0.clone())
                .unwrap_or_default())
        };
        let (if_missing, if_empty) = (assigned(missing_text.as_deref())?, assigned(Some(""))?);
        // Pennon's own algorithm takes an empty text for a missing one.
        if scheme == Scheme::Murmur3V1 && by != SUBJECT_KEY && if_empty != if_missing {
            self.out.rule(
                when.clone()
                    .and(Condition::test(&by, Op::In, json!([""]), &[]))?,
                &variant(&if_empty),
            );
        }
        // If the expression gives null, flagd itself hashes as if there were none. Its JavaScript and
        // Python engines serve the default variant.
        let is_flagd = scheme == Scheme::Murmur3V1 && !self.logic.is_in_process;
        if is_flagd && missing_text.is_none() && by != SUBJECT_KEY {
            let by_key = bucketing(scheme, self.key.into(), vec![SUBJECT_KEY.into()]);
            self.out.rule(
                when.clone().and(Condition::exists(&by).not()?)?,
                &rollout(by_key, &shares, Some(if_missing.clone())),
            );
            self.out.notes.insert(format!(
                "subjects without {by} are split by their targeting key, as in flagd itself; for \
                 its in-process engines, name the SDK (node or python)"
            ));
        }
        let serve = rollout(bucketing(scheme, salt, vec![by]), &shares, Some(if_missing));
        self.out.rule(when, &serve);
        Ok(())
    }

    /// The constant prefix and the attribute of a bucketing expression, and what is hashed if that is missing.
    fn hashed(&self, expression: &Value) -> Result<(String, String, Option<String>), String> {
        let (prefix, last, null) = match operation(expression) {
            Some(("cat", [prefix @ .., last])) => (
                prefix,
                last,
                Some(if self.logic.is_in_process { "null" } else { "" }),
            ),
            _ => (&[][..], expression, None),
        };
        match (
            prefix.iter().map(Value::as_str).collect::<Option<String>>(),
            json_logic::variable(last),
        ) {
            (Some(salt), Ok((by, default @ (Value::Null | Value::String(_)))))
                if by != pennon_evaluator::NOW =>
            {
                Ok((salt, by, default.as_str().or(null).map(Into::into)))
            }
            _ => Err("fractional can hash only one attribute, after a constant prefix".into()),
        }
    }
}
