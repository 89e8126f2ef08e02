//! Without a `tracing` subscriber, warnings go to `log`.
//!
//! It is a binary of its own with one test, because the logger and the subscriber are global.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

#[path = "client/common/warnings.rs"]
#[allow(unreachable_pub, reason = "it is shared with the other binary")]
mod warnings;

use std::sync::Mutex;

use pennon_client::Subject;
use pennon_client::testing::TestClient;

use crate::warnings::take_warnings;

struct Logger(Mutex<Vec<String>>);

static LOGGER: Logger = Logger(Mutex::new(Vec::new()));

impl log::Log for Logger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        let line = format!("{} {}: {}", record.level(), record.target(), record.args());
        self.0.lock().unwrap().push(line);
    }

    fn flush(&self) {}
}

/// Causes a warning of the core, and one with a field.
async fn cause_two_warnings() {
    let flags = TestClient::new();
    let ada = Subject::new("ada");
    flags.is_enabled("typo", &ada);
    flags.close().await;
    flags.client().track("purchase", &ada, None);
}

#[tokio::test]
async fn warnings_go_to_log_until_there_is_a_subscriber() {
    log::set_logger(&LOGGER).unwrap();
    log::set_max_level(log::LevelFilter::Warn);
    cause_two_warnings().await;
    let lines = std::mem::take(&mut *LOGGER.0.lock().unwrap());
    assert_eq!(lines.len(), 2, "{lines:?}");
    let not_found = "WARN pennon_client::evaluation: flag \"typo\" was not found";
    assert!(lines[0].starts_with(not_found), "{lines:?}");
    assert_eq!(
        lines[1],
        "WARN pennon_client::eval::flags: outcomes are dropped, because the client has stopped metric=\"purchase\""
    );

    take_warnings();
    cause_two_warnings().await;
    assert_eq!(take_warnings().len(), 2);
    assert_eq!(*LOGGER.0.lock().unwrap(), [""; 0]);
}
