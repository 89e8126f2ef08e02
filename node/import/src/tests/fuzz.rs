//! Runs the importers' fuzz targets over the same mutated inputs every time. `scripts/fuzz import` runs longer.

#[path = "../../../../jepsen-like-tests/fuzz/src/targets/mutate.rs"]
mod mutate;
#[path = "../../../../jepsen-like-tests/fuzz/src/import/target.rs"]
pub(super) mod target;

use std::collections::BTreeSet;

use crate::Vendor;

const CASES: usize = 1_500;

/// As in the fuzz crate, for `mutate`.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Form {
    #[expect(dead_code, reason = "the importers read text")]
    Bytes(usize),
    Json,
}

fn run(vendor: Vendor) {
    let seeds = target::seeds(vendor);
    let mut rng = mutate::Rng::new(1);
    let mut seen = BTreeSet::new();
    for _ in 0..CASES {
        let input = mutate::input(Form::Json, &seeds, &mut rng);
        let outcomes = std::panic::catch_unwind(|| target::run(vendor, &input));
        seen.extend(outcomes.unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&input))));
    }
    let expected = ["syntax", "form", "refused", "imported"];
    assert!(expected.iter().all(|one| seen.contains(one)), "{seen:?}");
}

#[test]
fn launchdarkly() {
    run(Vendor::Launchdarkly);
}

#[test]
fn unleash() {
    run(Vendor::Unleash);
}

#[test]
fn flagd() {
    run(Vendor::Flagd);
}
