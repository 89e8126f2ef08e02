//! The public keys of one source, kept current by a task of their own.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::AUTHORIZATION;
use openidconnect::core::CoreJsonWebKeySet;
use openidconnect::url::Url;
use pennon_cluster::offload::in_place;
use pennon_cluster::outbound::{self, OutboundError, Sender, attempt, excerpt};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::config::{KeyPlace, KeySource};
use super::replicated::{self, StoredKeys};
use super::saved::SavedKeys;

const FETCH_MAX: Duration = Duration::from_secs(4);
const RESPONSE_LEN_MAX: usize = 1 << 20;
/// Anyone can send a JWT with an unknown key, so fetches are at least this far apart.
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// For a file, and after a failure.
const SHORT_PERIOD: Duration = Duration::from_secs(30);
const LONG_PERIOD: Duration = Duration::from_secs(300);

#[derive(Clone, Default)]
pub(super) struct KeyState {
    /// Replaced only when the keys change, which ends the verdicts that they gave.
    pub(super) keys: Arc<CoreJsonWebKeySet>,
    /// When the issuer was last known to have exactly these, in Unix milliseconds.
    pub(super) fetched_ms: u64,
    /// Why the last fetch failed.
    pub(super) error: Option<String>,
    pub(super) fetches: u64,
    /// Of its source among the cluster's stored keys, as of the last fetch.
    pub(super) name: Option<String>,
    is_pausing: bool,
}

impl KeyState {
    fn replace(&mut self, keys: CoreJsonWebKeySet, fetched_ms: u64) {
        self.fetched_ms = fetched_ms;
        if keys != *self.keys {
            self.keys = keys.into();
        }
    }

    /// Takes the cluster's keys if they are newer, unless the issuer itself has responded.
    fn fall_back(&mut self, stored: &StoredKeys) {
        let found = self
            .name
            .as_ref()
            .and_then(|name| stored.by_source.get(name));
        let Some(found) = found else { return };
        if self.error.is_none() || found.fetched_ms <= self.fetched_ms {
            return;
        }
        match CoreJsonWebKeySet::deserialize(json!({"keys": found.keys})) {
            Ok(keys) => self.replace(keys, found.fetched_ms),
            Err(why) => tracing::warn!(issuer = found.issuer, "cannot read the stored keys: {why}"),
        }
    }
}

pub(super) struct Keys {
    pub(super) source: KeySource,
    state: watch::Receiver<KeyState>,
    wanted: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl Keys {
    /// Begins with the saved keys, so that an issuer that is down delays nothing.
    pub(super) async fn follow(
        source: KeySource,
        saved: SavedKeys,
        stored: watch::Receiver<StoredKeys>,
    ) -> Self {
        let (keys, fetched_ms) = saved.load(&source).await;
        let (sender, state) = watch::channel(KeyState {
            keys: keys.into(),
            fetched_ms,
            ..KeyState::default()
        });
        let wanted = Arc::new(Notify::new());
        let task = {
            let (source, wanted) = (source.clone(), wanted.clone());
            async move {
                tokio::join!(
                    keep_current(&source, &saved, &stored, &sender, &wanted),
                    follow_stored(stored.clone(), &sender),
                    keep_saved(&source, &saved, sender.subscribe()),
                );
            }
        };
        Self {
            source,
            state,
            wanted,
            _task: AbortOnDropHandle::new(tokio::spawn(task)),
        }
    }

    pub(super) fn state(&self) -> KeyState {
        self.state.borrow().clone()
    }

    /// Fetches the keys now. The error says why they may still be out of date.
    pub(super) async fn refresh(&self) -> Result<(), String> {
        let before = self.state();
        if before.is_pausing {
            let recent = "they were fetched less than ten seconds ago";
            return Err(before.error.unwrap_or(recent.into()));
        }
        self.wanted.notify_waiters();
        let mut state = self.state.clone();
        let after = state.wait_for(|now| now.fetches > before.fetches).await;
        let after = after.map_err(|_| "this node is stopping")?;
        after.error.clone().map_or(Ok(()), Err)
    }
}

/// A new member or relay often gets the cluster's keys only after its first fetch has failed.
async fn follow_stored(mut stored: watch::Receiver<StoredKeys>, state: &watch::Sender<KeyState>) {
    while stored.changed().await.is_ok() {
        state.send_modify(|state| state.fall_back(&stored.borrow()));
    }
}

/// A save that fails is tried again after the next fetch.
async fn keep_saved(source: &KeySource, saved: &SavedKeys, mut state: watch::Receiver<KeyState>) {
    let mut on_disk = Weak::new();
    while state.changed().await.is_ok() {
        let current = state.borrow().clone();
        let keys = Arc::downgrade(&current.keys);
        let has_keys = current.fetched_ms > 0;
        if has_keys
            && !keys.ptr_eq(&on_disk)
            && saved.store(source, &current.keys, current.fetched_ms).await
        {
            on_disk = keys;
        }
    }
}

async fn keep_current(
    source: &KeySource,
    saved: &SavedKeys,
    stored: &watch::Receiver<StoredKeys>,
    state: &watch::Sender<KeyState>,
    wanted: &Notify,
) {
    let issuer = source.issuer.as_str();
    loop {
        let began_ms = saved.clock.unix_ms();
        let name = in_place(|| replicated::name(source));
        let fetched = attempt(FETCH_MAX, fetch(source)).await;
        match (&fetched, &state.borrow().error) {
            (Err(why), last) if last.as_ref() != Some(why) => {
                tracing::warn!(
                    issuer,
                    "cannot refresh the keys of workloads, so the earlier ones stay: {why}"
                );
            }
            (Ok(_), Some(_)) => tracing::info!(issuer, "the keys of workloads are current again"),
            _ => {}
        }
        let period = match (&source.place, &fetched) {
            (KeyPlace::File(_), _) | (_, Err(_)) => SHORT_PERIOD,
            _ => LONG_PERIOD,
        };
        state.send_modify(|state| {
            state.error = fetched.as_ref().err().cloned();
            state.name = name;
            match fetched {
                Ok(keys) => state.replace(keys, began_ms),
                Err(_) => state.fall_back(&stored.borrow()),
            }
            state.fetches += 1;
            state.is_pausing = true;
        });
        sleep(PAUSE_MIN).await;
        // Created before the pause ends, so that it misses no request.
        let requested = wanted.notified();
        state.send_modify(|state| state.is_pausing = false);
        let _ = timeout(period - PAUSE_MIN, requested).await;
    }
}

async fn fetch(source: &KeySource) -> Result<CoreJsonWebKeySet, OutboundError> {
    let text = match &source.place {
        KeyPlace::File(path) => in_place(|| pennon_client::read_text(path))
            .map_err(|why| format!("cannot read {}: {why}", path.display()))?
            .into(),
        KeyPlace::Url(url) => get(source, url).await?,
        KeyPlace::Discovery(url) => get(source, &discover(source, url).await?).await?,
    };
    let keys = serde_json::from_slice(&text);
    Ok(keys.map_err(|_| r#"the keys are not a JSON Web Key Set, such as {"keys": [...]}"#)?)
}

async fn discover(source: &KeySource, url: &Url) -> Result<Url, OutboundError> {
    let document: Value = serde_json::from_slice(&get(source, url).await?)
        .map_err(|_| format!("{url} returned no JSON"))?;
    if document["issuer"] != source.issuer {
        let named = excerpt(document["issuer"].to_string().as_bytes());
        return Err(format!("its discovery document is that of the issuer {named}").into());
    }
    let keys = document["jwks_uri"].as_str().unwrap_or_default();
    let keys = Url::parse(keys).map_err(|_| "its discovery document has no valid jwks_uri")?;
    // A node contacts only what its file names, and the bearer token must not go elsewhere.
    if keys.origin() != url.origin() {
        return Err(format!(
            "its keys are on another host; to use them, set jwks-url = \"{keys}\""
        )
        .into());
    }
    Ok(keys)
}

async fn get(source: &KeySource, url: &Url) -> Result<Bytes, OutboundError> {
    let mut request = Request::get(url.as_str());
    if source.bearer_file.is_some() {
        let bearer = outbound::password(source.bearer_file.as_ref())?;
        request = request.header(AUTHORIZATION, format!("Bearer {bearer}"));
    }
    // Made for each fetch, because a CA file can be replaced too.
    let sender = in_place(|| Sender::new(source.ca_file.as_ref()))?;
    let response = sender
        .send(request.body(Bytes::new())?, RESPONSE_LEN_MAX)
        .await?;
    match response.status() {
        status if status.is_success() => Ok(response.into_body()),
        status => Err(format!("{url} returned {status}: {}", excerpt(response.body())).into()),
    }
}
