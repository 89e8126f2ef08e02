//! Whether browsers may see a flag, for the values that reviews and files show. The planner has the same rule.
//!
//! A stored definition without `server_only` is visible. In a write, the missing field means "as it is", and for a new
//! flag "hidden".

use serde_json::Value;

pub const FIELD: &str = "server_only";

pub fn is_hidden(definition: &Value) -> bool {
    definition[FIELD] == true
}

/// Writes the field into a stored definition, so that the value means the same wherever it is written again.
pub fn spell_out(definition: &mut Value) {
    if definition.is_object() {
        definition[FIELD] = is_hidden(definition).into();
    }
}

/// Makes a written definition what will be stored. `stored` is null for a new flag.
pub fn complete(written: &mut Value, stored: &Value) {
    if !written.is_object() || !written[FIELD].is_null() {
        return;
    }
    if stored.is_null() {
        written[FIELD] = true.into();
    } else if let Some(value) = stored.get(FIELD) {
        written[FIELD] = value.clone();
    }
}

/// The same for a file. Only an export from before this default lacks the field, and its flags were visible.
pub fn complete_file(file: &mut Value, stored: &Value, is_exported: bool) {
    if stored.is_null() && is_exported && file[FIELD].is_null() {
        return spell_out(file);
    }
    complete(file, stored);
    // An export spells out what the stored definition leaves unsaid. That is no edit.
    if let (Some(fields), true) = (file.as_object_mut(), stored.is_object())
        && stored.get(FIELD).is_none()
        && fields.get(FIELD) == Some(&Value::Bool(false))
    {
        fields.shift_remove(FIELD);
    }
}

/// Whether a file says the same as a stored object of any kind.
pub fn is_file_of(file: &Value, stored: &Value) -> bool {
    let mut file = file.clone();
    complete_file(&mut file, stored, true);
    file == *stored
}

/// Keeps a flag hidden in a value that goes back to an earlier one. Returns whether that changed the value.
pub(crate) fn keep_hidden(earlier: &mut Value, stored: &Value) -> bool {
    let would_show = earlier.is_object() && is_hidden(stored) && !is_hidden(earlier);
    if would_show {
        earlier[FIELD] = true.into();
    }
    would_show
}

/// Says that an undo or a restore has left a flag hidden.
pub(crate) fn stays_hidden(flag: &str) -> String {
    format!("{flag} stays hidden from browsers; to show it: pennon flag visibility {flag} all")
}
