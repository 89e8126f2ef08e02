//! Writes random policies, subjects and their results as JSON lines, for clients in other languages.
//! `client/conformance/README.md` describes the output.

#![allow(clippy::unwrap_used, reason = "the generator is test code")]

#[path = "../tests/common/mod.rs"]
mod common;
#[path = "../tests/worlds/pools.rs"]
#[allow(dead_code, reason = "the property tests use the rest")]
mod pools;
#[path = "../tests/worlds/seeded.rs"]
mod seeded;

use std::io::{self, BufWriter, Write};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<_> = std::env::args()
        .skip(1)
        .map(|text| text.parse::<u64>())
        .collect();
    let [Ok(policies), Ok(seed)] = arguments[..] else {
        return Err("usage: random_cases POLICIES SEED".into());
    };
    let mut generator = seeded::Generator::new(seed);
    let mut out = BufWriter::new(io::stdout().lock());
    for _ in 0..policies.div_ceil(seeded::FLAGS as u64) {
        out.write_all(&serde_json::to_vec(&generator.case())?)?;
        out.write_all(b"\n")?;
    }
    Ok(out.flush()?)
}
