//! Takes a deleted flag out of the preview environments, which would otherwise keep it in use.

use pennon_evaluator::document::{Document, Policy};
use pennon_evaluator::{StateKey, StateKind};

use super::approvals::parsed;
use super::{Decided, DraftBatch};
use crate::model::command::{Expected, Kind, ObjectId, Write};

pub(super) fn update(draft: &DraftBatch, decided: &mut Decided) {
    let machine = &draft.machine;
    let deleted = decided
        .writes
        .iter()
        .filter(|write| write.object.kind() == Kind::Flag && write.value.is_none());
    let deleted = Vec::from_iter(deleted.map(|write| write.object.key_arc()));
    let previews = machine.environments();
    for preview in previews.filter(|key| machine.is_preview(key.as_str())) {
        let policy = |flag: &str| ObjectId::policy(preview.clone(), flag);
        let mut values = std::collections::BTreeMap::new();
        for key in deleted
            .iter()
            .flat_map(|key| StateKey::new(StateKind::Flag, key))
        {
            for user in machine
                .users_of(preview, &key)
                .map(|user| policy(user.key()))
            {
                let stored = parsed(machine.object(&user).map(|found| &*found.value));
                if let Ok(mut edited) = Policy::from_json(&stored) {
                    let is_deleted = |flag: &str| deleted.iter().any(|key| **key == *flag);
                    edited
                        .prerequisites
                        .retain(|one| !is_deleted(one.flag.as_str()));
                    values.insert(user, Some(edited.to_json_like(&stored).to_string().into()));
                }
            }
        }
        values.extend(deleted.iter().map(|key| (policy(key), None)));
        values.retain(|object, _| {
            machine.object(object).is_some() && !decided.index.contains_key(object)
        });
        decided
            .writes
            .extend(values.into_iter().map(|(object, value)| Write {
                object,
                value,
                expected: Expected::Any,
            }));
    }
}
