//! Keeps watermarks from moving back or into the future, and deletes them with their environment.

use super::{Decided, DraftBatch};
use crate::model::command::{Expected, Kind, Refusal, Write};
use crate::model::values::{StoredValue, Watermark, require};

pub(super) fn update(draft: &DraftBatch, decided: &mut Decided) -> Result<(), Refusal> {
    let machine = &draft.machine;
    let mut orphans = Vec::new();
    for Write { object, value, .. } in &decided.writes {
        match (object.kind(), value) {
            (Kind::Watermark, Some(text)) => {
                let invalid = |faults| Refusal::Invalid {
                    write: decided.at(object),
                    faults,
                };
                let time_ms = Watermark::parse(text).map_err(invalid)?.time_ms();
                let check = |holds, why: String| {
                    require(holds, "/complete_until", why).map_err(|fault| invalid(vec![fault]))
                };
                check(time_ms <= draft.time_ms, "is in the future".into())?;
                if let Some(stored) = machine.watermark(object) {
                    check(
                        time_ms >= stored.time_ms(),
                        format!("cannot move back from {}", stored.complete_until),
                    )?;
                }
            }
            (Kind::Environment, None) => {
                let deleted = machine
                    .environments()
                    .filter(|key| key.as_str() == object.key());
                let own = deleted.flat_map(|key| machine.objects(Kind::Watermark, Some(key), None));
                orphans.extend(own.map(|(id, _)| id.clone()));
            }
            _ => {}
        }
    }
    orphans.retain(|object| !decided.index.contains_key(object));
    decided
        .writes
        .extend(orphans.into_iter().map(|object| Write {
            object,
            value: None,
            expected: Expected::Any,
        }));
    Ok(())
}
