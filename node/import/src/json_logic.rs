//! JsonLogic conditions, with flagd's operators, that compare attributes with constants.

use pennon_evaluator::{NOW, Op, SUBJECT_KEY, Subject};
use serde_json::{Map, Value, json};

use super::condition::{Condition, Matching, accepts};

pub(super) fn operation(expression: &Value) -> Option<(&str, &[Value])> {
    let (op, args) = expression
        .as_object()
        .filter(|fields| fields.len() == 1)?
        .iter()
        .next()?;
    Some((
        op,
        args.as_array()
            .map_or(std::slice::from_ref(args), Vec::as_slice),
    ))
}

/// Whether the result is always true or false.
pub(super) fn is_boolean(expression: &Value) -> bool {
    match operation(expression) {
        Some(("and" | "or", args)) => args.iter().all(is_boolean),
        Some((op, _)) => op == "in" || op.starts_with(['!', '=', '<', '>']),
        None => expression.is_boolean(),
    }
}

/// The attribute that a `var` reads, and its default.
pub(super) fn variable(expression: &Value) -> Result<(String, &Value), String> {
    let Some(("var", [Value::String(name), rest @ ..])) = operation(expression) else {
        return Err(unsupported(expression));
    };
    let default = rest.first().unwrap_or(&Value::Null);
    let reads_list = name
        .split('.')
        .skip(1)
        .any(|part| part == "length" || part.parse::<u32>().is_ok());
    match name.as_str() {
        _ if reads_list || default.is_object() => Err(unsupported(expression)),
        "targetingKey" => Ok((SUBJECT_KEY.into(), default)),
        "$flagd.timestamp" => Ok((NOW.into(), default)),
        _ => Ok((super::attribute(name.clone())?, default)),
    }
}

fn unsupported(expression: &Value) -> String {
    format!("unsupported expression {:.80}", expression.to_string())
}

#[derive(Clone, Copy)]
pub(super) struct Logic {
    /// Whether the JavaScript or Python engine evaluates, and not flagd itself. In those, null loosely
    /// equals 0 and false.
    pub(super) is_in_process: bool,
}

impl Logic {
    /// When the expression is truthy.
    pub(super) fn condition(self, expression: &Value) -> Result<Condition, String> {
        let Some((op, args)) = operation(expression) else {
            return Ok((![
                json!(null),
                json!(false),
                json!(0),
                json!(0.0),
                json!(""),
                json!([]),
            ]
            .contains(expression))
            .into());
        };
        match (op, args) {
            ("and", [_, ..]) => args.iter().try_fold(Condition::from(true), |all, one| {
                all.and(self.condition(one)?)
            }),
            ("or", [_, ..]) => args.iter().try_fold(Condition::from(false), |any, one| {
                Ok(any.or(self.condition(one)?))
            }),
            ("!", [one]) => self.condition(one)?.not(),
            ("!!", [one]) => self.condition(one),
            ("if" | "?:", _) => {
                let (branches, otherwise) = args.as_chunks();
                branches.iter().try_rfold(
                    self.condition(otherwise.first().unwrap_or(&Value::Null))?,
                    |otherwise, [test, then]| {
                        let test = self.condition(test)?;
                        Ok(test
                            .clone()
                            .and(self.condition(then)?)?
                            .or(test.not()?.and(otherwise)?))
                    },
                )
            }
            ("var", _) => self.comparison("!!", expression, &Value::Null),
            ("missing", [_, ..]) => {
                let is_missing = |name| json!({"in": [{"var": name}, [null, ""]]});
                self.condition(&json!({"or": Value::from_iter(args.iter().map(is_missing))}))
            }
            ("!=" | "!==", [a, b]) => self.comparison(&op.replace('!', "="), a, b)?.not(),
            ("<" | "<=", [low, middle, high]) => self
                .comparison(op, low, middle)?
                .and(self.comparison(op, middle, high)?),
            ("sem_ver", [a, Value::String(op), b]) => {
                self.comparison(&format!("sem_ver {op}"), a, b)
            }
            (_, [a, b]) => self.comparison(op, a, b),
            _ => Err(unsupported(expression)),
        }
    }

    fn comparison(self, op: &str, a: &Value, b: &Value) -> Result<Condition, String> {
        let refusal = || unsupported(&json!({op: [a, b]}));
        let (op, read, constant) = match (a.is_object(), b.is_object(), op) {
            (true, false, _) => (op.into(), a, b),
            (false, true, "in") => ("contains".into(), b, a),
            (false, true, _) if !op.ends_with("_with") => (
                if op.contains('<') {
                    op.replace('<', ">")
                } else {
                    op.replace('>', "<")
                },
                b,
                a,
            ),
            _ => return Err(refusal()),
        };
        let (name, default) = variable(read)?;
        if name == NOW {
            return timestamp(&op, constant).ok_or_else(refusal);
        }
        let test = |op, values, options: &[Matching]| Condition::test(&name, op, values, options);
        let present = match (op.as_str(), constant) {
            ("!!", _) => test(Op::In, json!([false, 0, ""]), &[])
                .negate()?
                .and(Condition::exists(&name))?,
            ("==" | "===", Value::Null) => false.into(),
            ("==", Value::Bool(value)) => test(Op::In, json!([value, u8::from(*value)]), &[]),
            ("==", _)
                if constant
                    .as_str()
                    .is_none_or(|text| text.parse::<f64>().is_ok()) =>
            {
                test(Op::In, json!([constant]), &[Matching::Lenient])
            }
            ("==" | "===", _) => test(Op::In, json!([constant]), &[]),
            ("in", Value::Array(items)) => test(
                Op::In,
                items
                    .iter()
                    .filter(|item| !item.is_null())
                    .cloned()
                    .collect(),
                &[],
            ),
            ("contains", Value::String(_)) => {
                test(Op::Contains, json!([constant]), &[Matching::WholeItems])
            }
            ("starts_with", Value::String(_)) => test(Op::StartsWith, json!([constant]), &[]),
            ("ends_with", Value::String(_)) => test(Op::EndsWith, json!([constant]), &[]),
            ("<" | "<=" | ">" | ">=", Value::Number(_)) => test(
                ordering(&op).ok_or_else(refusal)?,
                json!([constant]),
                &[Matching::Lenient],
            ),
            _ => version(&name, &op, constant).ok_or_else(refusal)?,
        };
        // A missing attribute has the default of its `var`, or is null, which is 0 in a comparison of numbers.
        let holds_for = |value: &Value| {
            let subject = match value.as_str() {
                Some(key) if name == SUBJECT_KEY => Ok(Subject::new(key)),
                _ => Subject::from_json("", &Map::from_iter([(name.clone(), value.clone())])),
            };
            subject
                .ok()
                .and_then(|subject| present.holds(&subject))
                .ok_or_else(refusal)
        };
        let if_missing = match (op.as_str(), constant) {
            _ if !default.is_null() => holds_for(default)?,
            ("==" | "===", Value::Null) => true,
            ("==", _) => {
                self.is_in_process && (constant.as_f64() == Some(0.0) || *constant == false)
            }
            ("in", Value::Array(items)) => items.contains(&Value::Null),
            ("<=" | ">=", _) if constant.as_f64() == Some(0.0) => self.is_in_process,
            ("<" | "<=" | ">" | ">=", _) => holds_for(&json!("0"))?,
            _ => false,
        };
        Ok(if if_missing {
            present.or(Condition::exists(&name).not()?)
        } else {
            present
        })
    }
}

fn ordering(op: &str) -> Option<Op> {
    match op {
        "<" => Some(Op::Lt),
        "<=" => Some(Op::Lte),
        ">" => Some(Op::Gt),
        ">=" => Some(Op::Gte),
        _ => None,
    }
}

/// flagd's time is in whole seconds.
fn timestamp(op: &str, seconds: &Value) -> Option<Condition> {
    let seconds = seconds.as_f64()?;
    let first = match op {
        "<" | ">=" => seconds.ceil(),
        "<=" | ">" => seconds.floor() + 1.0,
        _ => return None,
    };
    let bound = json!([jiff::Timestamp::from_second(first as i64).ok()?.to_string()]);
    Some(match op.starts_with('<') {
        true => Condition::test(NOW, Op::Before, bound, &[]),
        false => Condition::test(NOW, Op::After, bound, &[Matching::Inclusive]),
    })
}

fn version(name: &str, op: &str, bound: &Value) -> Option<Condition> {
    let bound = bound.as_str().filter(|_| accepts(Op::SemverEq, bound))?;
    let test = |op: Op, bound: &str| Condition::test(name, op, json!([bound]), &[]);
    let mut numbers = bound
        .trim_start_matches(['v', 'V'])
        .split(['-', '+'])
        .next()?
        .split('.')
        .map(str::parse::<u128>);
    let (major, minor) = (numbers.next()?.ok()?, numbers.next().unwrap_or(Ok(0)).ok()?);
    let between = |[a, b]: [u128; 2], [c, d]: [u128; 2]| {
        test(Op::SemverGte, &format!("{a}.{b}.0-0"))
            .and(test(Op::SemverLt, &format!("{c}.{d}.0-0")))
            .ok()
    };
    match op.strip_prefix("sem_ver ")? {
        "=" => Some(test(Op::SemverEq, bound)),
        "!=" => Some(test(Op::SemverLt, bound).or(test(Op::SemverGt, bound))),
        "^" => between([major, 0], [major + 1, 0]),
        "~" => between([major, minor], [major, minor + 1]),
        op => Some(test(
            Op::named(&format!("semver_{}", ordering(op)?))?,
            bound,
        )),
    }
}
