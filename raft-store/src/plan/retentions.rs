//! Completes the retentions that do not say whether to store repeated exposures.

use super::Decided;
use super::approvals::parsed;
use crate::machine::Machine;
use crate::model::command::Kind;
use crate::model::values::EventRetention;

pub(super) fn update(machine: &Machine, decided: &mut Decided) {
    for write in &mut decided.writes {
        if write.object.kind() != Kind::Retention {
            continue;
        }
        let stored = parsed(machine.object(&write.object).map(|found| &*found.value));
        let mut written = parsed(write.value.as_deref());
        if EventRetention::complete(&mut written, &stored) {
            write.value = Some(written.to_string().into());
        }
    }
}
