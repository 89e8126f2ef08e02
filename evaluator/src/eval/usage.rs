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
    /// Identifies the name within this process.
    #[doc(hidden)]
    pub name_hash: u64,
}

/// An [`AttributeFault`] before its name is looked up.
#[derive(Clone, Copy)]
pub(crate) struct OperandFault {
    /// The flag or segment that names the operand.
    pub(crate) slot: u32,
    pub(crate) operand: Operand,
    pub(crate) is_missing: bool,
}

struct FirstFault(Option<OperandFault>);

impl Trace for FirstFault {
    #[inline(always)]
    fn operand_fault(&mut self, fault: OperandFault) {
        self.0.get_or_insert(fault);
    }
}

impl Snapshot {
    /// As [`Snapshot::decide_with_clock`], and returns the first attribute in evaluation order that was missing or had the
    /// wrong type, also in a segment or prerequisite. `exists` and `if_missing` miss nothing. It counts nothing, and does
    /// not mark the flag as used.
    #[inline]
    pub fn decide_with_fault(
        &self,
        flag: &str,
        subject: &Subject,
        clock: &dyn Fn() -> Option<u64>,
    ) -> (Decision, Option<AttributeFault<'_>>) {
        let Some((number, slot)) = self.table.flag_slot(flag) else {
            return (Decision::NOT_FOUND, None);
        };
        if let Some(decision) = slot.constant() {
            return (decision, None);
        }
        let Some(found) = slot.found(number) else {
            return (Decision::NOT_FOUND, None);
        };
        let mut first = FirstFault(None);
        let decision = decide(&self.table, &found, subject, clock, &mut first);
        (decision, first.0.and_then(|fault| self.name_fault(fault)))
    }

    fn name_fault(&self, fault: OperandFault) -> Option<AttributeFault<'_>> {
        let (texts, operands) = match &self.table.at(fault.slot)?.loaded {
            Loaded::Flag(loaded) => (&loaded.flag.texts, &loaded.flag.operands),
            Loaded::Segment(loaded) => (&loaded.segment.texts, &loaded.segment.operands),
            Loaded::Vacant => return None,
        };
        let (name, name_hash) = match fault.operand {
            Operand::SubjectKey => (SUBJECT_KEY, 0),
            Operand::Attribute(number) => {
                let operand = operands.get(number as usize)?;
                (texts.get(operand.name), operand.hash)
            }
        };
        Some(AttributeFault {
            name,
            is_missing: fault.is_missing,
            name_hash,
        })
    }

    /// The key of the decided flag, and a hash of that key and the names of its variants. Together with
    /// [`Decision::variant_index`], the hash identifies a variant in every snapshot.
    #[doc(hidden)]
    #[inline]
    pub fn flag_identity(&self, decision: Decision) -> Option<(&Arc<str>, u64)> {
        let slot = self.table.at(decision.slot())?;
        Some((&slot.key, slot.names_hash))
    }

    /// Identifies a key that is not in the snapshot, within this process.
    #[doc(hidden)]
    pub fn key_hash(key: &str) -> u64 {
        text_hash(key)
    }
}

impl Decision {
    /// The position of the variant among those of its flag.
    #[doc(hidden)]
    #[inline]
    pub fn variant_index(self) -> u16 {
        self.variant().index()
    }
}
