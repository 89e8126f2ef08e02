//! The replicated half of Pennon: what is written, how it is decided, and where it is kept.
//!
//! ```text
//!  Request ────────plan──► Item ──Batch──► Raft log ──► Machine::apply ──► MachineView (source configuration,
//!   (what people ask)      (decided and     (log/,       (pure, total,      compiled states,
//!                           compiled)        vote)        same everywhere)   digest, one version)
//! ```
//!
//! - [`command`]: the shapes that go into the log. [`plan`]: the leader's decision about a change
//!   set. [`machine`]: the pure state machine. [`codec`]: format tag, length, crc, body.
//! - [`level`]: what a release may ask of a cluster that is being upgraded. [`tail`]: how records gain fields.
//! - [`legacy`]: the readers of what older releases stored.
//! - [`backup`]: the whole state as one file, and clusters made anew.
//! - [`log`], [`vote`], [`identity`], [`snapshot_file`], [`history`], [`disk`]: what is on disk.
//! - [`changes`]: the history, read back.
//! - [`exposures`]: who saw which variant, counted once; beside the log, never in it.
//! - [`directory`]: what the parts of a data directory must be to each other.
//! - [`raft`]: the one facade over openraft. No openraft type is visible outside this crate.
//!
//! Source layers, lowest first: `storage` and `legacy`; `model`; `exposures` and `machine`; `plan`, `history` and
//! `changes`; `consensus`; `backup`.

pub mod backup;
pub mod changes;
mod consensus;
pub mod exposures;
pub mod history;
pub mod legacy;
pub mod machine;
mod model;
pub mod plan;
mod storage;

pub use consensus::{dice, raft};
pub use model::fields::raw_fields;
pub use model::{command, deduplication, level, merge, values};
pub use storage::{codec, directory, disk, identity, log, snapshot_file, tail, vote};
