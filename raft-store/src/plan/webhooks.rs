//! A webhook keeps the version that created it, so that editing it loses no undelivered event.

use serde_json::json;

use super::{Decided, DraftBatch};
use crate::model::command::Kind;
use crate::model::values::{StoredValue, Webhook};

pub(super) fn update(draft: &DraftBatch, decided: &mut Decided) {
    for write in decided
        .writes
        .iter_mut()
        .filter(|write| write.object.kind() == Kind::Webhook)
    {
        let stored = draft
            .machine
            .object(&write.object)
            .and_then(|found| Webhook::parse(&found.value).ok());
        if let Some(Ok(mut webhook)) = write.value.as_deref().map(Webhook::parse) {
            webhook.since_version =
                stored.map_or(draft.version.get(), |stored| stored.since_version);
            write.value = Some(json!(webhook).to_string().into());
        }
    }
}
