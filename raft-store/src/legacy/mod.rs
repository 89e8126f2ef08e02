//! Readers of what earlier releases stored. Nothing here writes.

pub(crate) mod events;
