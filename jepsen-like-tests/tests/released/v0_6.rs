//! The data of 0.6.0: feature level 14.

pub(super) const COMMIT: &str = "869f8c9d";

super::common::tests!(COMMIT);
super::since_0_3::tests!(COMMIT);
super::since_0_4::tests!(COMMIT);
super::since_0_5::tests!(COMMIT);
super::since_0_6::tests!(COMMIT);
super::mid_life::tests!(COMMIT);
super::unfinished::tests!(COMMIT);
