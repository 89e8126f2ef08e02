//! Tells systemd whether the node has started, and what it waits for. Without `NOTIFY_SOCKET`, nothing is sent.

use std::convert::Infallible;
use std::time::Duration;

use pennon_server::http::App;
use sd_notify::NotifyState;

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
            send(NotifyState::Ready);
            has_started = true;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

pub(super) fn set_status(text: &str) {
    // A second line would be read as another assignment.
    send(NotifyState::Status(
        &Vec::from_iter(text.split_whitespace()).join(" "),
    ));
}

fn send(state: NotifyState<'_>) {
    if let Err(why) = sd_notify::notify(&[state]) {
        tracing::warn!(%why, "cannot notify systemd");
    }
}
