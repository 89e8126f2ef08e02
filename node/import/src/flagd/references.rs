//! Expands `$ref`, which can be cyclic or exponential. Its size is known before anything is copied.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::json_logic::operation;
use crate::{fields, list, memory};

const DEPTH_MAX: usize = 100;

/// The shared evaluators of one flag definition file.
pub(super) struct Evaluators<'a> {
    all: &'a Value,
    /// The memory that an evaluator takes once it is expanded.
    sizes: BTreeMap<&'a str, usize>,
}

fn reference(expression: &Value) -> Option<&str> {
    match operation(expression)? {
        ("$ref", [Value::String(name)]) => Some(name),
        _ => None,
    }
}

impl<'a> Evaluators<'a> {
    pub(super) fn new(all: &'a Value) -> Self {
        Self {
            all,
            sizes: BTreeMap::new(),
        }
    }

    /// The memory that [`Self::expand`] adds to an expression; `usize::MAX` for a cycle.
    pub(super) fn growth(&mut self, expression: &'a Value, depth: usize) -> usize {
        if depth > DEPTH_MAX {
            return usize::MAX;
        }
        let Some(name) = reference(expression) else {
            return list(expression)
                .chain(fields(expression).map(|(_, field)| field))
                .fold(0, |sum, one| {
                    sum.saturating_add(self.growth(one, depth + 1))
                });
        };
        if let Some(size) = self.sizes.get(name) {
            return *size;
        }
        // Only a cycle sees this value.
        self.sizes.insert(name, usize::MAX);
        let all = self.all;
        let size = memory(&all[name]).saturating_add(self.growth(&all[name], depth + 1));
        self.sizes.insert(name, size);
        size
    }

    /// Replaces shared evaluators and `$flagd.flagKey` with their values. Check [`Self::growth`] first.
    pub(super) fn expand(&self, expression: &Value, flag: &str) -> Result<Value, String> {
        let mut expanded = expression.clone();
        let mut pending = vec![(&mut expanded, 0)];
        while let Some((node, depth)) = pending.pop() {
            if depth > DEPTH_MAX {
                return Err("the targeting is nested too deeply".into());
            }
            let replacement = match (reference(node), operation(node)) {
                (Some(name), _) => {
                    let evaluator = self.all.get(name);
                    Some(
                        evaluator
                            .ok_or_else(|| format!("malformed: no evaluator {name:?}"))?
                            .clone(),
                    )
                }
                (_, Some(("var", [name, ..]))) if name == "$flagd.flagKey" => Some(flag.into()),
                _ => None,
            };
            match (replacement, node) {
                (Some(replacement), node) => {
                    *node = replacement;
                    pending.push((node, depth + 1));
                }
                (_, Value::Array(items)) => {
                    pending.extend(items.iter_mut().map(|item| (item, depth + 1)))
                }
                (_, Value::Object(fields)) => {
                    pending.extend(fields.values_mut().map(|field| (field, depth + 1)))
                }
                _ => {}
            }
        }
        Ok(expanded)
    }
}
