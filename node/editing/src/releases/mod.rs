//! Pending changes in words, and their reviews.

pub mod review;
pub mod wording;
