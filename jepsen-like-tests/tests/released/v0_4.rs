//! The data of 0.4.0.

pub(super) const COMMIT: &str = "d991aeac";

super::common::tests!(COMMIT);
super::since_0_3::tests!(COMMIT);
super::since_0_4::tests!(COMMIT);
