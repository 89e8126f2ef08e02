//! A snapshot with its age, its JSON form, and the changes between two.

pub mod changes;
pub mod held;
pub mod readable;
