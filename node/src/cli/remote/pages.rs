//! Reads paginated lists to the end.

use pennon_client::api::List;
use serde_json::{Value, json};

use super::connection::{Asking, decode};
use super::place::encoded;
use crate::cli::failure::{Exit, Failure};

/// Pages that a list has at most; then something is wrong with the node.
const PAGES_MAX: usize = 10_000;

/// Reads a whole list, page by page, and the version of its last page.
pub(crate) async fn read_list(asking: &Asking, path: &str) -> Result<List, Failure> {
    decode(&read_pages(asking, path, "after").await?)
}

/// Reads a page of the history or the audit log. A table does not show large values, so it does not fetch them.
pub(crate) async fn read_changes(asking: &Asking, path: &str) -> Result<Value, Failure> {
    if asking.terminal.is_table() {
        let separator = if path.contains('?') { '&' } else { '?' };
        match asking.read(&format!("{path}{separator}values=small")).await {
            // An older node does not know the parameter.
            Err(failure) if failure.problem()["faults"][0]["parameter"] == "values" => {}
            page => return page,
        }
    }
    asking.read(path).await
}

/// Joins all pages into one body, items unchanged. `cursor` is the parameter that takes `next`.
pub(crate) async fn read_pages(
    asking: &Asking,
    path: &str,
    cursor: &str,
) -> Result<Value, Failure> {
    let mut items = Vec::new();
    let mut page = path.to_owned();
    for _ in 0..PAGES_MAX {
        let mut body = if cursor == "before" {
            read_changes(asking, &page).await?
        } else {
            asking.read(&page).await?
        };
        if let Some(found) = body["items"].as_array_mut() {
            items.append(found);
        }
        match body["next"].as_str() {
            Some(next) => page = format!("{path}?{cursor}={}", encoded(next)),
            None => return Ok(json!({"items": items, "version": body["version"]})),
        }
    }
    Err(Failure::new(
        Exit::Failure,
        format!("{path} has more than {PAGES_MAX} pages"),
    ))
}
