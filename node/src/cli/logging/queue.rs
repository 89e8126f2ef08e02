//! A bounded queue between the threads that log and the one that writes.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Adding a line never waits for the output. A full queue drops its oldest lines, because the newest ones explain a
/// fatal error.
pub(super) struct LogQueue {
    bytes_max: usize,
    dropped_total: &'static AtomicU64,
    backlog: Mutex<Backlog>,
    pushed: Condvar,
    written: Condvar,
}

#[derive(Default)]
struct Backlog {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Dropped lines that the log does not mention yet.
    unreported: u64,
    /// Whether a line has left the queue and is being written.
    is_writing: bool,
}

impl LogQueue {
    pub(super) fn new(bytes_max: usize, dropped_total: &'static AtomicU64) -> Self {
        Self {
            bytes_max,
            dropped_total,
            backlog: Mutex::default(),
            pushed: Condvar::new(),
            written: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count_dropped_line(&self, backlog: &mut Backlog) {
        backlog.unreported += 1;
        self.dropped_total.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn push(&self, line: Vec<u8>) {
        let mut backlog = self.lock();
        while backlog.bytes + line.len() > self.bytes_max
            && let Some(oldest) = backlog.lines.pop_front()
        {
            backlog.bytes -= oldest.len();
            self.count_dropped_line(&mut backlog);
        }
        backlog.bytes += line.len();
        backlog.lines.push_back(line);
        drop(backlog);
        self.pushed.notify_one();
    }

    /// Waits for a line and writes it. If lines were dropped before it, `gap_line` first says how many.
    pub(super) fn write_next(&self, out: &mut impl Write, gap_line: impl Fn(u64) -> String) {
        let mut backlog = self.lock();
        let line = loop {
            match backlog.lines.pop_front() {
                Some(line) => break line,
                None => {
                    backlog = self
                        .pushed
                        .wait(backlog)
                        .unwrap_or_else(PoisonError::into_inner)
                }
            }
        };
        backlog.bytes -= line.len();
        backlog.is_writing = true;
        let gap = backlog.unreported;
        drop(backlog);

        let is_gap_reported = gap > 0 && out.write_all(gap_line(gap).as_bytes()).is_ok();
        let is_written = out.write_all(&line).is_ok();

        let mut backlog = self.lock();
        if is_gap_reported {
            backlog.unreported -= gap;
        }
        if !is_written {
            self.count_dropped_line(&mut backlog);
        }
        backlog.is_writing = false;
        drop(backlog);
        self.written.notify_all();
    }

    /// Waits until every line has been written or dropped, or the timeout passes.
    pub(super) fn wait_until_written(&self, timeout: Duration) {
        let is_busy = |backlog: &mut Backlog| backlog.is_writing || !backlog.lines.is_empty();
        drop(
            self.written
                .wait_timeout_while(self.lock(), timeout, is_busy),
        );
    }
}

/// `tracing` passes one whole line to each write.
impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(bytes_max: usize, lines: &[&str]) -> LogQueue {
        let queue = LogQueue::new(bytes_max, Box::leak(Box::default()));
        for line in lines {
            queue.push(line.as_bytes().to_vec());
        }
        queue
    }

    fn drain(queue: &LogQueue) -> String {
        let mut out = Vec::new();
        while !queue.lock().lines.is_empty() {
            queue.write_next(&mut out, |count| format!("[{count} dropped]"));
        }
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_full_queue_drops_its_oldest_lines_and_says_how_many() {
        let queue = queue(3, &["a", "b", "c", "d", "e"]);
        assert_eq!(queue.dropped_total.load(Ordering::Relaxed), 2);
        assert_eq!(drain(&queue), "[2 dropped]cde");
    }

    #[test]
    fn the_newest_line_is_kept_whatever_its_length() {
        assert_eq!(
            drain(&queue(3, &["a", "backtrace"])),
            "[1 dropped]backtrace"
        );
    }

    #[test]
    fn lines_whose_write_failed_are_reported_when_writing_works_again() {
        let queue = queue(3, &["a", "b", "c"]);
        let mut full: &mut [u8] = &mut [];
        queue.write_next(&mut full, |count| count.to_string());
        queue.write_next(&mut full, |count| count.to_string());
        assert_eq!(queue.dropped_total.load(Ordering::Relaxed), 2);
        assert_eq!(drain(&queue), "[2 dropped]c");
    }
}
