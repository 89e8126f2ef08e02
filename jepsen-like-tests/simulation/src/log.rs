//! What the nodes log, with the time of the simulation and the name of the machine; and a word when
//! that time stands still.

use std::fmt;
use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// True time of the world that runs in this process.
pub(crate) static NOW_MS: AtomicU64 = AtomicU64::new(0);

/// A task that never waits keeps simulated time from moving. This limit is CPU time, because a busy machine may give a
/// process of low priority almost none.
const SPIN_MAX_SECONDS: i64 = 30;
/// A deadlock uses no CPU.
const BLOCKED_MAX: Duration = Duration::from_mins(30);

/// Ends this process when the time of the simulation stands still.
pub(crate) fn watch_over() {
    let cpu_seconds = || clock_gettime(ClockId::ProcessCPUTime).tv_sec;
    std::thread::spawn(move || {
        loop {
            let now = NOW_MS.load(Ordering::Relaxed);
            let cpu_limit = cpu_seconds() + SPIN_MAX_SECONDS;
            let began = Instant::now();
            while NOW_MS.load(Ordering::Relaxed) == now {
                if cpu_seconds() > cpu_limit || began.elapsed() > BLOCKED_MAX {
                    // The parent of a seed shows only its standard error.
                    let why = "a task never waits, or blocks its thread";
                    let _ = writeln!(std::io::stderr(), "time stands still at {now} ms: {why}");
                    std::process::abort();
                }
                std::thread::sleep(Duration::from_secs(1));
            }
        }
    });
}

struct Simulated;

impl FormatTime for Simulated {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        write!(writer, "{:>7}", NOW_MS.load(Ordering::Relaxed))
    }
}

/// Prints what nodes and clients log to standard error, as far as a filter lets it through.
pub fn log_to(filter: &str) {
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(filter))
        .with_timer(Simulated)
        .with_ansi(false)
        .with_writer(std::io::stderr)
        .finish();
    // A second call changes nothing.
    let _ = tracing::subscriber::set_global_default(subscriber);
}
