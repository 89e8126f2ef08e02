//! What members and relays tell each other about clients. Field order is part of the wire format.

pub mod calls;
pub mod clients;
pub mod messages;
pub mod readers;
pub mod relays;
pub mod reviews;
pub mod sessions;
