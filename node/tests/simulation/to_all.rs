//! A receipt says "to all" only if every client that lacks its version has said goodbye.

mod lost_files;
mod services;

use http_body_util::BodyExt;
use pennon_client::admin::{Admin, NewToken};
use pennon_client::{Client, ClientBuilder, Subject};
use pennon_cluster::clock::Clock as _;
use pennon_cluster::net::{BoxedIo, Listen};
use pennon_raft_store::backup::{Backup, Source};
use pennon_server::relay::{Relay, RelayOptions};
use pennon_server::server::Extensions;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::*;

const SERVICE: &str = "shop";
const PROXY: &str = "proxy:7400";
/// Seconds after which a client without contact is stale, and so no longer a laggard.
const UNTIL_STALE: u64 = 20;
const SHORT_RETENTION: Duration = Duration::from_secs(30);
const SILENT_RELAYS: &str = r#"pennon_relays{state="out-of-contact"}"#;
const REJECTED_RELAYS: &str = r#"pennon_relays{state="rejected"}"#;
const REJECTED_CLIENTS: &str = r#"pennon_clients{environment="production",state="rejected"}"#;

/// A cluster with tokens, and one client that receives every change.
struct Fleet {
    cluster: Cluster,
    admin: NewToken,
    client_token: NewToken,
    relay_token: NewToken,
    healthy: Option<Client>,
}

impl Fleet {
    async fn start() -> Self {
        Self::with_retention(None).await
    }

    async fn with_retention(client_retention: Option<Duration>) -> Self {
        let mut cluster = Cluster::start(0).await;
        for at in 0..3 {
            let name = format!("n{at}");
            let options = NodeOptions {
                join: (0..3).map(peer).collect(),
                expect: 3,
                ..NodeOptions::single(name.clone())
            };
            let extensions = Extensions {
                client_retention,
                ..Extensions::default()
            };
            cluster.disks.push(MemoryDisk::new());
            cluster.nodes.push(None);
            cluster.start_extended(&name, at, options, extensions).await;
        }
        let mut fleet = Self {
            cluster,
            admin: NewToken::admin(),
            client_token: NewToken::server("production"),
            relay_token: NewToken::server("production"),
            healthy: None,
        };
        fleet.write(first_writes()).await;
        // Relay tokens need the latest feature level.
        pause(5).await;
        fleet.create(&fleet.admin, json!({})).await;
        fleet.create(&fleet.client_token, json!({})).await;
        fleet
            .create(&fleet.relay_token, json!({"relay": true}))
            .await;
        fleet.healthy = Some(fleet.client("healthy", "n0", &fleet.client_token).await);
        fleet
    }

    async fn write(&self, change: Request) {
        let core = self.cluster.core(self.cluster.leader().await).await;
        version_of(&core.submit(change, WITHIN).await.unwrap());
        pause(1).await;
    }

    async fn create(&self, token: &NewToken, mut fields: Value) {
        let rights = token.value().as_object().unwrap().clone();
        fields.as_object_mut().unwrap().extend(rights);
        let write = put(
            ObjectId::token(token.id()),
            &fields.to_string(),
            Expected::Absent,
        );
        self.write(request(vec![write])).await;
    }

    async fn new_token(&self, fields: Value) -> NewToken {
        let token = NewToken::server("production");
        self.create(&token, fields).await;
        token
    }

    fn in_ten_seconds(&self) -> String {
        let second = self.cluster.clock.unix_ms() / 1_000 + 10;
        jiff::Timestamp::from_second(second as i64)
            .unwrap()
            .to_string()
    }

    fn builder(&self, id: &str, server: &str, token: &NewToken) -> ClientBuilder {
        Client::builder([format!("http://{server}:7400")])
            .environment("production")
            .token(token.text())
            .client_id(id)
            .host(id)
            .service(SERVICE)
            .connector(ClientNetwork(self.cluster.network.at(id)))
            .clock(ClientClock(TokioClock::start()))
            .seed(id.bytes().map(u64::from).sum())
    }

    /// Starts a client on the host `id`, and waits until every member knows it.
    async fn client(&self, id: &str, server: &str, token: &NewToken) -> Client {
        let client = self.builder(id, server, token).connect().await.unwrap();
        pause(4).await;
        client
    }

    /// Starts a relay named `eu`, and waits until every member knows it.
    async fn relay(&self, host: &str, token: &NewToken) -> Relay {
        let network = Arc::new(ClientNetwork(self.cluster.network.at(host)));
        let node = |at| Admin::new([format!("http://{}", api(at))], None, network.clone()).unwrap();
        let options = RelayOptions {
            name: "eu".into(),
            nodes: (0..3).map(node).collect(),
            token: Some(token.text().to_owned()),
            storage: Storage::Memory(Arc::new(MemoryDisk::new())),
            clock: Arc::new(self.cluster.clock),
            seed: host.bytes().map(u64::from).sum(),
            api: Box::new(self.cluster.network.listen(&format!("{host}:7400"))),
            extensions: Extensions::default(),
        };
        let relay = Relay::start(options).await.unwrap();
        pause(4).await;
        relay
    }

    /// Starts a proxy for `n1`. Aborting it closes its sockets in an orderly way.
    fn proxy(&self) -> JoinHandle<()> {
        let network = self.cluster.network.at("proxy");
        let mut listener = network.listen(PROXY);
        tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut near, _)) = listener.accept().await {
                let mut far = network.connect(&api(1)).await.unwrap();
                connections
                    .spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
            }
        })
    }

    fn cut_off(&self, host: &str) {
        for node in ["n0", "n1", "n2"] {
            self.cluster.network.hole(host, node, true);
            self.cluster.network.hole(node, host, true);
        }
    }

    async fn backup(&self) -> Backup {
        recover::backup_of(&*self.cluster.core(0).await).await
    }

    async fn recover(&mut self, backup: &Backup) {
        let mut first = recover::first();
        first.unix_ms = self.cluster.clock.unix_ms();
        let (disk, _) = recover::recovered_as(&Source::Backup(backup), &first);
        recover::replace(&mut self.cluster, disk).await;
        pause(60).await;
    }

    async fn disable(&self) {
        self.write(flag_on(1)).await;
        assert!(!serves_flag(self.healthy.as_ref().unwrap()));
    }

    async fn get(&self, at: usize, path: &str) -> String {
        let bearer = format!("Bearer {}", self.admin.text());
        let request = http::Request::get(path).header(http::header::AUTHORIZATION, bearer);
        let request = request.body(Full::default()).unwrap();
        let response = ask(&self.cluster.network, at, request).await;
        assert_eq!(response.status(), 200, "{path}");
        let body = response.into_body().collect().await.unwrap();
        String::from_utf8(body.to_bytes().into()).unwrap()
    }

    async fn receipt(&self, at: usize) -> Value {
        let path = "/v1/environments/production/receipts?wait=1s";
        serde_json::from_str(&self.get(at, path).await).unwrap()
    }

    fn running_nodes(&self) -> impl Iterator<Item = usize> {
        (0..3).filter(|at| self.cluster.nodes[*at].is_some())
    }

    /// No node says "to all", and each has `expected` at this JSON pointer into `absent`.
    async fn assert_absent(&self, pointer: &str, expected: Value) {
        for at in self.running_nodes() {
            let receipt = self.receipt(at).await;
            assert!(!says_to_all(&receipt), "n{at} says \"to all\": {receipt}");
            assert_eq!(
                receipt["absent"].pointer(pointer),
                Some(&expected),
                "n{at}, {pointer}: {receipt}"
            );
        }
    }

    /// The series of clients and relays that fire an alert.
    async fn alerts(&self, at: usize) -> Vec<String> {
        let metrics = self.get(at, "/metrics").await;
        metrics
            .lines()
            .filter(|line| {
                line.starts_with("pennon_clients{") || line.starts_with("pennon_relays{")
            })
            .filter(|line| line.contains("\"rejected\"") || line.contains("\"out-of-contact\""))
            .filter_map(|line| line.rsplit_once(' '))
            .filter(|(_, value)| value.parse::<f64>().unwrap() > 0.0)
            .map(|(series, _)| series.to_owned())
            .collect()
    }

    async fn assert_alert(&self, series: &str) {
        for at in self.running_nodes() {
            let alerts = self.alerts(at).await;
            assert!(
                alerts.iter().any(|one| one == series),
                "n{at}: {series} is not above zero, only {alerts:?}"
            );
        }
    }
}

fn says_to_all(receipt: &Value) -> bool {
    receipt["to_all"].as_bool().expect("a receipt has to_all")
}

fn serves_flag(client: &Client) -> bool {
    client.is_enabled("checkout", &Subject::new("ada"))
}

/// Closes connections until one asks for a stream, and returns that one with its request unread.
async fn next_stream_request(mut listener: impl Listen) -> BufReader<BoxedIo> {
    loop {
        let mut connection = BufReader::new(listener.accept().await.unwrap().0);
        if String::from_utf8_lossy(connection.fill_buf().await.unwrap()).contains("/stream") {
            return connection;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn it_is_said_when_every_client_has_the_version_or_said_goodbye() {
    let fleet = Fleet::start().await;
    let _relay = fleet.relay("relay", &fleet.relay_token).await;
    let web = fleet.client("web", "relay", &fleet.client_token).await;
    for (id, server) in [("job-1", "n1"), ("job-2", "relay")] {
        let job = fleet.client(id, server, &fleet.client_token).await;
        job.close().await;
    }
    pause(UNTIL_STALE).await;
    fleet.disable().await;
    assert!(!serves_flag(&web));
    for at in fleet.running_nodes() {
        let receipt = fleet.receipt(at).await;
        assert!(says_to_all(&receipt), "n{at}: {receipt}");
        assert_eq!(fleet.alerts(at).await, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_behind_a_stopped_proxy_is_counted_for_the_retention() {
    let fleet = Fleet::start().await;
    let proxy = fleet.proxy();
    let web = fleet.client("web", "proxy", &fleet.client_token).await;
    proxy.abort();
    pause(UNTIL_STALE).await;
    fleet.disable().await;
    for hours in [0, 1] {
        fleet.cluster.set_clocks(hours).await;
        assert!(serves_flag(&web));
        fleet
            .assert_absent("/closed_without_goodbye", json!({SERVICE: 1}))
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_cut_off_region_fires_an_alert() {
    let fleet = Fleet::start().await;
    let _relay = fleet.relay("relay", &fleet.relay_token).await;
    let web = fleet.client("web", "relay", &fleet.client_token).await;
    fleet.cut_off("relay");
    fleet.disable().await;
    let early = fleet.receipt(0).await;
    assert!(!says_to_all(&early), "{early}");
    pause(UNTIL_STALE).await;
    assert!(serves_flag(&web));
    fleet.assert_absent("/out_of_contact", json!(2)).await;
    fleet.assert_alert(SILENT_RELAYS).await;
}

#[tokio::test(start_paused = true)]
async fn autoscaling_elsewhere_does_not_excuse_a_cut_off_region() {
    let fleet = Fleet::start().await;
    let _relay = fleet.relay("relay", &fleet.relay_token).await;
    let web = fleet.client("web", "relay", &fleet.client_token).await;
    fleet.cut_off("relay");
    fleet.disable().await;
    let mut started = Vec::new();
    for n in 0..6 {
        let id = format!("web-{n}");
        started.push(fleet.client(&id, "n1", &fleet.client_token).await);
        let receipt = fleet.receipt(n % 3).await;
        assert!(!says_to_all(&receipt), "{receipt}");
    }
    assert!(serves_flag(&web));
    fleet.assert_absent("/out_of_contact", json!(2)).await;
    fleet.assert_alert(SILENT_RELAYS).await;
    fleet
        .assert_alert(r#"pennon_clients{environment="production",state="out-of-contact"}"#)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_relay_that_is_cut_off_before_its_first_report_is_named() {
    let fleet = Fleet::start().await;
    let follow = json!({"name": "eu", "run": 7, "base": null, "wanted": {}, "confirms": false});
    let request = http::Request::post("/v1/relay:follow").header(
        "Authorization",
        format!("Bearer {}", fleet.relay_token.text()),
    );
    let response = ask(
        &fleet.cluster.network,
        1,
        request.body(follow.to_string().into()).unwrap(),
    )
    .await;
    assert_eq!(response.status(), 200);
    pause(UNTIL_STALE).await;
    fleet.disable().await;
    fleet
        .assert_absent("/clients/0/id", json!("relay eu"))
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_running_namesake_does_not_replace_a_cut_off_relay() {
    let fleet = Fleet::start().await;
    let _first = fleet.relay("relay-1", &fleet.relay_token).await;
    let _second = fleet.relay("relay-2", &fleet.relay_token).await;
    fleet.cut_off("relay-1");
    pause(UNTIL_STALE).await;
    fleet.disable().await;
    fleet
        .assert_absent("/clients/0/id", json!("relay eu"))
        .await;
    fleet.assert_alert(SILENT_RELAYS).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_client_that_retries_an_expired_token_outlasts_the_retention() {
    let fleet = Fleet::with_retention(Some(SHORT_RETENTION)).await;
    let token = fleet
        .new_token(json!({"expires_at": fleet.in_ten_seconds()}))
        .await;
    let web = fleet.client("web", "n1", &token).await;
    sleep(3 * SHORT_RETENTION).await;
    fleet.disable().await;
    assert!(serves_flag(&web));
    fleet.assert_absent("/rejected", json!(1)).await;
    fleet.assert_absent("/clients/0/id", json!("web")).await;
    fleet.assert_alert(REJECTED_CLIENTS).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_relay_that_retries_an_expired_token_outlasts_the_retention() {
    let fleet = Fleet::with_retention(Some(SHORT_RETENTION)).await;
    let fields = json!({"relay": true, "expires_at": fleet.in_ten_seconds()});
    let _relay = fleet.relay("relay", &fleet.new_token(fields).await).await;
    sleep(3 * SHORT_RETENTION).await;
    fleet.disable().await;
    fleet.assert_absent("/rejected", json!(1)).await;
    fleet
        .assert_absent("/clients/0/id", json!("relay eu"))
        .await;
    fleet.assert_alert(REJECTED_RELAYS).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_whose_token_is_newer_than_the_backup_is_counted() {
    let mut fleet = Fleet::start().await;
    let backup = fleet.backup().await;
    let token = fleet.new_token(json!({})).await;
    let web = fleet.client("web", "n0", &token).await;
    fleet.recover(&backup).await;
    fleet.disable().await;
    assert!(serves_flag(&web));
    fleet.assert_absent("/unknown_refused", json!(1)).await;
    fleet.assert_alert(REJECTED_CLIENTS).await;
}

#[tokio::test(start_paused = true)]
async fn a_recovered_cluster_allows_for_clients_that_have_not_returned() {
    let mut fleet = Fleet::start().await;
    let web = fleet.client("web", "n0", &fleet.client_token).await;
    let backup = fleet.backup().await;
    fleet.cut_off("web");
    fleet.recover(&backup).await;
    fleet.disable().await;
    assert!(serves_flag(&web));
    fleet.assert_absent("/recovered", json!(true)).await;
}

#[tokio::test(start_paused = true)]
async fn a_relay_whose_token_is_newer_than_the_backup_is_counted() {
    let mut fleet = Fleet::start().await;
    let backup = fleet.backup().await;
    let token = fleet.new_token(json!({"relay": true})).await;
    let _relay = fleet.relay("relay", &token).await;
    let web = fleet.client("web", "relay", &fleet.client_token).await;
    fleet.recover(&backup).await;
    fleet.disable().await;
    assert!(serves_flag(&web));
    fleet.assert_absent("/unknown_refused", json!(1)).await;
    fleet.assert_alert(REJECTED_RELAYS).await;
}

#[tokio::test(start_paused = true)]
async fn a_stale_client_that_reconnects_after_the_tally_is_unconfirmed() {
    let fleet = Fleet::start().await;
    let network = fleet.cluster.network.at("proxy");
    let proxy = fleet.proxy();
    let web = fleet.client("web", "proxy", &fleet.client_token).await;
    proxy.abort();
    pause(UNTIL_STALE).await;
    fleet.disable().await;
    let retry = next_stream_request(network.listen(PROXY));
    let mut near = timeout(3 * WITHIN, retry).await.unwrap();
    let mut far = network.connect(&api(1)).await.unwrap();
    // n1 sends its tally at once. The roster is copied only after that of n2, which is held back until the stream has begun.
    network.hole("n2", "n0", true);
    let reconnect = async {
        let step = Duration::from_millis(100);
        sleep(step).await;
        // Only the request is forwarded, so the client does not get the version.
        let forwarded = timeout(step, tokio::io::copy(&mut near, &mut far)).await;
        assert!(forwarded.is_err(), "the connection stays open");
        network.hole("n2", "n0", false);
    };
    let (receipt, ()) = tokio::join!(fleet.receipt(0), reconnect);
    assert!(serves_flag(&web));
    assert!(!says_to_all(&receipt), "{receipt}");
    assert_eq!(receipt["absent"]["unconfirmed"], 1, "{receipt}");
}
