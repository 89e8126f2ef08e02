//! The flag manifest of the OpenFeature CLI.

use pennon_client::api::FlagManifest;
use pennon_evaluator::document::{Flag, FlagType};
use pennon_raft_store::command::Kind;
use pennon_raft_store::machine::Machine;
use serde_json::{Value, json};

use crate::cleanup::FlagFilter;
use crate::stored::document;

/// The selected flags that are not archived.
pub fn of(view: &Machine, filter: &FlagFilter) -> FlagManifest {
    let flags = view
        .objects_of(Kind::Flag, None, None)
        .filter_map(|(id, _)| {
            let flag =
                document::<Flag>(view, id).filter(|flag| !flag.archived && filter.matches(flag))?;
            Some((id.key().to_owned(), entry(&flag)))
        });
    build!(FlagManifest {
        flags: flags.collect()
    })
}

/// The default is the off variant. A manifest has no null, so that becomes the empty value of the type.
fn entry(flag: &Flag) -> Value {
    let (name, empty) = match flag.value_type {
        FlagType::Boolean => ("boolean", json!(false)),
        FlagType::String => ("string", json!("")),
        FlagType::Number if flag.is_integer() => ("integer", json!(0)),
        FlagType::Number => ("float", json!(0)),
        _ => ("object", json!({})),
    };
    let off = flag
        .variants
        .get(&flag.off_variant)
        .filter(|value| !value.is_null());
    let mut entry = json!({"flagType": name, "defaultValue": off.unwrap_or(&empty)});
    if !flag.description.is_empty() {
        entry["description"] = flag.description.as_str().into();
    }
    entry
}
