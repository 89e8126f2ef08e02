//! W4 and W5: applications with the client library and a disk cache evaluate fixed subjects all the
//! time, and are started anew every few seconds.
//!
//! What must hold: an application that comes back has its number and its cache; it comes back only
//! when the one before has let go of the cache, as a process that ends has.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use pennon_client::{Client, Freshness, Subject};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::Site;
use super::pairs::{PAIRS, key};
use crate::failure::{Failure, Result};
use crate::history::{Evaluation, Event, SubjectSeen};
use crate::until;

/// The subjects that are evaluated, over and over.
pub(super) const SUBJECTS: usize = 12;
/// Evaluations between two pauses.
const BURST: usize = 3;
/// A node that has served a client for so long has saved it in its roster, or passed it on.
const KNOWN_AFTER: Duration = Duration::from_secs(5);
/// A long-lived process loses its network for good after this time, and goes on evaluating.
const STRANDED_AFTER: Duration = Duration::from_secs(15);
/// Longest wait for a client that was dropped to let go of its cache.
const LET_GO_MAX: Duration = Duration::from_secs(20);

/// Starts applications under these numbers.
///
/// # Errors
/// When a directory for caches cannot be made.
pub fn start(site: &Site, clients: &[u32]) -> Result<JoinSet<Result<()>>> {
    let caches = site.directory.join("caches");
    std::fs::create_dir_all(&caches)?;
    for subject in 0..SUBJECTS {
        site.recorder.add_event(Event::Subject(SubjectSeen {
            key: subject_key(subject).into(),
            attributes: serde_json::Map::new(),
        }));
    }
    let mut tasks = JoinSet::new();
    for client in clients {
        let application = Application {
            site: site.clone(),
            client: *client,
            random: site.random(*client),
            cache: caches.join(format!("client-{client}.cache")),
        };
        tasks.spawn(application.run());
    }
    Ok(tasks)
}

pub(super) fn subject_key(subject: usize) -> String {
    format!("user-{subject}")
}

struct Application {
    site: Site,
    client: u32,
    random: StdRng,
    cache: PathBuf,
}

impl Application {
    async fn run(mut self) -> Result<()> {
        while !self.site.is_over() {
            // Some live through a whole fault, so that receipts must remember them.
            let longest_ms = if self.client.is_multiple_of(2) {
                60_000
            } else {
                15_000
            };
            let lives = Duration::from_millis(self.random.random_range(2_000..=longest_ms));
            self.live(lives).await?;
            let lock = self.cache.with_extension("cache.lock");
            until("a cache that is let go of", LET_GO_MAX, async || {
                is_free(&lock).map_err(|why| why.to_string())
            })
            .await?;
        }
        Ok(())
    }

    /// One process's life.
    async fn live(&mut self, lives: Duration) -> Result<()> {
        let mut ways = self.site.ways[self.client as usize].clone();
        let mut forwarders = JoinSet::new();
        let is_stranded = lives > 2 * STRANDED_AFTER;
        if is_stranded {
            for way in &mut ways {
                let listener = TcpListener::bind("127.0.0.1:0").await?;
                let target = std::mem::replace(way, listener.local_addr()?.to_string());
                forwarders.spawn(timeout(STRANDED_AFTER, forward(listener, target)));
            }
        }
        let urls: Vec<String> = ways.iter().map(|way| format!("http://{way}")).collect();
        // Shared with a concurrent application, and reused after each restart.
        let id = format!("application-{}", self.client / 2);
        let client = Client::builder(urls)
            .environment(&*self.site.environment)
            .client_id(&id)
            .seed(self.random.random())
            .cache_file(&self.cache);
        let client = match self.site.dial.token() {
            Some(token) => client.token(token),
            None => client,
        };
        let client = client.start().map_err(Failure::new)?;
        let end = Instant::now() + lives;
        let mut observer = Observer::new(&self.site, self.client, &id);
        while !self.site.is_over() && Instant::now() < end {
            for _ in 0..BURST {
                let evaluation = self.evaluate(&mut observer, &client);
                self.site.recorder.add_event(Event::Evaluation(evaluation));
            }
            let pause = Duration::from_millis(self.random.random_range(10..=80));
            tokio::time::sleep(pause).await;
        }
        if is_stranded && Instant::now() >= end {
            let mut last = self.evaluate(&mut observer, &client);
            last.vanished = true;
            self.site.recorder.add_event(Event::Evaluation(last));
        }
        Ok(())
    }

    fn evaluate(&mut self, observer: &mut Observer, client: &Client) -> Evaluation {
        let flag = key(self.random.random_range(0..PAIRS));
        let subject = subject_key(self.random.random_range(0..SUBJECTS));
        observer.evaluate(client, flag, subject)
    }
}

/// Describes the evaluations of one process, and tracks since when receipts must account for it.
#[derive(Debug)]
pub struct Observer {
    site: Site,
    number: u32,
    id: Arc<str>,
    served: Option<u64>,
    first_fresh: Option<Instant>,
    known: Option<u64>,
}

impl Observer {
    /// Takes the process's number in the history, and its client id.
    pub fn new(site: &Site, number: u32, id: &str) -> Self {
        Self {
            site: site.clone(),
            number,
            id: id.into(),
            served: None,
            first_fresh: None,
            known: None,
        }
    }

    /// Evaluates a flag. The caller records the result.
    pub fn evaluate(&mut self, client: &Client, flag: String, subject: String) -> Evaluation {
        self.note_contact(client);
        let began = self.site.recorder.now();
        let answer = client.evaluate(&flag, &Subject::new(subject.clone()));
        Evaluation {
            began,
            client: self.number,
            environment: self.site.environment.clone(),
            flag: flag.into(),
            subject: subject.into(),
            snapshot_version: answer.snapshot_version().map_or(0, |version| version.get()),
            config_version: answer.config_version().get(),
            variant: answer.variant().map(Arc::from),
            value: answer.value().map(|value| value.as_json().into()),
            reason: answer.reason().as_str().into(),
            fresh: answer.freshness() == Freshness::Fresh,
            age: answer
                .age()
                .map(|age| u64::try_from(age.as_nanos()).unwrap_or(u64::MAX)),
            known: self.known.map(|since| (self.id.clone(), since)),
            served: self.served,
            vanished: false,
        }
    }

    fn note_contact(&mut self, client: &Client) {
        let status = client.status();
        // A state from the disk cache is never fresh.
        let Some(age) = status.age.filter(|_| status.is_fresh()) else {
            return;
        };
        let now = self.site.recorder.now();
        self.served.get_or_insert(now);
        let first = self.first_fresh.get_or_insert_with(Instant::now);
        if first.elapsed() >= age + KNOWN_AFTER {
            self.known.get_or_insert(now);
        }
    }
}

/// Forwards connections. Dropping it closes them.
pub(crate) async fn forward(listener: TcpListener, target: String) {
    let mut connections = JoinSet::new();
    while let Ok((mut near, _)) = listener.accept().await {
        let target = target.clone();
        connections.spawn(async move {
            let mut far = TcpStream::connect(target).await?;
            tokio::io::copy_bidirectional(&mut near, &mut far).await
        });
    }
}

/// Whether nobody holds a lock file.
fn is_free(lock: &Path) -> std::io::Result<()> {
    match std::fs::File::open(lock) {
        Ok(file) => file.try_lock().map_err(std::io::Error::from),
        // Nobody has made one yet.
        Err(why) if why.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(why) => Err(why),
    }
}
