//! What the core needs to know about its host.

pub mod clock;
pub mod process;
