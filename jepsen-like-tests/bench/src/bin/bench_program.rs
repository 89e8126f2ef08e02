//! The Rust program of `scripts/bench clients`.

use std::hint::black_box;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use jepsen_like_tests::{Failure, Result, tool};
use pennon_client::testing::TestClient;
use pennon_client::{ClientBuilder, Subject};

#[derive(Parser)]
struct Settings {
    /// The file for the test client. The PENNON_* variables say where the real client connects
    snapshot: PathBuf,
}

fn main() -> ExitCode {
    tool::run(run)
}

async fn run(settings: Settings) -> Result<()> {
    let keys = numbered("flag-", 10);
    let users = numbered("user-1-", 200);

    let began = Instant::now();
    let builder = ClientBuilder::from_env().map_err(Failure::new)?;
    let flags = builder.connect().await.map_err(Failure::new)?;
    let connect_ms = 1e3 * began.elapsed().as_secs_f64();

    let plain_reads = |user: &str| {
        let subject = subject(user);
        let enabled = keys.iter().filter(|key| flags.is_enabled(key, &subject));
        enabled.count()
    };
    let subject_reads = |user: &str| {
        let subject = subject(user);
        let request = flags.for_subject(&subject);
        keys.iter().filter(|key| request.is_enabled(key)).count()
    };
    let mut orders = 0;
    let track = |user: &str| {
        let id = format!("order-{user}-{orders}");
        orders += 1;
        let subject = Subject::new(user);
        flags.for_subject(&subject).track_once("buy", &id, 1.0);
    };
    let use_test_client = |user: &str| -> Result<()> {
        let bytes = std::fs::read(&settings.snapshot)?;
        let test = TestClient::from_snapshot(bytes).map_err(Failure::new)?;
        let client = test.set("edited", true).client();
        assert!(client.is_enabled("edited", &Subject::new(user)));
        Ok(())
    };
    // The timing ignores results, so a file that cannot be loaded must fail here.
    use_test_client(&users[0])?;

    let enabled: usize = users.iter().map(|user| plain_reads(user)).sum();
    let with_for: usize = users.iter().map(|user| subject_reads(user)).sum();
    assert_eq!(enabled, with_for);
    tool::print(format!("{enabled} {connect_ms}"))?;
    let figures = [
        best_micros(200, &users, plain_reads),
        best_micros(200, &users, subject_reads),
        best_micros(20, &users, track),
        best_micros(5, &users[..1], use_test_client) / 1e3,
    ];
    for figure in figures {
        tool::print(figure.to_string())?;
    }
    flags.close().await;
    Ok(())
}

fn numbered(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("{prefix}{n}")).collect()
}

fn subject(user: &str) -> Subject {
    Subject::new(user)
        .with("country", "DE")
        .with("email", "ada@customer-7.example")
}

fn best_micros<T>(rounds: usize, users: &[String], mut work: impl FnMut(&str) -> T) -> f64 {
    let mut best = Duration::MAX;
    for _ in 0..rounds {
        let began = Instant::now();
        for user in users {
            black_box(work(user));
        }
        best = best.min(began.elapsed());
    }
    1e6 * best.as_secs_f64() / users.len() as f64
}
