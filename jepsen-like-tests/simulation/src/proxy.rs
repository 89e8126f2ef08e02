//! A proxy in front of one application. Stopping it closes the application's sockets and refuses new ones.

use std::io;

use pennon_client::{Connecting, Connector, Endpoint, Io};
use tokio::sync::watch;

use super::network::Wires;

const BUFFER_LEN: usize = 64 << 10;

#[derive(Clone)]
pub(crate) struct Proxy {
    wires: Wires,
    is_stopped: watch::Sender<bool>,
}

impl Proxy {
    pub(crate) fn new(wires: Wires) -> Self {
        Self {
            wires,
            is_stopped: watch::Sender::new(false),
        }
    }

    pub(crate) fn stop(&self) {
        self.wires.universe.count("stopped proxies", 1);
        self.is_stopped.send_replace(true);
    }

    pub(crate) fn restart(&self) {
        self.is_stopped.send_replace(false);
    }
}

impl Connector for Proxy {
    fn connect<'a>(&'a self, endpoint: &'a Endpoint) -> Connecting<'a> {
        Box::pin(async move {
            if *self.is_stopped.borrow() {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let mut far = self.wires.connect(endpoint).await?;
            let (client, mut near) = tokio::io::duplex(BUFFER_LEN);
            let mut is_stopped = self.is_stopped.subscribe();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = is_stopped.wait_for(|is_stopped| *is_stopped) => {}
                    _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
                }
            });
            Ok(Box::new(client) as Box<dyn Io>)
        })
    }
}
