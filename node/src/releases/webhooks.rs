//! Sends the history to webhooks, in order and at least once.
//!
//! As with sinks, the leader sends from a checkpoint that nodes exchange outside Raft. Here it is the last delivered version.

mod events;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::header::CONTENT_TYPE;
use http::{Request, Uri};
use pennon_evaluator::{Fault, Version};
use pennon_raft_store::changes::{Changes, Line};
use pennon_raft_store::command::{ObjectId, ObjectKind};
use pennon_raft_store::exposures::Checkpoint;
use pennon_raft_store::raft::Leader;
use pennon_raft_store::values::{StoredValue, Webhook};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::Integrations;
use crate::core::Core;
use crate::outbound::{OutboundError, Sender, attempt};

const PAUSE: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
const ATTEMPT_MAX: Duration = Duration::from_secs(15);
const RESPONSE_LEN_MAX: usize = 1 << 20;
/// Versions read at a time.
const WINDOW: u64 = 64;

/// This node's allow-list, and the last error of each webhook.
#[derive(Default)]
pub(crate) struct Webhooks {
    allowed: Vec<Uri>,
    sender: Option<Sender>,
    errors: Mutex<BTreeMap<String, String>>,
}

/// A URL that cannot leave a path by dot segments, or name another host than it seems to.
fn plain_url(text: &str) -> Option<Uri> {
    let url = text.parse::<Uri>().ok()?;
    let path = url.path().to_ascii_lowercase();
    let is_plain = matches!(url.scheme_str(), Some("http" | "https"))
        && !url.authority()?.as_str().contains('@')
        && !["..", "%2e", "%2f", "%5c", "%25", "\\"]
            .iter()
            .any(|part| path.contains(part));
    is_plain.then_some(url)
}

fn signing_key(webhook: &Webhook) -> Option<Vec<u8>> {
    let key = BASE64_STANDARD
        .decode(webhook.secret.strip_prefix("whsec_")?)
        .ok()?;
    (24..=64).contains(&key.len()).then_some(key)
}

fn signature(key: &[u8], id: &str, seconds: u64, body: &str) -> String {
    format!(
        "v1,{}",
        BASE64_STANDARD.encode(hmac_sha256::HMAC::mac(
            format!("{id}.{seconds}.{body}"),
            key
        ))
    )
}

impl Webhooks {
    pub(crate) fn new(prefixes: &[String]) -> Result<Self, OutboundError> {
        let parse = |text: &String| {
            plain_url(text.trim())
                .filter(|url| url.query().is_none())
                .ok_or(format!(
                    "{text:?} must look like https://hooks.example.com/path/"
                ))
        };
        Ok(Self {
            allowed: prefixes.iter().map(parse).collect::<Result<_, _>>()?,
            sender: (!prefixes.is_empty())
                .then(|| Sender::new(None))
                .transpose()?,
            errors: Mutex::default(),
        })
    }

    /// Returns the destination and the signing key, if this node may send to the webhook.
    pub(crate) fn check(&self, webhook: &Webhook) -> Result<(Uri, Vec<u8>), Fault> {
        let covers = |prefix: &Uri, url: &Uri| {
            let rest = url.path().strip_prefix(prefix.path().trim_end_matches('/'));
            (prefix.scheme(), prefix.authority()) == (url.scheme(), url.authority())
                && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let url = plain_url(&webhook.url)
            .filter(|url| self.allowed.iter().any(|prefix| covers(prefix, url)));
        Ok((
            url.ok_or_else(|| {
                Fault::new(
                    "/url",
                    "is not covered by --webhook-allow; add its prefix on every node",
                )
            })?,
            signing_key(webhook).ok_or_else(|| {
                Fault::new(
                    "/secret",
                    "must be whsec_ followed by 24 to 64 bytes in base64",
                )
            })?,
        ))
    }

    fn errors(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Why this node's last attempt failed.
    pub(crate) fn error(&self, key: &str) -> Option<String> {
        self.errors().get(key).cloned()
    }

    async fn send(
        &self,
        core: &Core,
        webhook: &Webhook,
        id: &str,
        body: String,
    ) -> Result<(), OutboundError> {
        let (url, key) = self.check(webhook).map_err(|fault| fault.to_string())?;
        let seconds = core.replica.clock.unix_ms() / 1_000;
        let request = Request::post(url)
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", id)
            .header("webhook-timestamp", seconds)
            .header("webhook-signature", signature(&key, id, seconds, &body));
        let sender = self.sender.as_ref().ok_or("no destination is allowed")?;
        match sender
            .send(request.body(body.into())?, RESPONSE_LEN_MAX)
            .await?
            .status()
        {
            status if status.is_success() => Ok(()),
            status => Err(format!("the destination returned {status}").into()),
        }
    }
}

fn consumer(key: &str) -> String {
    format!("webhook={key}")
}

/// The version up to which this node knows that everything was delivered.
pub(crate) fn delivered(core: &Core, key: &str, webhook: &Webhook) -> u64 {
    let checkpoint = core
        .sharing
        .store()
        .map_or(0, |store| store.checkpoint(&consumer(key)).sequence);
    checkpoint.max(webhook.since_version)
}

/// Runs each webhook on its own, so that one outage does not delay the others.
pub(crate) async fn run(core: Arc<Core>, integrations: Arc<Integrations>) {
    let mut tasks = BTreeMap::new();
    loop {
        sleep(PAUSE).await;
        let (view, leads) = (core.view(), matches!(core.raft.leader(), Leader::Here));
        // An edit starts the task again, which also ends its pause.
        tasks.retain(|(id, version), _| {
            leads
                && view
                    .object(id)
                    .is_some_and(|found| found.version == *version)
        });
        integrations.webhooks.errors().retain(|key, _| {
            tasks
                .keys()
                .any(|(id, _): &(ObjectId, Version)| id.key() == key)
        });
        for (id, found) in view
            .objects(ObjectKind::Webhook, None, None)
            .filter(|_| leads)
        {
            tasks.entry((id.clone(), found.version)).or_insert_with(|| {
                let follow = |webhook| {
                    follow(
                        core.clone(),
                        integrations.clone(),
                        id.key().to_owned(),
                        webhook,
                    )
                };
                Webhook::parse(&found.value)
                    .map(|webhook| AbortOnDropHandle::new(tokio::spawn(follow(webhook))))
            });
        }
    }
}

async fn follow(core: Arc<Core>, integrations: Arc<Integrations>, key: String, webhook: Webhook) {
    let (webhooks, mut pause, mut sent) = (&integrations.webhooks, PAUSE, Vec::new());
    loop {
        let outcome = round(&core, webhooks, &key, &webhook, &mut sent).await;
        pause = match outcome {
            Ok(has_more) => {
                webhooks.errors().remove(&key);
                if has_more { Duration::ZERO } else { PAUSE }
            }
            Err(why) => {
                if webhooks.errors().insert(key.clone(), why.clone()).as_ref() != Some(&why) {
                    tracing::warn!(webhook = key, why, "cannot deliver a webhook; retrying");
                }
                (2 * pause).clamp(PAUSE, RETRY_PAUSE_MAX)
            }
        };
        sleep(pause).await;
    }
}

/// Delivers the next versions, and returns whether there are more. `sent` has the ids of a partly delivered version.
async fn round(
    core: &Core,
    webhooks: &Webhooks,
    key: &str,
    webhook: &Webhook,
    sent: &mut Vec<String>,
) -> Result<bool, String> {
    let store = core.sharing.store().map_err(|why| why.to_string())?;
    let (after, latest) = (delivered(core, key, webhook), core.view().version().get());
    let until = latest.min(after + WINDOW);
    if until <= after {
        return Ok(false);
    }
    let advance = |sequence| {
        store.set_checkpoint(
            &consumer(key),
            &Checkpoint {
                sequence,
                ..Checkpoint::default()
            },
        )
    };
    let lines = core
        .consult(move |changes| read(changes, after, until))
        .await
        .map_err(|why| why.to_string())?;
    if lines.is_empty() && until < latest {
        advance(
            core.consult(move |changes| end_of_gap(changes, until, latest))
                .await
                .map_err(|why| why.to_string())?,
        );
    }
    for of_version in lines.chunk_by(|a, b| a.change.version == b.change.version) {
        let version = of_version[0].change.version.get();
        for (n, event) in events::of(of_version).iter().enumerate() {
            let id = format!("msg_{}_{version}_{n}", core.cluster());
            if event.is_for(webhook) && !sent.contains(&id) {
                attempt(
                    ATTEMPT_MAX,
                    webhooks.send(core, webhook, &id, event.body(webhook.slack)),
                )
                .await?;
                sent.push(id);
            }
        }
        advance(version);
        sent.clear();
    }
    advance(until);
    Ok(until < latest)
}

/// The last version before the first line after `after`. A recovery skips billions of versions.
fn end_of_gap(changes: &Changes, after: u64, latest: u64) -> std::io::Result<u64> {
    let (mut empty, mut end) = (after, latest + 1);
    while end - empty > 1 {
        let middle = empty.midpoint(end);
        match changes.lines(None, Version::new(middle + 1), 1)?.first() {
            Some(line) if line.change.version.get() > after => end = middle,
            _ => empty = middle,
        }
    }
    Ok(empty)
}

/// The lines of the versions after `after` up to `until`, oldest first and in the same order on every node.
fn read(changes: &Changes, after: u64, until: u64) -> std::io::Result<Vec<Line>> {
    let (mut lines, mut before) = (Vec::new(), Version::new(until + 1));
    while before.is_some_and(|before| before.get() > after + 1) {
        let page = changes.lines(None, before, (until - after) as usize)?;
        before = page.last().map(|line| line.change.version);
        lines.extend(
            page.into_iter()
                .filter(|line| line.change.version.get() > after),
        );
    }
    lines.sort_by(|a, b| {
        (a.change.version, &a.change.object).cmp(&(b.change.version, &b.change.object))
    });
    let resolved = lines.into_iter().map(|mut line| {
        if line.omits_value && line.change.object.kind() == ObjectKind::Pending {
            line.change = changes.resolve(line.clone())?;
        }
        Ok(line)
    });
    resolved.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vector of the Standard Webhooks reference libraries.
    #[test]
    fn signs_as_the_specification_does() {
        let webhook = build!(Webhook {
            secret: "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw".into()
        });
        let signed = signature(
            &signing_key(&webhook).unwrap(),
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            1_614_265_330,
            r#"{"test": 2432232314}"#,
        );
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn a_prefix_covers_only_its_origin_and_path() {
        let webhooks = Webhooks::new(&["https://hooks.example.com/team".into()]).unwrap();
        let allows = |url: &str| {
            webhooks
                .check(&build!(Webhook {
                    url: url.into(),
                    secret: format!("whsec_{}", "A".repeat(32))
                }))
                .is_ok()
        };
        assert!(
            allows("https://hooks.example.com/team")
                && allows("https://HOOKS.example.com/team/a?b=c")
        );
        for url in [
            "http://hooks.example.com/team",
            "https://hooks.example.com:8443/team",
            "https://hooks.example.com.example.org/team",
            "https://hooks.example.com@example.org/team",
            "https://hooks.example.com/teams",
            "https://hooks.example.com/team/../other",
            "https://hooks.example.com/team/%2E%2E/other",
            "/team",
        ] {
            assert!(!allows(url), "{url}");
        }
    }
}
