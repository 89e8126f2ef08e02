//! What the integration tests share: known environments, and nodes made by hand.

#![allow(unreachable_pub)]

pub mod net;
pub mod states;
pub mod warnings;
