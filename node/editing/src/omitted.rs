//! The fields that a write keeps if it omits them, for the values that reviews and files show. The planner has the same rules.

use pennon_raft_store::command::Kind;
use pennon_raft_store::values::EventRetention;
use serde_json::Value;

use crate::visibility;

/// Makes a written value what will be stored. `stored` is null for a new object.
pub fn complete(kind: Kind, written: &mut Value, stored: &Value) {
    match kind {
        Kind::Flag => visibility::complete(written, stored),
        Kind::Retention => {
            EventRetention::complete(written, stored);
        }
        _ => {}
    }
}

/// The same for a file.
pub fn complete_file(kind: Kind, file: &mut Value, stored: &Value, is_exported: bool) {
    match kind {
        Kind::Flag => visibility::complete_file(file, stored, is_exported),
        _ => complete(kind, file, stored),
    }
}
