//! Pending changes in words, and their reviews.

pub mod reach;
pub mod review;
pub mod wording;
