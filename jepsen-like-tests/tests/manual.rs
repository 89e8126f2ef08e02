//! Runs the examples of the manual.
