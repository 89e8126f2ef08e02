//! The table of stored object kinds.
