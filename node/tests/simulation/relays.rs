//! A relay between a cluster with tokens and its clients.

use pennon_client::admin::{Admin, NewToken};
use pennon_client::{Client, ClientBuilder, Freshness, Subject};
use pennon_server::relay::{Relay, RelayOptions};

use super::*;

const PRODUCTION: &str = "/v1/environments/production";
const RELAY: &str = "relay:7400";

pub(crate) async fn start_relay(
    cluster: &mut Cluster,
    disk: &MemoryDisk,
    token: Option<&str>,
) -> Relay {
    cluster.starts += 1;
    let network = Arc::new(ClientNetwork(cluster.network.at("relay")));
    let node = |at| Admin::new([format!("http://{}", api(at))], None, network.clone()).unwrap();
    let options = RelayOptions {
        name: "eu".into(),
        nodes: (0..3).map(node).collect(),
        token: token.map(str::to_owned),
        storage: Storage::Memory(Arc::new(disk.clone())),
        clock: Arc::new(cluster.clock),
        seed: 9_000 + cluster.starts,
        api: Box::new(cluster.network.listen(RELAY)),
        extensions: Default::default(),
    };
    let relay = Relay::start(options).await.unwrap();
    pause(2).await;
    relay
}

struct Region {
    cluster: Cluster,
    core: Arc<Core>,
    relay: Option<Relay>,
    disk: MemoryDisk,
    admin: NewToken,
    own: NewToken,
    server: NewToken,
}

impl Region {
    async fn new() -> Self {
        let (cluster, _, core) = Cluster::upgraded().await;
        let mut region = Self {
            cluster,
            core,
            relay: None,
            disk: MemoryDisk::new(),
            admin: NewToken::admin(),
            own: NewToken::server("production"),
            server: NewToken::server("production"),
        };
        region.create(&region.admin, json!({})).await;
        region.create(&region.own, json!({"relay": true})).await;
        region.create(&region.server, json!({})).await;
        region.restart().await;
        region
    }

    async fn put(&self, object: ObjectId, value: Value) {
        let writes = vec![put(object, &value.to_string(), Expected::Any)];
        version_of(&self.core.submit(request(writes), WITHIN).await.unwrap());
    }

    async fn create(&self, token: &NewToken, mut more: Value) {
        more.as_object_mut()
            .unwrap()
            .extend(token.value().as_object().unwrap().clone());
        self.put(ObjectId::token(token.id()), more).await;
    }

    async fn restart(&mut self) {
        if let Some(relay) = self.relay.take() {
            relay.shutdown().await;
        }
        self.relay = Some(start_relay(&mut self.cluster, &self.disk, Some(self.own.text())).await);
    }

    fn cut_off(&self, is_cut: bool) {
        for node in ["n0", "n1", "n2"] {
            self.cluster.network.hole("relay", node, is_cut);
            self.cluster.network.hole(node, "relay", is_cut);
        }
    }

    fn builder(&self, id: &str) -> ClientBuilder {
        Client::builder([format!("http://{RELAY}")])
            .environment("production")
            .token(self.server.text())
            .client_id(id)
            .connector(ClientNetwork(self.cluster.network.at(id)))
            .clock(ClientClock(TokioClock::start()))
            .seed(id.bytes().map(u64::from).sum())
    }

    /// The body of the response, or its status if that is an error.
    async fn call(
        &self,
        address: &str,
        token: &NewToken,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, u16> {
        let network = Arc::new(ClientNetwork(self.cluster.network.at("caller")));
        let admin = Admin::new([format!("http://{address}")], Some(token.text()), network).unwrap();
        let admin = admin.with_attempts_max(1).with_timeout(WITHIN);
        let method = if body.is_some() {
            Method::POST
        } else {
            Method::GET
        };
        let answer = admin
            .request(method, path, http::HeaderMap::new(), body.as_ref())
            .await;
        answer
            .map(|answer| answer.into_body())
            .map_err(|why| why.status().unwrap())
    }

    async fn at_node(&self, path: &str) -> Value {
        self.call(&api(0), &self.admin, path, None).await.unwrap()
    }

    async fn evaluate(&self, token: &NewToken, flag: &str) -> Result<Value, u16> {
        let path = format!("{PRODUCTION}/ofrep/v1/evaluate/flags/{flag}");
        self.call(
            RELAY,
            token,
            &path,
            Some(json!({"context": {"targetingKey": "ada"}})),
        )
        .await
    }
}

#[tokio::test(start_paused = true)]
async fn a_receipt_counts_the_clients_behind_a_relay() {
    let region = Region::new().await;
    let mut clients = Vec::new();
    for id in ["web-1", "web-2", "web-3"] {
        clients.push(region.builder(id).connect().await.unwrap());
    }
    pause(3).await;
    let (version, delivery) = receipts::switch(&region.core, 1, WITHIN).await;
    assert!(clients.iter().all(|one| one.version() >= Some(version)));
    assert_eq!(
        (
            delivery.connected,
            delivery.acknowledged,
            delivery.settled_ms
        ),
        (3, 3, 0)
    );
    let relays = region.at_node("/v1/cluster/relays").await;
    let relay = &relays["items"][0];
    assert_eq!(
        json!([relay["name"], relay["state"], relay["streams"]]),
        json!(["eu", "connected", 3])
    );
    let listed = region.at_node(&format!("{PRODUCTION}/clients")).await;
    assert_eq!(listed["total"], 4, "{listed}");
}

#[tokio::test(start_paused = true)]
async fn the_clients_of_a_relay_that_is_cut_off_turn_stale_and_are_out_of_contact() {
    let region = Region::new().await;
    let web = region.builder("web").connect().await.unwrap();
    pause(3).await;
    region.cut_off(true);
    let (version, delivery) = receipts::switch(&region.core, 1, WITHIN).await;
    assert_eq!(delivery.laggards[0].id, "relay eu");
    // The first receipt that names the relay also names who is behind it.
    let receipt = region.at_node(&format!("{PRODUCTION}/receipts")).await;
    assert_eq!(receipt["absent"]["clients"][0]["id"], "web", "{receipt}");
    tokio::time::sleep(Duration::from_millis(delivery.settled_ms)).await;
    assert_eq!(
        web.evaluate("checkout", &Subject::new("ada")).freshness(),
        Freshness::Stale
    );
    let receipt = region.at_node(&format!("{PRODUCTION}/receipts")).await;
    assert_eq!(receipt["absent"]["out_of_contact"], 2, "{receipt}");
    region.cut_off(false);
    web.wait_for(version, WITHIN).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_clients_of_a_relay_that_has_not_reported_since_a_restart_are_out_of_contact() {
    let mut region = Region::new().await;
    let _web = region.builder("web").connect().await.unwrap();
    pause(3).await;
    region.cut_off(true);
    version_of(&region.core.submit(flag_on(1), WITHIN).await.unwrap());
    roster::restart_all(&mut region.cluster).await;
    pause(2).await;
    let receipt = region.at_node(&format!("{PRODUCTION}/receipts")).await;
    assert_eq!(receipt["absent"]["out_of_contact"], 2, "{receipt}");
    let listed = region.at_node(&format!("{PRODUCTION}/clients")).await;
    assert_eq!(
        json!([listed["total"], listed["others_total"]]),
        json!([0, 2])
    );
}

#[tokio::test(start_paused = true)]
async fn it_serves_known_tokens_across_a_restart_while_it_is_cut_off() {
    let mut region = Region::new().await;
    receipts::switch(&region.core, 1, WITHIN).await;
    region.cut_off(true);
    region.restart().await;
    let found = region.evaluate(&region.server, "checkout").await.unwrap();
    assert_eq!(
        json!([found["value"], found["reason"]]),
        json!([false, "STALE"])
    );
    let unknown = NewToken::server("production");
    assert_eq!(region.evaluate(&unknown, "checkout").await, Err(503));
    let web = region.builder("web").connect().await.unwrap();
    assert!(!web.status().is_fresh());
}

#[tokio::test(start_paused = true)]
async fn tokens_work_from_their_creation_to_their_revocation_and_see_what_they_see_at_a_node() {
    let region = Region::new().await;
    let browser = NewToken::browser("production");
    let mut secret: Value = serde_json::from_str(FLAG).unwrap();
    secret["server_only"] = json!(true);
    region.put(ObjectId::flag("checkout"), secret).await;
    region.create(&browser, json!({})).await;
    assert_eq!(region.evaluate(&browser, "checkout").await, Err(404));
    assert!(region.evaluate(&region.server, "checkout").await.is_ok());
    let snapshot = format!("{PRODUCTION}/snapshot");
    assert_eq!(
        region.call(RELAY, &browser, &snapshot, None).await,
        Err(403)
    );
    assert_eq!(region.evaluate(&region.admin, "checkout").await, Err(401));
    let node = api(0);
    let follow = region.call(&node, &region.server, "/v1/relay:follow", Some(json!({})));
    assert_eq!(follow.await, Err(403));
    let revoke = RequestedWrite {
        object: ObjectId::token(region.server.id()),
        operation: Operation::Delete,
        expected: Expected::Any,
    };
    version_of(
        &region
            .core
            .submit(request(vec![revoke]), WITHIN)
            .await
            .unwrap(),
    );
    pause(1).await;
    assert_eq!(region.evaluate(&region.server, "checkout").await, Err(401));
}

#[tokio::test(start_paused = true)]
async fn its_directory_has_no_secret_and_nothing_of_another_environment() {
    let mut region = Region::new().await;
    let (staging, other) = (
        "staging".parse::<EnvironmentKey>().unwrap(),
        NewToken::server("staging"),
    );
    region
        .put(ObjectId::environment_object("staging"), json!({}))
        .await;
    region.create(&other, json!({})).await;
    region
        .put(
            ObjectId::flag("unannounced"),
            serde_json::from_str(FLAG).unwrap(),
        )
        .await;
    let policy: Value = serde_json::from_str(POLICY).unwrap();
    region
        .put(ObjectId::policy(staging, "unannounced"), policy)
        .await;
    for is_rewritten in [false, true] {
        if is_rewritten {
            region.restart().await;
            receipts::switch(&region.core, 1, WITHIN).await;
        }
        pause(2).await;
        let bytes = region.disk.contents("relay-state").unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.contains("checkout") && text.contains(region.server.id()));
        for absent in [
            "staging",
            "unannounced",
            other.id(),
            region.admin.id(),
            region.server.text(),
            region.own.text(),
        ] {
            assert!(!text.contains(absent), "{absent}");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn events_are_acknowledged_only_by_the_cluster_and_counts_wait_for_it() {
    let region = Region::new().await;
    region
        .put(ObjectId::metric("buy"), json!({"kind": "count"}))
        .await;
    let policy = json!({"enabled": true, "default": {"variant": "on"}});
    region
        .put(ObjectId::policy(environment(), "checkout"), policy)
        .await;
    let mut tracked: Value = serde_json::from_str(FLAG).unwrap();
    tracked["track"] = json!(true);
    region.put(ObjectId::flag("checkout"), tracked).await;
    pause(1).await;
    let (path, events) = (
        format!("{PRODUCTION}/events"),
        json!({"events": [{"id": "a", "subject_key": "ada", "metric": "buy"}]}),
    );
    region.cut_off(true);
    assert_eq!(
        region
            .call(RELAY, &region.server, &path, Some(events.clone()))
            .await,
        Err(503)
    );
    for _ in 0..5 {
        region.evaluate(&region.server, "checkout").await.unwrap();
    }
    region.cut_off(false);
    pause(30).await;
    let taken = region
        .call(RELAY, &region.server, &path, Some(events))
        .await
        .unwrap();
    assert_eq!(taken["rejected"], 0);
    pause(2).await;
    assert_eq!(
        region.at_node(&path).await["items"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    let usage = region
        .at_node(&format!("{PRODUCTION}/flags/checkout/usage"))
        .await;
    assert_eq!(usage["series"][0]["total"], 5, "{usage}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_client_uses_its_fallback_only_while_the_relay_is_stale() {
    let region = Region::new().await;
    let builder = region
        .builder("web")
        .fallback_urls([format!("http://{}", api(1))]);
    let web = builder.connect().await.unwrap();
    for (is_cut, expected) in [(false, RELAY), (true, "n1:7400"), (false, RELAY)] {
        region.cut_off(is_cut);
        pause(30).await;
        let status = web.status();
        assert_eq!(
            (status.endpoint.authority(), status.is_fresh()),
            (expected, true)
        );
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_sidecar_whose_token_was_revoked_is_named_in_receipts() {
    let region = Region::new().await;
    let revoke = RequestedWrite {
        object: ObjectId::token(region.own.id()),
        operation: Operation::Delete,
        expected: Expected::Any,
    };
    version_of(
        &region
            .core
            .submit(request(vec![revoke]), WITHIN)
            .await
            .unwrap(),
    );
    pause(60).await;
    receipts::switch(&region.core, 1, WITHIN).await;
    let receipt = region.at_node(&format!("{PRODUCTION}/receipts")).await;
    let named = &receipt["absent"]["clients"][0];
    assert_eq!(
        json!([named["id"], named["state"], named["token"]]),
        json!(["relay eu", "rejected", region.own.id()])
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_behind_a_lost_relay_keeps_the_version_that_it_acknowledged() {
    let region = Region::new().await;
    let _web = region.builder("web").connect().await.unwrap();
    let (version, _) = receipts::switch(&region.core, 1, WITHIN).await;
    pause(5).await;
    region.cut_off(true);
    pause(30).await;
    let listed = region.at_node(&format!("{PRODUCTION}/clients")).await;
    let web = listed["others"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["id"] == "web");
    assert_eq!(web.unwrap()["version"], version.get(), "{listed}");
}
