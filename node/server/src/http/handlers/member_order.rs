//! Keeps the stored order of a large segment's members, which means nothing.
//!
//! The history stores the difference between two texts. Without this, a list from a query without `ORDER BY` would be stored
//! whole each time. Files keep their own order, because their records and merges compare lists as they are written.

use std::sync::Arc;

use foldhash::{HashMap, HashMapExt};
use pennon_evaluator::Patch;
use pennon_raft_store::command::Kind;
use pennon_raft_store::plan::{Operation, Request};
use pennon_raft_store::raw_fields;
use serde_json::value::RawValue;

use crate::http::framework::call::Call;
use crate::http::framework::problem::Problem;

/// Reorders the lists in the puts of large segments.
pub(super) async fn keep(call: &Call, request: &mut Request) -> Result<(), Problem> {
    let writes = &mut request.writes;
    if !writes.iter().any(|one| one.object.kind() == Kind::Segment) {
        return Ok(());
    }
    let has_records = writes
        .iter()
        .any(|one| one.object.kind() == Kind::AppliedFile);
    let is_restore = request.onto.is_some();
    if has_records || is_restore || request.origin.is_from_files() {
        return Ok(());
    }
    let core = call.core()?;
    let view = core.view();
    for write in writes
        .iter_mut()
        .filter(|one| one.object.kind() == Kind::Segment)
    {
        if let (Operation::Put(text), Some(stored)) =
            (&mut write.operation, view.object(&write.object))
            && stored.value.len() >= Patch::VALUE_LEN_MIN
        {
            let (given, stored) = (text.clone(), stored.value.clone());
            let ordered = core.compute(move || in_stored_order(given, &stored)).await;
            *text = ordered.map_err(|why| Problem::internal(&why))?;
        }
    }
    Ok(())
}

/// An invalid value stays as it is, for the leader to refuse.
fn in_stored_order(mut given: Arc<str>, stored: &str) -> Arc<str> {
    for list in ["included", "excluded"] {
        if let Some(text) = with_ordered_list(&given, stored, list) {
            given = text.into();
        }
    }
    given
}

fn with_ordered_list(given: &str, stored: &str, list: &str) -> Option<String> {
    let old: Vec<&RawValue> = serde_json::from_str(raw_fields(stored)?.get(list)?).ok()?;
    let field = *raw_fields(given)?.get(list)?;
    let items: Vec<&RawValue> = serde_json::from_str(field).ok()?;
    let mut items = Vec::from_iter(items.into_iter().map(RawValue::get));
    // The fault of another item names its position.
    if !items
        .iter()
        .all(|item| item.starts_with('"') && item.len() > 2)
    {
        return None;
    }
    let mut positions = HashMap::with_capacity(old.len());
    positions.extend(old.into_iter().map(RawValue::get).zip(0_usize..));
    // The sort is stable, so new ids follow in their given order.
    items.sort_by_cached_key(|item| positions.get(item).copied().unwrap_or(usize::MAX));
    let start = field.as_ptr().addr() - given.as_ptr().addr();
    let (before, after) = (&given[..start], &given[start + field.len()..]);
    Some(format!("{before}[{}]{after}", items.join(",")))
}
