//! Nodes and relays whose standard error is a full pipe.

use std::io::{BufRead, BufReader, ErrorKind, PipeReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};

use jepsen_like_tests::DEADLINE;
use rustix::io::ioctl_fionbio;

use crate::support::{Folder, Single, eventually, free_address};

/// A process whose first log line already finds the pipe full. Dropping it kills it.
struct Unread {
    child: Child,
    log: PipeReader,
    address: SocketAddr,
    folder: Folder,
}

impl Unread {
    fn start(command: &str, address: SocketAddr) -> Self {
        let (log, mut writer) = std::io::pipe().unwrap();
        ioctl_fionbio(&writer, true).unwrap();
        let full = std::iter::repeat_with(|| writer.write(&[b'\n'; 512])).find_map(Result::err);
        assert_eq!(full.unwrap().kind(), ErrorKind::WouldBlock);
        ioctl_fionbio(&writer, false).unwrap();
        let folder = Folder::new();
        let child = Command::new(env!("CARGO_BIN_EXE_pennon"))
            .env_clear()
            .args(command.split(' '))
            .args(["--listen", &address.to_string(), "--data"])
            .arg(folder.path("data"))
            .stdin(Stdio::null())
            .stderr(writer)
            .spawn()
            .unwrap();
        Self {
            child,
            log,
            address,
            folder,
        }
    }

    fn node(level: &str) -> Self {
        let command = format!("serve --peer-listen 127.0.0.1:0 --log {level}");
        Self::start(&command, free_address()).ready()
    }

    fn ready(self) -> Self {
        eventually("readiness", || {
            self.get("/readyz")?
                .starts_with("HTTP/1.1 200")
                .then_some(())
        });
        self
    }

    fn get(&self, path: &str) -> Option<String> {
        let mut stream = TcpStream::connect(self.address).ok()?;
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        let request =
            format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        Some(response)
    }

    fn run(&self, line: &str) {
        let options = format!("--url http://{} --timeout 60s", self.address);
        self.folder.run(&format!("{line} {options}")).exits(0);
    }

    fn dropped_lines(&self) -> u64 {
        let metrics = self.get("/metrics").unwrap();
        let mut lines = metrics.lines();
        let count = lines.find_map(|line| line.strip_prefix("pennon_log_lines_dropped_total "));
        count.expect(&metrics).parse().unwrap()
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_node_takes_a_kill_switch() {
    let node = Unread::node("info");
    node.run("env create live");
    node.run("flag create coupons");
    node.run("flag enable coupons -e live");
    node.run("flag disable coupons -e live");
    assert_eq!(node.dropped_lines(), 0);
    let metrics = node.get("/metrics").unwrap();
    assert!(metrics.contains("# TYPE process_cpu_seconds_total counter"));
}

#[test]
fn a_relay_follows_a_node_that_restarts() {
    let node = Single::with_flag();
    let relay = Unread::start(&format!("relay --url {}", node.url), free_address()).ready();
    // The relay's worker logs that it has lost the cluster.
    let node = node.restart();
    node.run("flag create coupons").exits(0);
    node.run("flag enable coupons -e prod").exits(0);
    eventually("the new flag on the relay", || {
        let snapshot = relay.get("/v1/environments/prod/snapshot")?;
        snapshot.contains("coupons").then_some(())
    });
}

#[test]
fn dropped_lines_are_counted_and_then_reported_in_the_log() {
    let node = Unread::node("trace,openraft=trace");
    let mut writes = 0;
    let dropped = eventually("a dropped line", || {
        writes += 1;
        node.run(&format!("flag create flag-{writes}"));
        Some(node.dropped_lines()).filter(|count| *count > 0)
    });
    // The filler, and the line whose write was blocked, come first.
    let lines = BufReader::new(&node.log).lines().map(Result::unwrap);
    let gap = lines
        .filter(|line| !line.is_empty())
        .take(100)
        .find(|line| line.contains("WARN log lines were dropped"));
    let gap = gap.unwrap();
    let reported: u64 = gap.rsplit_once("count=").unwrap().1.parse().unwrap();
    assert!(reported >= dropped, "{gap}");
}

#[test]
fn a_fatal_error_ends_the_process() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut node = Unread::start(
        "serve --peer-listen 127.0.0.1:0",
        taken.local_addr().unwrap(),
    );
    let status = eventually("the exit", || node.child.try_wait().unwrap());
    assert_eq!(status.code(), Some(1));
}
