//! Pending changes in words, their reviews, and what a write means for them.

pub mod consequences;
pub mod reach;
pub mod review;
pub mod wording;
