//! The log of `serve`, `relay` and `dev`.
//!
//! One thread writes to standard error, and all others only add to its [queue](queue::LogQueue). A journal or container
//! runtime that stops reading therefore costs log lines, but never stops an async worker.

mod queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal};
use std::panic::PanicHookInfo;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use pennon_cli::failure::Failure;
use pennon_cli::output::terminal::may_colour;
use pennon_server::LOG_LINES_DROPPED;
use pennon_server::settings::LogFormat;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use self::queue::LogQueue;

/// About 8,000 lines.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// How long an exiting process waits for its last lines to be written.
const EXIT_DEADLINE: Duration = Duration::from_secs(5);
/// How long a panicking thread waits for its message to be written.
const PANIC_DEADLINE: Duration = Duration::from_millis(100);

/// Set once logging has started.
static QUEUE: OnceLock<LogQueue> = OnceLock::new();

/// Sends log lines and panic messages to standard error. The process must call [`finish`] before it exits.
pub(super) fn start(log: &str, format: LogFormat) -> Result<(), Failure> {
    let failed = |why: String| Failure::other(format!("cannot initialize logging: {why}"));
    let filter = filter(log)?;
    let queue = QUEUE.get_or_init(|| LogQueue::new(QUEUE_BYTES_MAX, &LOG_LINES_DROPPED));
    let colour = io::stderr().is_terminal() && may_colour();
    let logging = tracing_subscriber::fmt()
        .with_env_filter(filter)
        // Those would go directly to standard error.
        .log_internal_errors(false)
        .with_writer(move || queue);
    let set = match format {
        LogFormat::Text => logging.with_ansi(colour).with_target(false).try_init(),
        LogFormat::Json => logging.json().flatten_event(true).try_init(),
    };
    set.map_err(|why| failed(why.to_string()))?;
    let write = move || {
        loop {
            queue.write_next(&mut io::stderr(), |count| dropped_line(format, count));
        }
    };
    let thread = std::thread::Builder::new().name("pennon-stderr".to_owned());
    thread.spawn(write).map_err(|why| failed(why.to_string()))?;
    std::panic::set_hook(Box::new(move |panic| {
        queue.push(panic_message(panic).into_bytes());
        // A panic inside a destructor aborts the process, which then never reaches `finish`.
        queue.wait_until_written(PANIC_DEADLINE);
    }));
    Ok(())
}

/// Writes the queued lines, and then runs `print_last`. Gives up after [`EXIT_DEADLINE`], so that a supervisor can
/// restart a node whose log nobody reads.
pub(super) fn finish(print_last: impl FnOnce() + Send + 'static) {
    let Some(queue) = QUEUE.get() else {
        return print_last();
    };
    let (printed, is_printed) = mpsc::channel::<()>();
    let print = move || {
        queue.wait_until_written(EXIT_DEADLINE);
        print_last();
        drop(printed);
    };
    match std::thread::Builder::new().spawn(print) {
        // The process exits either way.
        Ok(_) => _ = is_printed.recv_timeout(EXIT_DEADLINE),
        Err(why) => {
            tracing::error!(%why, "cannot start a thread to print the result");
            queue.wait_until_written(EXIT_DEADLINE);
        }
    }
}

/// The line that marks a gap in the log. It bypasses `tracing`, so that no `--log` filter hides it.
fn dropped_line(format: LogFormat, count: u64) -> String {
    let mut time = String::new();
    // Writing to a string cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    let message = "log lines were dropped because standard error did not accept them";
    match format {
        LogFormat::Text => format!("{time}  WARN {message} count={count}\n"),
        LogFormat::Json => {
            let line = serde_json::json!({
                "timestamp": time,
                "level": "WARN",
                "message": message,
                "count": count,
                "target": module_path!(),
            });
            format!("{line}\n")
        }
    }
}

/// What the default panic hook would write directly.
fn panic_message(panic: &PanicHookInfo<'_>) -> String {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("<unnamed>");
    let backtrace = Backtrace::capture();
    match backtrace.status() {
        BacktraceStatus::Captured => {
            format!("thread '{name}' {panic}\nstack backtrace:\n{backtrace}")
        }
        _ => format!("thread '{name}' {panic}\n"),
    }
}

/// Parses `--log`. A bare level applies to Pennon's own modules; libraries then log only errors.
fn filter(log: &str) -> Result<EnvFilter, Failure> {
    let levels = ["off", "error", "warn", "info", "debug", "trace"];
    let directive = |given: &str| {
        let level = given.trim().to_ascii_lowercase();
        let level = match level.as_str() {
            "warning" => "warn",
            "" => "info",
            level => level,
        };
        if levels.contains(&level) {
            return Ok(level.to_owned());
        }
        // A filter takes any other bare word for a module name, and logs nothing else.
        let modules = ["pennon", "openraft", "hyper", "rustls", "sled"];
        let is_filter = level.contains(['=', ':', '['])
            || level.parse::<u8>().is_ok_and(|n| n <= 5)
            || modules.iter().any(|module| level.starts_with(module));
        match is_filter {
            true => Ok(given.trim().replace("=warning", "=warn")),
            false => Err(Failure::usage(format!(
                "unknown --log level {given:?}; use one of {}, or MODULE=LEVEL",
                levels.join(", ")
            ))),
        }
    };
    let directives: Result<Vec<_>, _> = log
        .trim_end_matches(',')
        .split(',')
        .map(directive)
        .collect();
    let filter = match directives?.join(",") {
        level if levels.contains(&level.as_str()) => format!("error,pennon={level}"),
        filter => filter,
    };
    EnvFilter::builder().parse(&filter).map_err(|why| {
        Failure::usage(format!(
            "--log {log:?} is neither one of {} nor a filter: {why}",
            levels.join(", ")
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_gap_in_a_json_log_is_marked_by_a_json_line() {
        let line: serde_json::Value = dropped_line(LogFormat::Json, 7).parse().unwrap();
        assert_eq!(line["count"], 7);
        assert!(
            line["timestamp"]
                .as_str()
                .unwrap()
                .parse::<jiff::Timestamp>()
                .is_ok()
        );
    }

    #[test]
    fn a_panic_and_the_last_message_follow_the_earlier_lines() {
        // Logging is global, so the test starts it in a process of its own.
        if std::env::var_os("PENNON_TEST_CHILD").is_some() {
            start("info", LogFormat::Text).unwrap();
            tracing::info!("first");
            std::panic::catch_unwind(|| panic!("second")).unwrap_err();
            return finish(|| eprintln!("third"));
        }
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["--nocapture", "a_panic_and_the_last_message_follow"])
            .env_clear()
            .env("PENNON_TEST_CHILD", "1")
            .output();
        let log = String::from_utf8(child.unwrap().stderr).unwrap();
        let (before, after) = log.split_once(" panicked at ").expect(&log);
        assert!(before.contains("INFO first\n"), "{log}");
        assert!(after.ends_with(":\nsecond\nthird\n"), "{log}");
    }
}
