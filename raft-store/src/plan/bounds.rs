//! Refuses writes that are valid on their own but would leave a snapshot that clients cannot use.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::{
    CLOSURE_MAX, DEPTH_MAX, EnvironmentKey, Fault, FlagConfig, StateKey, check_graph,
};
use serde_json::Value;

use super::Decided;
use super::derive::object_of;
use crate::machine::Machine;
use crate::model::command::Refusal;

/// JSON readers stop at 128 levels, and responses wrap a variant in a few more.
const NESTING_MAX: usize = 120;

/// Every variant must stay readable inside a JSON response.
pub(super) fn check_nesting(config: &FlagConfig) -> Result<(), Vec<Fault>> {
    match config
        .variants
        .iter()
        .find(|(_, value)| nesting(value) > NESTING_MAX)
    {
        None => Ok(()),
        Some((name, _)) => Err(vec![Fault::new(
            "/variants",
            format!("variant {name:?} is nested more than {NESTING_MAX} levels deep"),
        )]),
    }
}

fn nesting(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(nesting).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(nesting).max().unwrap_or(0),
        _ => 0,
    }
}

/// A new dependency must not take any dependent state past [`CLOSURE_MAX`]. The graph is already
/// known to be acyclic and of bounded depth.
pub(super) fn check_dependents(
    before: &Machine,
    next: &Machine,
    decided: &Decided,
) -> Result<(), Refusal> {
    let mut graphs: BTreeMap<&EnvironmentKey, Visited> = BTreeMap::new();
    for change in &decided.compiled {
        let environment = &change.environment;
        let uses = |key: &StateKey| dependencies(next, environment, key);
        let had = dependencies(before, environment, &change.key);
        if uses(&change.key)
            .iter()
            .all(|key| had.binary_search(key).is_ok())
        {
            continue;
        }
        let visited = graphs.entry(environment).or_default();
        let mut queue: Vec<&StateKey> = next.users_of(environment, &change.key).collect();
        while let Some(key) = queue.pop() {
            if !visited.states.insert(key.clone()) {
                continue;
            }
            queue.extend(next.users_of(environment, key));
            if visited.paths_below(key, &uses) > CLOSURE_MAX && visited.counted.insert(uses(key)) {
                check_graph(key, &uses, DEPTH_MAX).map_err(|fault| Refusal::Invalid {
                    write: object_of(environment, &change.key)
                        .map_or(0, |object| decided.at(&object)),
                    faults: vec![Fault::new("", format!("with this change, {fault}"))],
                })?;
            }
        }
    }
    Ok(())
}

/// Keeps the check cheap when thousands of flags use the changed state.
#[derive(Default)]
struct Visited {
    states: BTreeSet<StateKey>,
    paths: BTreeMap<StateKey, usize>,
    /// Lists of direct dependencies whose closure was counted exactly.
    counted: BTreeSet<Vec<StateKey>>,
}

impl Visited {
    /// An upper bound on the closure of a state: shared dependencies count once per path.
    fn paths_below(&mut self, key: &StateKey, uses: &dyn Fn(&StateKey) -> Vec<StateKey>) -> usize {
        if let Some(known) = self.paths.get(key) {
            return *known;
        }
        let paths: usize = uses(key)
            .iter()
            .map(|used| 1 + self.paths_below(used, uses))
            .sum();
        *self
            .paths
            .entry(key.clone())
            .or_insert(paths.min(CLOSURE_MAX + 1))
    }
}

/// The flags and segments that a state uses directly, sorted. Layers and experiments are only names.
pub(super) fn dependencies(
    machine: &Machine,
    environment: &EnvironmentKey,
    key: &StateKey,
) -> Vec<StateKey> {
    let state = machine
        .compiled(environment)
        .and_then(|here| here.state(key));
    let uses = state.into_iter().flat_map(|state| state.uses.iter());
    uses.filter(|used| used.kind().has_state())
        .cloned()
        .collect()
}
