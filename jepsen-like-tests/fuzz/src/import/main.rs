//! Fuzzes the importers; `target.rs` says what must hold.

#![no_main]

#[macro_use]
#[path = "../main_loop.rs"]
mod main_loop;
mod target;
#[path = "../targets/mod.rs"]
mod targets;

use pennon_import::Vendor;
use targets::{Form, Seen, Target};

fn run(vendor: Vendor, input: &[u8], seen: &mut Seen) {
    for outcome in target::run(vendor, input) {
        seen.note(outcome);
    }
}

const TARGETS: &[Target] = &[
    Target {
        name: "launchdarkly",
        form: Form::Json,
        run: |input, seen| run(Vendor::Launchdarkly, input, seen),
        seeds: || target::seeds(Vendor::Launchdarkly),
        answers: &[],
        cases: 0,
    },
    Target {
        name: "unleash",
        form: Form::Json,
        run: |input, seen| run(Vendor::Unleash, input, seen),
        seeds: || target::seeds(Vendor::Unleash),
        answers: &[],
        cases: 0,
    },
    Target {
        name: "flagd",
        form: Form::Json,
        run: |input, seen| run(Vendor::Flagd, input, seen),
        seeds: || target::seeds(Vendor::Flagd),
        answers: &[],
        cases: 0,
    },
];

fuzz!(TARGETS);
