//! Loads a snapshot and evaluates its flags for a subject.

mod decide;
pub(crate) mod evaluate;
pub(crate) mod explain;
pub(crate) mod exposure;
pub(crate) mod loaded;
mod program;
pub(crate) mod proposed;
pub(crate) mod subject;
mod subject_set;
mod table;
pub(crate) mod usage;
