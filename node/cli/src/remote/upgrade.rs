//! Says what needs an upgraded node.

use crate::failure::Failure;

pub(crate) fn too_old(what: &str) -> Failure {
    Failure::other(format!("{what} needs a node of release 0.7.0 or later"))
        .hint("Put an upgraded node first in --url. To find one: pennon cluster status")
}

/// Rewords the refusal of the parameter `future`.
pub(crate) fn without_future(failure: Failure) -> Failure {
    match failure.text().contains("future: unknown query parameter") {
        true => too_old("--include-future"),
        false => failure,
    }
}
