//! The [operations](ops) and JSON bodies of the HTTP API.
//!
//! Nodes serialize these types, [`Admin`](crate::admin::Admin) deserializes them, and `/openapi.json` is generated
//! from them. Unknown fields are ignored and enumerations are open, so an older client can read a newer node.
//!
//! ```
//! use pennon_client::serde_json;
//! use pennon_client::api::Written;
//! let written: Written = serde_json::from_str(r#"{"key": "dark", "version": 7, "added_later": 1}"#)?;
//! assert!(written.previous_version.is_none() && written.warnings.is_empty());
//! # Ok::<(), serde_json::Error>(())
//! ```

#[macro_use]
mod macros;

mod alerts;
mod cluster;
mod delivery;
mod descriptions;
mod edits;
mod evaluation;
mod events;
mod experiments;
mod exposures;
mod fields;
mod findings;
mod history;
mod import;
mod live;
mod movers;
mod objects;
#[macro_use]
mod operation;
pub mod ops;
mod outlines;
mod preview;
mod problems;
mod reason;
mod releases;
mod requests;
#[cfg(feature = "schema")]
pub mod schema;
mod sync;
mod usage;
mod values;

pub use self::{
    alerts::*, cluster::*, delivery::*, descriptions::*, edits::*, evaluation::*, events::*,
    experiments::*, exposures::*, findings::*, history::*, import::*, live::*, movers::*,
    objects::*, operation::*, outlines::*, preview::*, problems::*, reason::*, releases::*,
    requests::*, sync::*, usage::*, values::*,
};
