//! Workload identity: a verified JWT of a pod or a pipeline stands for a stored token (I12).
//!
//! Verifying writes nothing and needs no quorum. It needs the issuer only for a key that this node has not seen.

mod config;
mod keys;
mod replicated;
mod saved;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pennon_cluster::offload::in_place;
use pennon_evaluator::TokenId;
use pennon_raft_store::machine::Machine;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::config::Entry;
use self::keys::Keys;
pub(crate) use self::replicated::StoredKeys;
pub(crate) use self::saved::SavedKeys;
pub(crate) use self::verify::JwtError;
use self::verify::{Entries, Verdict};
use crate::jwt::Jwt;
use crate::setting_digests;

const RELOAD_PERIOD: Duration = Duration::from_secs(30);
/// The JWTs whose verdicts are kept, together.
const VERDICT_BYTES_MAX: usize = 32 << 20;
/// A `sub` has the name of a branch, which can be long.
const SUBJECT_LEN_MAX: usize = 128;
/// Anyone can have a JWT refused, so the log gets one refusal in this time.
const LOG_PAUSE: Duration = Duration::from_secs(1);

/// A valid `--workloads-file`. No issuer has been contacted yet.
pub struct WorkloadsFile {
    path: PathBuf,
    text: String,
    entries: Vec<Entry>,
}

impl WorkloadsFile {
    pub fn read(path: &Path) -> Result<Self, String> {
        let text = pennon_client::read_text(path)
            .map_err(|why| format!("cannot read {}: {why}", path.display()))?;
        // Saved keys are named by their source, which must not depend on the working directory.
        let path = std::path::absolute(path).map_err(|why| why.to_string())?;
        let entries = config::parse(&text, path.parent().unwrap_or(&path))?;
        Ok(Self {
            path,
            text,
            entries,
        })
    }
}

/// Whether a bearer token is meant as a JWT. A stored token never begins like the JSON of a header.
pub fn is_jwt(text: &str) -> bool {
    text.starts_with("ey") && text.contains('.')
}

/// For how long a JWT was issued, by its own unverified claims.
pub fn lifetime(text: &str) -> Option<Duration> {
    let claims = Jwt::parse(text)?.claims;
    Duration::try_from_secs_f64(claims["exp"].as_f64()? - claims["iat"].as_f64()?).ok()
}

/// The pod or job behind a JWT that was verified, for the history: its `sub`, and the run and user of a pipeline.
pub(crate) fn job(text: &str) -> Option<String> {
    let claims = Jwt::parse(text)?.claims;
    // GitHub's name for each comes first, and then GitLab's.
    let first = |names: &[&str]| {
        names
            .iter()
            .find_map(|name| config::claim_text(&claims[name]))
    };
    let mut job = first(&["sub"])?;
    job.truncate(job.floor_char_boundary(SUBJECT_LEN_MAX));
    if let Some(run) = first(&["run_id", "pipeline_id"]) {
        job += &format!(", run {run}");
    }
    if let Some(user) = first(&["actor", "user_login"]) {
        job += &format!(" by {user}");
    }
    job.truncate(job.floor_char_boundary(2 * SUBJECT_LEN_MAX));
    Some(job.replace(char::is_control, " "))
}

#[derive(Default)]
struct Verdicts {
    by_jwt: HashMap<Box<str>, Verdict>,
    bytes: usize,
}

/// The workloads of a running node or relay.
pub(crate) struct Workloads {
    entries: Mutex<Arc<Entries>>,
    verdicts: Mutex<Verdicts>,
    stored: watch::Sender<StoredKeys>,
    /// Of the file that is in use, to compare it with those of other members.
    digest: Mutex<String>,
    is_file_invalid: AtomicBool,
    last_logged: Mutex<Option<Instant>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Workloads {
    /// Loads the saved keys, and follows the file and the issuers until `stop`.
    pub(crate) async fn start(
        file: WorkloadsFile,
        saved: SavedKeys,
        stop: CancellationToken,
    ) -> Arc<Self> {
        let workloads = Arc::new(Self {
            entries: Mutex::default(),
            verdicts: Mutex::default(),
            stored: watch::Sender::default(),
            digest: Mutex::new(setting_digests::of_toml(&file.text)),
            is_file_invalid: AtomicBool::new(false),
            last_logged: Mutex::default(),
        });
        workloads.replace(file.entries, &saved).await;
        let own = workloads.clone();
        tokio::spawn(async move {
            stop.run_until_cancelled(own.reload(file.path, file.text, saved))
                .await;
        });
        workloads
    }

    async fn reload(&self, path: PathBuf, mut text: String, saved: SavedKeys) {
        loop {
            sleep(RELOAD_PERIOD).await;
            let read = in_place(|| WorkloadsFile::read(&path));
            let was_invalid = self.is_file_invalid.swap(read.is_err(), Ordering::Relaxed);
            match read {
                Ok(file) if file.text != text => {
                    tracing::info!(entries = file.entries.len(), "reloaded --workloads-file");
                    self.replace(file.entries, &saved).await;
                    *lock(&self.digest) = setting_digests::of_toml(&file.text);
                    text = file.text;
                }
                Err(why) if !was_invalid => {
                    tracing::warn!(
                        "--workloads-file is invalid, so its earlier entries stay: {why}"
                    );
                }
                _ => {}
            }
        }
    }

    /// A source that stays keeps its keys and its task.
    async fn replace(&self, entries: Vec<Entry>, saved: &SavedKeys) {
        let earlier = self.entries();
        let mut all = Entries::new();
        for entry in entries {
            let mut known = earlier.iter().chain(&all).map(|(_, keys)| keys);
            let keys = match known.find(|keys| keys.source == entry.source).cloned() {
                Some(keys) => keys,
                None => {
                    let stored = self.stored.subscribe();
                    Arc::new(Keys::follow(entry.source.clone(), saved.clone(), stored).await)
                }
            };
            all.push((entry, keys));
        }
        let all = Arc::new(all);
        *lock(&self.entries) = all.clone();
        drop(earlier);
        saved
            .retain(all.iter().map(|(entry, _)| &entry.source))
            .await;
    }

    fn entries(&self) -> Arc<Entries> {
        lock(&self.entries).clone()
    }

    pub(crate) fn digest(&self) -> String {
        lock(&self.digest).clone()
    }

    /// The token of a JWT that has passed before, and still would.
    pub(crate) fn remembered(&self, jwt: &str, now_ms: u64) -> Option<TokenId> {
        let verdicts = lock(&self.verdicts);
        let verdict = verdicts.by_jwt.get(jwt)?;
        verdict.holds(now_ms).then(|| verdict.token.clone())
    }

    /// The ID of the stored token that a JWT stands for. A refusal is logged.
    pub(crate) async fn verify(&self, jwt: &str, now_ms: u64) -> Result<TokenId, JwtError> {
        let verdict = verify::verify(&self.entries(), jwt, now_ms).await;
        let verdict = verdict.inspect_err(|why| self.log(why))?;
        let token = verdict.token.clone();
        let mut verdicts = lock(&self.verdicts);
        // Most of them have expired by then, and each of the others is verified once more.
        if verdicts.bytes > VERDICT_BYTES_MAX {
            *verdicts = Verdicts::default();
        }
        verdicts.bytes += jwt.len();
        verdicts.by_jwt.insert(jwt.into(), verdict);
        Ok(token)
    }

    fn log(&self, why: &JwtError) {
        let mut last = lock(&self.last_logged);
        if last.is_some_and(|last| last.elapsed() < LOG_PAUSE) {
            return;
        }
        *last = Some(Instant::now());
        match why {
            // The cause names files and hosts, which the sender need not know.
            JwtError::StaleKeys { cause, .. } => tracing::warn!("refused a JWT: {why}: {cause}"),
            _ => tracing::warn!("refused a JWT: {why}"),
        }
    }

    /// What is broken, as the number of the entry and one word. A relay gives no view, since it has only some tokens.
    pub(crate) fn problems(
        &self,
        view: Option<&Machine>,
        now_ms: u64,
    ) -> Vec<(usize, &'static str)> {
        let mut found = Vec::new();
        if self.is_file_invalid.load(Ordering::Relaxed) {
            found.push((0, "file"));
        }
        for ((entry, keys), number) in self.entries().iter().zip(1..) {
            let state = keys.state();
            if state.fetches > 0 && state.keys.keys().is_empty() {
                found.push((number, "no-keys"));
            } else if state.error.is_some() {
                found.push((number, "keys"));
            }
            let token = view.map(|view| view.token(entry.token.as_str()));
            if token.is_some_and(|token| token.is_none_or(|token| token.is_expired(now_ms))) {
                found.push((number, "token"));
            }
        }
        found
    }
}
