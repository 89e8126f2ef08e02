//! The accept loop of the API and of peers, with its limit on connections.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1::UpgradeableConnection;
use hyper::service::HttpService;
use hyper::upgrade::OnUpgrade;
use rustix::process::{Resource, getrlimit};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::places::{Place, Places};
use super::{BoxedIo, Listen};

/// The target that released log filters name.
pub(crate) const LOG_TARGET: &str = "pennon_server::http::serve";

/// Between two warnings about the limit.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// The descriptors that no listener takes. The log, snapshots, events and calls to peers need them.
const FILES_KEPT: u64 = 128;

/// Refuses an open-file limit at which a node's own files would leave too few connections.
pub fn check_file_limit() -> Result<(), String> {
    match getrlimit(Resource::Nofile).current {
        Some(files) if files < 2 * FILES_KEPT => Err(format!(
            "the open-file limit is {files}, and a node needs at least {}: raise it with ulimit -n or LimitNOFILE",
            2 * FILES_KEPT
        )),
        _ => Ok(()),
    }
}

pub struct Share {
    pub most: usize,
    pub eighths: u64,
}

impl Share {
    pub fn of(&self, files_max: Option<u64>) -> usize {
        let part = files_max.map_or(u64::MAX, |files| {
            let spare = files.saturating_sub(FILES_KEPT).max(1);
            spare.min(files / 8 * self.eighths)
        });
        usize::try_from(part).map_or(self.most, |part| part.min(self.most))
    }

    pub fn now(&self) -> usize {
        self.of(getrlimit(Resource::Nofile).current)
    }
}

/// Longest time the other side may take nothing while there is something to send.
pub const STALL_MAX: Duration = Duration::from_secs(30);

/// Pause after a failed accept (too many files), so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Connections accepted before other tasks run. In a burst, heartbeats would otherwise wait behind hundreds of handshakes.
pub const ACCEPTS_PER_TURN: u64 = 8;

/// What a connection is to be once its request is answered, as far as hyper knows.
#[derive(Clone, Default)]
pub struct Upgrade(Arc<Mutex<Option<OnUpgrade>>>);

impl Upgrade {
    pub fn of(&self, request: &mut Request<Incoming>) {
        let upgrade = hyper::upgrade::on(request);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(upgrade);
    }

    pub fn take(&self) -> Option<OnUpgrade> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

pub async fn accept<F>(
    mut listener: Box<dyn Listen>,
    places: Arc<Places>,
    stop: CancellationToken,
    serve: impl Fn(BoxedIo, Arc<Place>, CancellationToken) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let (tasks, mut warned) = (TaskTracker::new(), None::<tokio::time::Instant>);
    for count in 1_u64.. {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = accept_one(&mut listener, &places) => accepted,
        };
        match accepted {
            Ok((io, place)) => {
                if !place.is_regular() && warned.is_none_or(|at| at.elapsed() > WARNING_PAUSE) {
                    warned = Some(tokio::time::Instant::now());
                    tracing::warn!(target: LOG_TARGET,
                        limit = places.limit,
                        "the connection limit is reached; new streams displace those of pages, or are refused. Raise --max-connections and the open-file limit, or add relays"
                    );
                }
                let connection = serve(io, place.clone(), stop.clone());
                // An async block would hold the connection's future twice.
                tasks.spawn(connection.map(move |()| drop(place)));
            }
            Err(why) => {
                tracing::warn!(target: LOG_TARGET, %why, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
        if count.is_multiple_of(ACCEPTS_PER_TURN) {
            tokio::task::yield_now().await;
        }
    }
    drop(listener);
    tasks.close();
    tasks.wait().await;
}

async fn accept_one(
    listener: &mut Box<dyn Listen>,
    places: &Arc<Places>,
) -> io::Result<(BoxedIo, Arc<Place>)> {
    let (io, _from) = listener.accept().await?;
    let place = places.take().await?;
    Ok((io, place))
}

/// Runs a connection; on `stop` it finishes the request it is at and closes.
pub async fn graceful<I, S, B>(
    connection: UpgradeableConnection<I, S>,
    stop: CancellationToken,
) -> io::Result<()>
where
    I: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    S: HttpService<Incoming, ResBody = B>,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    B: http_body::Body + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    tokio::pin!(connection);
    let served = tokio::select! {
        served = connection.as_mut() => served,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    served.map_err(io::Error::other)
}
