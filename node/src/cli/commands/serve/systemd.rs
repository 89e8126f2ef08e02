//! Tells systemd whether the node has started, and what it waits for. Without `NOTIFY_SOCKET`, nothing is sent.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use pennon_server::http::App;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A node without a cluster has started once it listens: it waits for machines that may not be installed yet.
pub(super) async fn report(app: &App, has_cluster: bool) -> Infallible {
    let mut has_started = false;
    let mut reported = String::new();
    loop {
        let status = match &app.obstacles("everything")[..] {
            [] => "ready".to_owned(),
            obstacles => format!("waiting: {}", obstacles.join("; ")),
        };
        if status != reported {
            set_status(&status);
            reported = status;
        }
        if !has_started && (!has_cluster || app.obstacles("startup").is_empty()) {
            send("READY=1\n");
            has_started = true;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

pub(super) fn set_status(text: &str) {
    // A second line would be read as another assignment.
    send(&format!(
        "STATUS={}\n",
        Vec::from_iter(text.split_whitespace()).join(" ")
    ));
}

fn send(message: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    let sent = UnixDatagram::unbound()
        .and_then(|socket| socket.send_to_addr(message.as_bytes(), &address(&name)?));
    if let Err(why) = sent {
        tracing::warn!(%why, "cannot notify systemd");
    }
}

fn address(name: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = name.as_encoded_bytes().strip_prefix(b"@") {
        return <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name);
    }
    SocketAddr::from_pathname(name)
}
