//! The `pennon` binary as a library: its table of commands, and the released paths of the crates beside it.

#[macro_use(build)]
extern crate pennon_evaluator;

pub mod cli;

#[doc(hidden)]
pub use pennon_server::broken;
pub use pennon_server::{
    auth, clock, confirm, core, delivery, exposures, formation, http, membership, net, overview,
    peer, server, settings, space, tls, writer,
};

/// The statistics of experiments.
pub mod experiments {
    pub use pennon_analysis::statistics;
}
