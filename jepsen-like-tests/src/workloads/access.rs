//! I12: holders of tokens stream and write with them until they are taken away, and somebody keeps asking for what his
//! token does not allow.
//!
//! What must hold: every answer is written down with the token that was shown; a holder uses his token until he is
//! refused, and only then looks whether there is a new one.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::Method;
use pennon_client::admin::NewToken;
use pennon_evaluator::wire::{MEDIA_TYPE_FRAMES, StreamMessage};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::Site;
use super::registers::flag_config;
use crate::failure::Result;
use crate::history::{AccessSeen, Event};
use crate::http1::{Call, Connection, Dial};
use crate::streams::Frames;

/// An environment that the tokens here are not for.
pub const ELSEWHERE: &str = "staging";

/// Longest wait for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// A stream that says nothing for so long is given up.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);

/// What holders have, shared with who takes it away. The last one writes, the others stream.
#[derive(Clone, Debug, Default)]
pub struct Wallet(Arc<Mutex<Vec<Pocket>>>);

#[derive(Debug)]
struct Pocket {
    token: NewToken,
    /// Whether its holder had something for it since he has it.
    in_use: bool,
    /// Whether its holder was refused, or his stream was ended.
    over: bool,
    /// Whether somebody is about to revoke it.
    taken: bool,
}

impl Wallet {
    /// Gives the holders their first tokens.
    pub fn fill(&self, tokens: Vec<NewToken>) {
        let pockets = tokens.into_iter().map(Pocket::new);
        *self.pockets() = pockets.collect();
    }

    /// How many holders there are.
    pub fn len(&self) -> usize {
        self.pockets().len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// One of the tokens that do something for their holders, and that holder: nobody else takes it away.
    pub fn take(&self, dice: usize) -> Option<(usize, NewToken)> {
        let mut pockets = self.pockets();
        let all = pockets.iter_mut().enumerate();
        let mut used: Vec<_> = all
            .filter(|(_, pocket)| pocket.in_use && !pocket.over && !pocket.taken)
            .collect();
        let chosen = dice % used.len().max(1);
        let (holder, pocket) = used.get_mut(chosen)?;
        pocket.taken = true;
        Some((*holder, pocket.token.clone()))
    }

    /// Whether a holder noticed that his token does nothing for him any more.
    pub fn is_over(&self, holder: usize) -> bool {
        self.pockets().get(holder).is_some_and(|pocket| pocket.over)
    }

    /// Gives a holder another token.
    pub fn renew(&self, holder: usize, token: NewToken) {
        if let Some(pocket) = self.pockets().get_mut(holder) {
            *pocket = Pocket::new(token);
        }
    }

    fn token(&self, holder: usize) -> Option<NewToken> {
        let pockets = self.pockets();
        pockets.get(holder).map(|pocket| pocket.token.clone())
    }

    fn note(&self, holder: usize, token: &NewToken, given: bool) {
        if let Some(pocket) = self.pockets().get_mut(holder)
            && pocket.token.id() == token.id()
        {
            pocket.in_use |= given;
            pocket.over |= !given;
        }
    }

    fn pockets(&self) -> MutexGuard<'_, Vec<Pocket>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pocket {
    fn new(token: NewToken) -> Pocket {
        Pocket {
            token,
            in_use: false,
            over: false,
            taken: false,
        }
    }
}

/// Makes the token of a holder; the last of them writes.
pub fn token_of(holder: usize, holders: usize, environment: &str) -> NewToken {
    match holder + 1 == holders {
        true => NewToken::writer(["*"]),
        false => NewToken::server(environment),
    }
}

/// Starts one holder for each of these numbers but the last, which is a stranger's. Those that stream also use the relays.
pub fn start(
    site: &Site,
    relays: &[String],
    clients: &[u32],
    wallet: &Wallet,
    others: Others,
) -> JoinSet<Result<()>> {
    let mut tasks = JoinSet::new();
    let Some((stranger, holders)) = clients.split_last() else {
        return tasks;
    };
    for (holder, client) in holders.iter().enumerate() {
        let writes = holder + 1 == holders.len();
        let holder = Holder {
            site: site.with_ways(if writes { &[] } else { relays }),
            client: *client,
            wallet: wallet.clone(),
            holder,
            writes,
            node: *client as usize,
        };
        tasks.spawn(holder.run());
    }
    let stranger = Stranger {
        site: site.clone(),
        client: *stranger,
        random: site.random(*stranger),
        others,
    };
    tasks.spawn(stranger.run());
    tasks
}

struct Holder {
    site: Site,
    client: u32,
    wallet: Wallet,
    holder: usize,
    writes: bool,
    node: usize,
}

impl Holder {
    async fn run(mut self) -> Result<()> {
        while !self.site.is_over() {
            if let Some(token) = self.wallet.token(self.holder) {
                match self.writes {
                    true => self.write(&token).await,
                    false => self.stream(&token).await,
                }
            }
            self.node += 1;
            self.site.rest(PAUSE).await;
        }
        Ok(())
    }

    async fn write(&self, token: &NewToken) {
        let value = flag_config(&self.site.recorder.now().to_string());
        let write = json!([{"op": "put", "kind": "flag", "key": "held", "value": value}]);
        let call = Call::post("/v1/changes", &write);
        let (node, address) = self.site.way(self.client, self.node);
        let asked = Asked {
            node,
            token: Some(token),
            what: "POST /v1/changes".to_owned(),
            allowed: true,
            writes: true,
        };
        let status = ask(&self.site, self.client, &address, &call, asked).await;
        if let Some(status) = status.filter(|status| *status < 300 || *status == 401) {
            self.wallet.note(self.holder, token, status < 300);
        }
    }

    /// Holds a stream until it ends.
    async fn stream(&self, token: &NewToken) {
        let (node, address) = self.site.way(self.client, self.node);
        let path = format!("/v1/environments/{}/stream", self.site.environment);
        let note = |status: u16, version: Option<u64>| {
            let now = self.site.recorder.now();
            let what = format!("GET {path}");
            self.site.recorder.add_event(Event::Access(AccessSeen {
                client: self.client,
                node,
                invoked: now,
                completed: now,
                token: Some(token.id().into()),
                what: what.into(),
                allowed: true,
                status,
                version,
                writes: false,
            }));
        };
        let call = Call::get(&path).header("accept", MEDIA_TYPE_FRAMES);
        let dial = self.site.dial.showing(token.text());
        let Ok(mut connection) = Connection::dial(&dial, &address).await else {
            return;
        };
        let begun = tokio::time::timeout(SILENCE_MAX, connection.begin(&call)).await;
        let Ok(Ok(response)) = begun else { return };
        let status = response.status().as_u16();
        if status != 200 {
            note(status, None);
            if status == 401 {
                self.wallet.note(self.holder, token, false);
            }
            return;
        }
        let mut frames = Frames::granted(connection, response.into_body());
        while let Ok(Some((_, message))) = frames.next(SILENCE_MAX).await {
            match message {
                StreamMessage::Snapshot { version, .. }
                | StreamMessage::Delta { to: version, .. }
                | StreamMessage::Heartbeat { version } => {
                    note(status, Some(version.get()));
                    self.wallet.note(self.holder, token, true);
                }
                StreamMessage::Reset { reason } if reason.contains("token") => {
                    self.wallet.note(self.holder, token, false);
                }
                _ => {}
            }
            if self.site.is_over() {
                break;
            }
        }
    }
}

/// Tokens that nobody takes away.
#[derive(Clone, Debug)]
pub struct Others {
    /// For applications.
    pub server: NewToken,
    /// For pages.
    pub browser: NewToken,
    /// For [`ELSEWHERE`].
    pub writer: NewToken,
}

/// Asks for what he may not have, and now and then for what he may.
struct Stranger {
    site: Site,
    client: u32,
    random: StdRng,
    others: Others,
}

struct Asked<'a> {
    node: u32,
    token: Option<&'a NewToken>,
    what: String,
    allowed: bool,
    writes: bool,
}

impl Stranger {
    async fn run(mut self) -> Result<()> {
        let mut node = 0;
        while !self.site.is_over() {
            node += 1;
            let who = self.random.random_range(0..4);
            let requests = requests(&self.site.environment);
            let at = self.random.random_range(0..requests.len());
            let (method, path, body, letters) = &requests[at];
            let others = self.others.clone();
            let (letter, token) = match who {
                0 => ('s', Some(&others.server)),
                1 => ('b', Some(&others.browser)),
                2 => ('w', Some(&others.writer)),
                _ => ('-', None),
            };
            let mut call = Call::new(method.clone(), path);
            if *method != Method::GET {
                call = call.json(body);
            }
            let (node, address) = self.site.way(self.client, node);
            let asked = Asked {
                node,
                token,
                what: format!("{method} {path}"),
                allowed: letters.contains(letter),
                writes: false,
            };
            // What comes of it is in the history.
            let _ = ask(&self.site, self.client, &address, &call, asked).await;
            let pause = self.random.random_range(20..=100);
            self.site.rest(Duration::from_millis(pause)).await;
        }
        Ok(())
    }
}

/// What can be asked for, and by whom: a server's or a browser's token here, a writer's elsewhere.
fn requests(here: &str) -> Vec<(Method, String, Value, &'static str)> {
    let of = |path: &str| format!("/v1/environments/{here}/{path}");
    let user = json!({"subject_key": "user-1"});
    let config = flag_config("stranger");
    let put = |environment: &str| json!([{"op": "delete", "kind": "policy", "environment": environment, "key": "nothing"}]);
    vec![
        (Method::GET, of("snapshot"), Value::Null, "s"),
        (Method::POST, of("evaluate"), user.clone(), "sb"),
        (Method::GET, "/v1/flags".to_owned(), Value::Null, "w"),
        (Method::POST, of("explain/pair-0"), user, ""),
        (Method::GET, of("policies"), Value::Null, ""),
        (Method::GET, of("states?consistency=stale"), Value::Null, ""),
        (
            Method::GET,
            "/v1/environments/nowhere/snapshot".to_owned(),
            Value::Null,
            "",
        ),
        (Method::GET, "/v1/backup".to_owned(), Value::Null, ""),
        (Method::GET, "/v1/tokens".to_owned(), Value::Null, ""),
        (Method::PUT, "/v1/flags/stranger".to_owned(), config, ""),
        (Method::POST, "/v1/changes".to_owned(), put(here), ""),
        (Method::POST, of("flags/pair-0:disable"), json!({}), ""),
    ]
}

/// Sends a request and writes down what was answered; its status.
async fn ask(
    site: &Site,
    client: u32,
    address: &str,
    call: &Call,
    asked: Asked<'_>,
) -> Option<u16> {
    let dial = match asked.token {
        Some(token) => site.dial.showing(token.text()),
        None => Dial::default(),
    };
    let invoked = site.recorder.now();
    let mut connection = Connection::dial(&dial, address).await.ok()?;
    let answer = connection.send(call, ANSWER_MAX).await.ok()?;
    let (status, json) = (answer.status.as_u16(), answer.json());
    let written = json["version"].as_u64().filter(|_| asked.writes);
    site.recorder.add_event(Event::Access(AccessSeen {
        client,
        node: asked.node,
        invoked,
        completed: site.recorder.now(),
        token: asked.token.map(|token| token.id().into()),
        what: asked.what.into(),
        allowed: asked.allowed,
        status,
        version: written.or(answer.decided()),
        writes: asked.writes,
    }));
    Some(status)
}
