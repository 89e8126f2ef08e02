//! The commands that call a cluster, with their input and output. `pennon-node` has the table of commands.

#![allow(
    missing_docs,
    reason = "items are public only for the node's other crates"
)]

#[macro_use(build)]
extern crate pennon_evaluator;

pub mod commands;
pub mod failure;
pub mod input;
pub mod output;
pub mod remote;
pub mod signals;
