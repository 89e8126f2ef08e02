//! Request handlers, one file per resource. `objects` and `history` serve every object kind.

pub(super) mod audit;
pub(super) mod backup;
pub(super) mod changes;
pub(super) mod cluster;
pub(super) mod console;
pub(super) mod evaluate;
pub(crate) mod events;
pub(crate) mod experiments;
pub(super) mod exposures;
pub(crate) mod health;
pub(super) mod history;
pub(crate) mod ingest;
pub(super) mod objects;
pub(super) mod ofrep_stream;
pub(super) mod openfeature;
pub(crate) mod pending;
pub(crate) mod preview;
pub(super) mod receipts;
pub(super) mod settings;
pub(crate) mod sign_in;
pub(super) mod snapshots;
pub(super) mod states;
pub(super) mod stream;
pub(crate) mod usage;
pub(super) mod warnings;
pub(super) mod write;
