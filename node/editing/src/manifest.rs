//! The flag manifest of the OpenFeature CLI.

use pennon_client::api::FlagManifest;
use pennon_evaluator::document::{Flag, FlagType};
use pennon_raft_store::command::Kind;
use pennon_raft_store::machine::Machine;
use serde_json::{Value, json};

use crate::cleanup::FlagFilter;
use crate::stored::document;

/// Who gets the generated code.
pub struct Audience {
    pub application: Option<String>,
    pub is_browser: bool,
}

/// The selected flags that are not archived.
pub fn of(view: &Machine, filter: &FlagFilter, audience: &Audience) -> FlagManifest {
    let is_tagged = audience
        .application
        .as_ref()
        .map(|key| view.tagged_for(key));
    let flags = view
        .objects(Kind::Flag, None, None)
        .filter(|(id, _)| {
            is_tagged
                .as_ref()
                .is_none_or(|is_tagged| is_tagged(id.key()))
        })
        .filter(|(id, _)| !(audience.is_browser && view.is_server_only(id.key())))
        .filter_map(|(id, _)| {
            let mut flag =
                document::<Flag>(view, id).filter(|flag| !flag.archived && filter.matches(flag))?;
            if audience.is_browser {
                flag.description = Default::default();
            }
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
