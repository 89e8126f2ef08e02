//! The `pennon` binary as a library: its table of commands, and those that need the server.

#[macro_use(build)]
extern crate pennon_evaluator;

pub mod cli;
