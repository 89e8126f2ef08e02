//! Holds many Rust clients for `scripts/bench relays`. It prints a line once all are connected, and runs until it is killed.

use std::process::ExitCode;

use clap::Parser;
use jepsen_like_tests::bench::machine;
use jepsen_like_tests::{Failure, Result, tool};
use pennon_client::ClientBuilder;

#[derive(Parser)]
struct Settings {
    /// The number of clients. The PENNON_* variables say where they connect
    count: usize,
}

fn main() -> ExitCode {
    tool::run(run)
}

async fn run(settings: Settings) -> Result<()> {
    machine::raise_open_files();
    let mut clients = Vec::new();
    for _ in 0..settings.count {
        let builder = ClientBuilder::from_env().map_err(Failure::new)?;
        clients.push(
            builder
                .exposure_capacity(16)
                .connect()
                .await
                .map_err(Failure::new)?,
        );
    }
    tool::print(format!("{} connected", clients.len()))?;
    std::future::pending().await
}
