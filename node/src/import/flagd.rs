//! flagd's flag definitions. A targeting expression becomes an ordered list of rules.

use pennon_evaluator::{Op, SUBJECT_KEY, Scheme};
use serde_json::{Map, Value, json};

use super::condition::{Condition, Matching};
use super::json_logic::{self, Logic, operation};
use super::{CALLER_DEFAULT, Sdk, Translated, Translation, bucketing, rollout, variant};

pub(super) fn translate(document: &Value, sdks: &[Sdk]) -> Result<Translation, String> {
    let flags = document["flags"].as_object().into_iter().flatten();
    let flags =
        flags.map(|(key, one)| (key.clone(), flag(key, one, &document["$evaluators"], sdks)));
    Ok(Translation {
        flags: flags.collect(),
        ..Translation::default()
    })
}

fn flag(key: &str, flag: &Value, evaluators: &Value, sdks: &[Sdk]) -> Result<Translated, String> {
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
        is_python: sdks.contains(&Sdk::Python),
    };
    let mut translator = Translator {
        key,
        variants,
        default: &flag["defaultVariant"],
        sdks,
        logic,
        out: Translated::new(enabled),
    };
    translator.serve(
        true.into(),
        &json_logic::resolve(&flag["targeting"], evaluators, key)?,
    )?;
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
        if !self
            .sdks
            .iter()
            .any(|sdk| matches!(sdk, Sdk::FlagdV1 | Sdk::FlagdV2 | Sdk::FlagdV3))
        {
            self.out.notes.insert(
                "buckets as flagd 0.15 does; other generations assign differently, so check --sdk"
                    .into(),
            );
        }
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
        let assigned = |text: Option<&str>| {
            let text =
                text.filter(|text| scheme != Scheme::Murmur3V1 || salt.len() + text.len() > 0);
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
                Some(if self.logic.is_python { "null" } else { "" }),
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
