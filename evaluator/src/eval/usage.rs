//! What clients and nodes need to count evaluations. The evaluator keeps no counts.

use std::sync::Arc;

use crate::eval::decide::{Trace, decide};
use crate::eval::evaluate::Decision;
use crate::eval::loaded::Snapshot;
use crate::eval::program::Operand;
use crate::eval::subject::Subject;
use crate::eval::table::Loaded;
use crate::model::policy::SUBJECT_KEY;
use crate::operators::key_table::text_hash;

/// An attribute that a clause or a split needed, and could not use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AttributeFault<'a> {
    /// The name of the attribute, or `subject_key`.
    pub name: &'a str,
    /// Whether the subject lacks it. Otherwise it has the wrong type.
    pub is_missing: bool,
}

/// An [`AttributeFault`] before its name is looked up.
#[derive(Clone, Copy)]
pub(crate) struct OperandFault {
    /// The flag or segment that names the operand.
    pub(crate) slot: u32,
    pub(crate) operand: Operand,
    pub(crate) name_hash: u64,
    pub(crate) is_missing: bool,
}

impl OperandFault {
    #[inline]
    pub(crate) fn hash(self) -> u64 {
        self.name_hash ^ u64::from(self.is_missing)
    }
}

/// Receives the first fault of an evaluation. Counting needs its name only once, so that is looked up separately.
#[derive(Clone, Copy, Default)]
pub struct FirstFault(Option<OperandFault>);

impl FirstFault {
    /// Identifies the attribute and its problem within this process.
    #[inline]
    pub fn hash(&self) -> Option<u64> {
        self.0.map(OperandFault::hash)
    }
}

impl Trace for FirstFault {
    #[inline(always)]
    fn operand_fault(&mut self, fault: OperandFault) {
        self.0.get_or_insert(fault);
    }
}

impl Snapshot {
    /// As [`Snapshot::decide_with_clock`], and returns the first attribute in evaluation order that was missing or had the
    /// wrong type, also in a segment or prerequisite. `exists` and `if_missing` miss nothing. It counts nothing.
    pub fn decide_with_fault(
        &self,
        flag: &str,
        subject: &Subject,
        clock: &dyn Fn() -> Option<u64>,
    ) -> (Decision, Option<AttributeFault<'_>>) {
        let mut first = FirstFault::default();
        let (decision, _) = self.decide_for_counting(flag, subject, None, clock, &mut first);
        (decision, self.name_fault(&first))
    }

    /// Also returns a hash of the key and the names of the variants, if the snapshot knows the key. Together with
    /// [`Decision::variant_index`], it identifies a variant in every snapshot of this process. The attributes of `supplied`
    /// stand in for those that the subject lacks.
    #[inline(always)]
    pub fn decide_for_counting(
        &self,
        flag: &str,
        subject: &Subject,
        supplied: Option<&Subject>,
        clock: &dyn Fn() -> Option<u64>,
        first: &mut FirstFault,
    ) -> (Decision, Option<u64>) {
        let Some((number, slot)) = self.table.flag_slot(flag) else {
            return (Decision::NOT_FOUND, None);
        };
        if let Some(decision) = slot.constant() {
            return (decision, Some(slot.names_hash));
        }
        match slot.found(number) {
            Some(found) => (
                decide(&self.table, &found, subject, supplied, clock, first),
                Some(slot.names_hash),
            ),
            None => (Decision::NOT_FOUND, None),
        }
    }

    /// Names the fault of an evaluation on this snapshot.
    pub fn name_fault(&self, first: &FirstFault) -> Option<AttributeFault<'_>> {
        self.name_operand(first.0?)
    }

    pub(crate) fn name_operand(&self, fault: OperandFault) -> Option<AttributeFault<'_>> {
        let (texts, operands) = match &self.table.at(fault.slot)?.loaded {
            Loaded::Flag(loaded) => (&loaded.flag.texts, &loaded.flag.operands),
            Loaded::Segment(loaded) => (&loaded.segment.texts, &loaded.segment.operands),
            Loaded::Vacant => return None,
        };
        let name = match fault.operand {
            Operand::SubjectKey => SUBJECT_KEY,
            Operand::Attribute(number) => texts.get(operands.get(number as usize)?.name),
        };
        Some(AttributeFault {
            name,
            is_missing: fault.is_missing,
        })
    }

    /// The key of the decided flag, without an allocation.
    pub fn shared_key(&self, decision: Decision) -> Option<Arc<str>> {
        Some(Arc::clone(&self.table.at(decision.slot())?.key))
    }

    /// Identifies a key that is not in the snapshot, within this process.
    #[inline]
    pub fn key_hash(key: &str) -> u64 {
        text_hash(key)
    }
}

impl Decision {
    /// The position of the variant among those of its flag.
    #[inline]
    pub fn variant_index(self) -> u16 {
        self.variant().index()
    }
}
