//! Evaluates a proposed change beside the snapshot that it would change.

use crate::eval::decide::{Trace, decide};
use crate::eval::loaded::Snapshot;
use crate::eval::subject::Subject;
use crate::eval::usage::{AttributeFault, OperandFault};
use crate::model::ids::StateKey;
use crate::snapshot::encoding::{DecodeError, EncodedState};

/// A snapshot without and with a change. It gives out no values, so nothing can serve the change.
#[derive(Clone, Debug)]
pub struct ProposedSnapshots {
    before: Snapshot,
    after: Snapshot,
}

/// What a change does to one read. A variant is `None` if the caller's default applies.
#[derive(Debug)]
pub struct ComparedRead<'a> {
    /// The variant without the change.
    pub before: Option<&'a str>,
    /// The variant with the change.
    pub after: Option<&'a str>,
    /// Whether the variant or its value differs.
    pub has_moved: bool,
    /// What the changed snapshot could not use, without repeats.
    pub faults: Vec<AttributeFault<'a>>,
}

#[derive(Default)]
struct AllFaults(Vec<OperandFault>);

impl Trace for AllFaults {
    fn operand_fault(&mut self, fault: OperandFault) {
        if self.0.iter().all(|known| known.hash() != fault.hash()) {
            self.0.push(fault);
        }
    }
}

impl Snapshot {
    /// The same with other states, each named once. Its version and digest stay, so it must never be served.
    pub fn with_states(
        &self,
        upserts: &[EncodedState],
        removals: &[StateKey],
    ) -> Result<Self, DecodeError> {
        let table = self.table.change(upserts, removals);
        let mut changed = self.clone();
        changed.table = table.map_err(|(_, error)| error)?.into();
        Ok(changed)
    }
}

impl ProposedSnapshots {
    /// Applies the encoded states and the removals of a proposal to a copy of the snapshot.
    pub fn new(
        before: &Snapshot,
        upserts: &[bytes::Bytes],
        removals: &[StateKey],
    ) -> Result<Self, DecodeError> {
        let read = |bytes| EncodedState::from_bytes(before.environment(), bytes);
        let upserts: Vec<_> = upserts
            .iter()
            .cloned()
            .map(read)
            .collect::<Result<_, _>>()?;
        let mut keys = std::collections::BTreeSet::new();
        let mut changed = upserts.iter().map(EncodedState::state_key).chain(removals);
        if !changed.all(|key| keys.insert(key)) {
            let what = "a proposal changes a state twice";
            return Err(DecodeError::Invalid { what });
        }
        let after = before.with_states(&upserts, removals)?;
        Ok(Self {
            before: before.clone(),
            after,
        })
    }

    /// The same with one more changed state.
    pub fn with(&self, upsert: bytes::Bytes) -> Result<Self, DecodeError> {
        let after = Self::new(&self.after, &[upsert], &[])?.after;
        Ok(Self {
            before: self.before.clone(),
            after,
        })
    }

    /// The attributes of `supplied` stand in for those that the subject lacks.
    pub fn compare(
        &self,
        flag: &str,
        subject: &Subject,
        supplied: Option<&Subject>,
        now_ms: Option<u64>,
    ) -> ComparedRead<'_> {
        let [(before, _), (after, faults)] = [&self.before, &self.after].map(|snapshot| {
            let mut faults = AllFaults::default();
            let result = snapshot.table.flag_slot(flag).and_then(|(number, slot)| {
                let found = slot.found(number)?;
                let decision = slot.constant().unwrap_or_else(|| {
                    decide(
                        &snapshot.table,
                        &found,
                        subject,
                        supplied,
                        &|| now_ms,
                        &mut faults,
                    )
                });
                Some((
                    snapshot.variant_of(decision)?,
                    snapshot.value_of(decision)?.as_json(),
                ))
            });
            (result, faults.0)
        });
        ComparedRead {
            before: before.map(|(variant, _)| variant),
            after: after.map(|(variant, _)| variant),
            has_moved: before != after,
            faults: faults
                .into_iter()
                .filter_map(|fault| self.after.name_operand(fault))
                .collect(),
        }
    }
}
