//! A node in memory, a client for it, and checks that hold for every answer: the three headers,
//! problem documents for errors, and the shapes that `/openapi.json` promises.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use pennon_cluster::clock::{Clock, TokioClock};
use pennon_cluster::net::{Connect, MemoryNetwork};
use pennon_raft_store::disk::MemoryDisk;
use pennon_raft_store::raft::RaftOptions;
use pennon_server::server::{Node, NodeOptions, Storage, Surroundings};
use serde_json::{Value, json};

/// Longest wait for anything in these tests. Their time is paused, and advances only when every task waits.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);
/// Some tests send large requests in real time, also on a busy machine.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(180);

/// Tokio's clock for nodes and clients, starting at the real time of day.
#[derive(Clone, Debug)]
pub(crate) struct PausedClock {
    tokio: TokioClock,
    start: jiff::Timestamp,
}

impl PausedClock {
    pub(crate) fn timestamp(&self) -> jiff::Timestamp {
        self.start + self.monotonic()
    }
}

impl Clock for PausedClock {
    fn monotonic(&self) -> Duration {
        self.tokio.monotonic()
    }

    fn unix_ms(&self) -> u64 {
        self.timestamp().as_millisecond() as u64
    }
}

impl pennon_client::Clock for PausedClock {
    fn now(&self) -> Duration {
        self.monotonic()
    }

    fn time_of_day(&self) -> Option<SystemTime> {
        Some(self.timestamp().into())
    }
}

/// The clock of this test, which has a thread to itself.
pub(crate) fn clock() -> PausedClock {
    thread_local! {
        static CLOCK: PausedClock = PausedClock { tokio: TokioClock::start(), start: jiff::Timestamp::now() };
    }
    CLOCK.with(PausedClock::clone)
}

/// Options with times short enough for tests.
pub(crate) fn options(name: &str) -> NodeOptions {
    NodeOptions {
        raft: RaftOptions {
            heartbeat: Duration::from_millis(40),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
            ..RaftOptions::default()
        },
        confirm_interval: Duration::from_millis(50),
        drain: Duration::from_secs(2),
        ..NodeOptions::single(name)
    }
}

/// Starts a node that listens at `<name>:api` and `<name>:peer` of the network.
pub(crate) async fn start(network: &MemoryNetwork, options: NodeOptions, seed: u64) -> Node {
    let surroundings = Surroundings {
        storage: Storage::Memory(Arc::new(MemoryDisk::new())),
        clock: Arc::new(clock()),
        connect: Arc::new(network.clone()),
        seed,
        api: Box::new(network.listen(&format!("{}:api", options.name))),
        peer: Box::new(network.listen(&format!("{}:peer", options.name))),
    };
    Node::start(options, surroundings).await.unwrap()
}

/// One answer.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) bytes: Bytes,
    /// The same as text, as far as it is any.
    pub(crate) text: String,
    pub(crate) json: Value,
}

impl Reply {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().unwrap())
    }

    pub(crate) fn version(&self) -> u64 {
        self.header("pennon-version").parse().unwrap()
    }

    #[track_caller]
    pub(crate) fn ok(self) -> Self {
        assert_eq!(self.status, StatusCode::OK, "{}", self.text);
        self
    }

    /// The slug of an error with this status.
    #[track_caller]
    pub(crate) fn problem(self, status: u16, slug: &str) -> Self {
        let kind = self.json["type"].as_str().unwrap_or_default();
        assert_eq!(
            (self.status.as_u16(), kind),
            (status, format!("/problems/{slug}").as_str()),
            "{}",
            self.text
        );
        self
    }

    pub(crate) fn pointers(&self) -> Vec<&str> {
        let faults = self.json["faults"].as_array().unwrap();
        faults
            .iter()
            .map(|fault| fault["pointer"].as_str().unwrap())
            .collect()
    }
}

/// Talks to one node and checks every answer against what the document promises.
pub(crate) struct Api {
    network: MemoryNetwork,
    address: String,
    node: String,
    document: Mutex<Value>,
    exercised: Mutex<BTreeSet<String>>,
}

impl Api {
    pub(crate) fn new(network: &MemoryNetwork, name: &str) -> Self {
        Self {
            network: network.clone(),
            address: format!("{name}:api"),
            node: name.into(),
            document: Mutex::default(),
            exercised: Mutex::default(),
        }
    }

    /// A single node that serves, and its document.
    pub(crate) async fn single() -> (Node, Self) {
        let network = MemoryNetwork::new();
        let node = start(&network, options("n1"), 7).await;
        let api = Self::new(&network, "n1");
        api.ready().await;
        (node, api)
    }

    /// Waits until the node is ready, and takes its document.
    pub(crate) async fn ready(&self) {
        let readies = async {
            loop {
                let reply = self.send("GET", "/readyz", &[], None).await;
                if reply.status == StatusCode::OK {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(PATIENCE, readies)
            .await
            .expect("the node is ready in time");
        let document = self.send("GET", "/openapi.json", &[], None).await.ok();
        *self.document.lock().unwrap() = document.json;
    }

    pub(crate) fn network(&self) -> &MemoryNetwork {
        &self.network
    }

    pub(crate) fn document(&self) -> Value {
        self.document.lock().unwrap().clone()
    }

    /// Every `METHOD path` that was answered with success since the document is known.
    pub(crate) fn exercised(&self) -> BTreeSet<String> {
        self.exercised.lock().unwrap().clone()
    }

    /// Sends a request and returns its head and body as they come.
    pub(crate) async fn open(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> http::Response<Incoming> {
        let io = self.network.connect(&self.address).await.unwrap();
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(io))
            .await
            .unwrap();
        tokio::spawn(connection.with_upgrades());
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "n1");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let sent = sender.send_request(request.body(Full::new(body)).unwrap());
        tokio::time::timeout(RESPONSE_DEADLINE, sent)
            .await
            .expect("an answer in time")
            .unwrap()
    }

    /// Sends a request with any bytes as its body.
    pub(crate) async fn raw(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Reply {
        let response = self.open(method, path, headers, body.into()).await;
        let (head, body) = response.into_parts();
        let body = tokio::time::timeout(RESPONSE_DEADLINE, body.collect())
            .await
            .expect("a body in time")
            .unwrap();
        let bytes = body.to_bytes();
        let plain = match head.headers.contains_key("content-encoding") {
            true => miniz_oxide::inflate::decompress_to_vec(&bytes[10..]).unwrap(),
            false => bytes.to_vec(),
        };
        let text = String::from_utf8_lossy(&plain).into_owned();
        let json = serde_json::from_str(&text).unwrap_or(Value::Null);
        let reply = Reply {
            status: head.status,
            headers: head.headers,
            bytes,
            text,
            json,
        };
        self.check(method, path, &reply);
        reply
    }

    /// Sends a request with a JSON body, if any.
    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<Value>,
    ) -> Reply {
        match body {
            None => self.raw(method, path, headers, Bytes::new()).await,
            Some(body) => {
                let json = [headers, &[("content-type", "application/json")]].concat();
                self.raw(method, path, &json, body.to_string()).await
            }
        }
    }

    /// Waits until the cluster is at this release's feature level.
    pub(crate) async fn upgraded(&self) {
        while self.get("/v1/cluster").await.json["feature_level"]
            != pennon_raft_store::level::FEATURE_LEVEL
        {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }

    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.send("GET", path, &[], None).await
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> Reply {
        self.send("POST", path, &[], Some(body)).await
    }

    pub(crate) async fn create(&self, path: &str, value: Value) -> Reply {
        self.send("PUT", path, &[("if-none-match", "*")], Some(value))
            .await
            .ok()
    }

    pub(crate) async fn replace(&self, path: &str, value: Value) -> Reply {
        self.send("PUT", path, &[("if-match", "*")], Some(value))
            .await
    }

    fn check(&self, method: &str, path: &str, reply: &Reply) {
        let at = format!("{method} {path}: {} {}", reply.status, reply.text);
        assert!(
            reply.header("pennon-version").parse::<u64>().is_ok(),
            "Pennon-Version of {at}"
        );
        assert!(
            reply.header("pennon-staleness-ms").parse::<u64>().is_ok(),
            "Pennon-Staleness-Ms of {at}"
        );
        assert_eq!(
            reply.header("pennon-node"),
            self.node,
            "Pennon-Node of {at}"
        );
        if method == "HEAD" || method == "OPTIONS" {
            return;
        }
        if reply.status.as_u16() >= 400 {
            check_problem(reply, &at);
        }
        let document = self.document.lock().unwrap();
        if document.is_null() {
            return;
        }
        let Some((template, operation)) = operation(&document, method, path) else {
            assert!(
                matches!(reply.status.as_u16(), 404 | 405),
                "not in the document: {at}"
            );
            return;
        };
        let status = reply.status.as_str();
        let response = match status {
            "203" => &document["paths"]["/v1/changes:preview"]["post"]["responses"]["200"],
            _ => &operation["responses"][status],
        };
        assert!(
            response.is_object(),
            "this status is not documented for {template}: {at}"
        );
        if reply.status.is_success() || reply.status == StatusCode::SEE_OTHER {
            self.exercised
                .lock()
                .unwrap()
                .insert(format!("{method} {template}"));
        }
        if let Some(content) = response["content"].as_object() {
            let kind = reply
                .header("content-type")
                .split(';')
                .next()
                .unwrap()
                .to_owned();
            assert!(
                content.contains_key(&kind),
                "{kind} is not documented for {at}"
            );
            if kind.ends_with("json") {
                let faults = check_schema(&document, &content[&kind]["schema"], &reply.json);
                assert!(faults.is_empty(), "{faults:?} in {at}");
            }
        }
    }
}

fn check_problem(reply: &Reply, at: &str) {
    let kind = reply.header("content-type");
    let is_ofrep = kind == "application/json" && reply.json["errorCode"].is_string();
    assert!(is_ofrep || kind == "application/problem+json", "{at}");
    let slug = reply.json["type"]
        .as_str()
        .and_then(|kind| kind.strip_prefix("/problems/"));
    assert!(slug.is_some_and(|slug| !slug.is_empty()), "{at}");
    assert_eq!(reply.json["status"], json!(reply.status.as_u16()), "{at}");
    for field in ["code", "title", "detail"] {
        assert!(
            reply.json[field]
                .as_str()
                .is_some_and(|text| !text.is_empty()),
            "{field} of {at}"
        );
    }
}

/// The documented operation that a request belongs to, and its template.
fn operation<'a>(document: &'a Value, method: &str, path: &str) -> Option<(&'a str, &'a Value)> {
    let path = path.split('?').next().unwrap();
    let method = method.to_ascii_lowercase();
    let fits = |template: &str| {
        let (template, path) = match template.rsplit_once("}:") {
            Some((stem, action)) => match path.rsplit_once(':') {
                Some((path, given)) if given == action => (format!("{stem}}}"), path),
                _ => return false,
            },
            None => (template.to_owned(), path),
        };
        let (parts, given): (Vec<_>, Vec<_>) =
            (template.split('/').collect(), path.split('/').collect());
        parts.len() == given.len()
            && parts
                .iter()
                .zip(given)
                .all(|(part, given)| part.starts_with('{') || *part == given)
    };
    let paths = document["paths"].as_object()?;
    let mut fitting = paths.iter().filter(|(template, _)| fits(template));
    // `{member}:promote` fits `{member}` too.
    let found = fitting
        .clone()
        .find(|(template, _)| template.contains("}:"));
    let (template, operations) = found.or_else(|| fitting.next())?;
    Some((template, operations.get(&method)?))
}

/// Validates a value against a schema of the document. Undocumented fields are errors too.
pub(crate) fn check_schema(document: &Value, schema: &Value, value: &Value) -> Vec<String> {
    // Every node serves the same document.
    static VALIDATORS: Mutex<BTreeMap<String, jsonschema::Validator>> = Mutex::new(BTreeMap::new());
    let mut validators = VALIDATORS.lock().unwrap();
    let validator = validators.entry(schema.to_string()).or_insert_with(|| {
        let mut root = schema.clone();
        root["components"] = document["components"].clone();
        forbid_unknown_fields(&mut root);
        jsonschema::options()
            .should_validate_formats(true)
            .build(&root)
            .unwrap()
    });
    validator
        .iter_errors(value)
        .map(|error| format!("{}: {error}", error.instance_path()))
        .collect()
}

fn forbid_unknown_fields(schema: &mut Value) {
    match schema {
        Value::Object(keywords) => {
            keywords.values_mut().for_each(forbid_unknown_fields);
            // An object with entries of the user's own says which type they have.
            let is_map = keywords
                .get("additionalProperties")
                .is_some_and(Value::is_object);
            if keywords.contains_key("properties") && !is_map {
                keywords.insert("additionalProperties".into(), false.into());
            }
        }
        Value::Array(schemas) => schemas.iter_mut().for_each(forbid_unknown_fields),
        _ => {}
    }
}

/// A boolean flag, off by default, that browsers may see.
pub(crate) fn flag() -> Value {
    json!({ "type": "boolean", "variants": { "on": true, "off": false }, "off_variant": "off", "server_only": false })
}

/// A policy that serves one variant.
pub(crate) fn serving(variant: &str) -> Value {
    json!({ "enabled": true, "default": { "variant": variant } })
}

/// A single node with an environment `prod`, flags `a` and `b/x:y` (served `on`), a segment `beta`.
pub(crate) async fn furnished() -> (Node, Api) {
    let (node, api) = Api::single().await;
    api.create(
        "/v1/environments/prod",
        json!({"name": "Production", "staleness_bound_ms": 5_000}),
    )
    .await;
    for key in ["a", "b%2Fx:y"] {
        api.create(&format!("/v1/flags/{key}"), flag()).await;
        api.create(
            &format!("/v1/environments/prod/policies/{key}"),
            serving("on"),
        )
        .await;
    }
    api.create(
        "/v1/environments/prod/segments/beta",
        json!({"included": ["alice"]}),
    )
    .await;
    (node, api)
}

/// What a rule or default serves: these variants by weight.
pub(crate) fn rollout(weights: &[(&str, u32)]) -> Value {
    let weights = weights
        .iter()
        .map(|(variant, weight)| json!({"variant": variant, "weight": weight}));
    json!({"rollout": {"weights": weights.collect::<Value>()}})
}
