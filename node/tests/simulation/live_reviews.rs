//! Live reviews with real clients, across nodes and a relay.

use pennon_client::{Client, ClientBuilder, Subject};

use super::*;

fn rule(attribute: &str) -> Value {
    json!({"when": [{"attribute": attribute, "op": "in", "values": ["DE"]}], "serve": {"variant": "on"}})
}

fn change(kind: &str, key: &str, value: Value) -> Value {
    let mut change = json!({"op": "put", "kind": kind, "key": key, "value": value});
    if ["policy", "segment"].contains(&kind) {
        change["environment"] = "production".into();
    }
    change
}

fn policy(key: &str, rule: Value) -> Value {
    change(
        "policy",
        key,
        json!({"enabled": true, "rules": [rule], "default": {"variant": "off"}}),
    )
}

fn flag(key: &str, on: &str) -> Value {
    change(
        "flag",
        key,
        json!({"type": "string", "variants": {"on": on, "off": "old"}, "off_variant": "off", "tags": [key]}),
    )
}

fn mistyped() -> Value {
    json!([policy("ui", rule("contry"))])
}

/// The flag `ui` is on in Germany, where one of four subjects is.
struct Site(Cluster);

impl Site {
    async fn start() -> Self {
        let site = Self(Cluster::upgraded().await.0);
        site.write(json!([flag("ui", "new"), policy("ui", rule("country"))]))
            .await;
        site
    }

    async fn write(&self, changes: Value) {
        self.0.post(0, "/v1/changes?ack=applied", changes).await;
    }

    fn builder(&self, address: &str, service: &str, number: u64) -> ClientBuilder {
        Client::builder([format!("http://{address}")])
            .environment("production")
            .service(service)
            .connector(ClientNetwork(
                self.0.network.at(&format!("{service}-{number}")),
            ))
            .clock(ClientClock(TokioClock::start()))
            .seed(number)
    }

    async fn shop(&self, number: usize) -> Client {
        self.builder(&api(number % 3), "shop", number as u64)
            .connect()
            .await
            .unwrap()
    }

    async fn poll(&self, at: usize, changes: &Value) -> Value {
        let mut preview = self
            .0
            .post(at, "/v1/changes?dry_run=true&live=true", changes.clone())
            .await;
        preview["live"]["environments"][0].take()
    }

    /// Starts a review at one node, makes the reads, and returns the lines at another.
    async fn review(&self, changes: &Value, reads: impl AsyncFnOnce()) -> Vec<String> {
        self.poll(0, changes).await;
        pause(1).await;
        reads().await;
        pause(2).await;
        lines(&self.poll(1, changes).await)
    }
}

fn lines(review: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    for flag in review["flags"].as_array().unwrap() {
        for line in flag["services"].as_array().unwrap() {
            let bulk = if line["bulk"] == true { " in bulk" } else { "" };
            lines.push(
                format!(
                    "{} by {}{bulk}: {}",
                    flag["flag"], line["service"], line["summary"]
                )
                .replace('"', ""),
            );
        }
    }
    lines
}

fn read(client: &Client, flag: &str) {
    for (country, served) in [("DE", "new"), ("FR", "old"), ("US", "old"), ("BR", "old")] {
        assert_eq!(
            client.string(flag, &Subject::new("ada").with("country", country), ""),
            served
        );
    }
}

#[tokio::test(start_paused = true)]
async fn every_reading_service_has_a_line_wherever_it_is_connected() {
    let mut site = Site::start().await;
    let _relay = relays::start_relay(&mut site.0, &MemoryDisk::new(), None).await;
    let relayed = site
        .builder("relay:7400", "shop", 3)
        .connect()
        .await
        .unwrap();
    let idle = site.builder(&api(0), "idle", 4).connect().await.unwrap();
    let private = site
        .builder(&api(2), "private", 5)
        .live_review(false)
        .connect()
        .await
        .unwrap();
    read(&idle, "ui");
    read(&private, "ui");
    let clients = [site.shop(0).await, site.shop(2).await, relayed, private];
    pause(10).await;
    let reads = async || {
        clients.iter().for_each(|client| read(client, "ui"));
        clients[0].all_flags(&Subject::new("bob").with("contry", "FR"));
        let subject = json!({"subject_key": "eve", "attributes": {"contry": "DE"}});
        site.0
            .post(2, "/v1/environments/production/evaluate/ui", subject)
            .await;
    };
    assert_eq!(
        site.review(&mistyped(), reads).await,
        [
            "ui by idle: unknown: no reads",
            "ui by private: not covered: turned off or unsupported in the client",
            "ui by shop: 25% go from on to off (12 reads, 3 clients); 100% lack contry, which rule 1 needs",
            "ui by unnamed caller: 100% go from off to on (1 read, evaluated remotely)",
            "ui by shop in bulk: no change (1 read, 1 client)",
        ]
    );
    site.0.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_change_of_the_flag_or_the_end_of_the_lease_restarts_the_count() {
    let site = Site::start().await;
    let client = site.shop(2).await;
    let count = async || {
        site.review(&mistyped(), async || read(&client, "ui"))
            .await
            .concat()
    };
    for round in 1..=6 {
        assert!(
            count().await.contains(&format!("({} reads", 4 * round)),
            "{round}"
        );
        site.write(json!([
            flag("other", &format!("{round}")),
            policy("other", rule("plan"))
        ]))
        .await;
    }
    let mut wider = rule("country");
    wider["when"][0]["values"] = json!(["DE", "AT"]);
    site.write(json!([policy("ui", wider)])).await;
    assert!(count().await.contains("(4 reads"));
    pause(10).await;
    assert!(count().await.contains("(4 reads"));
    site.0.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_changed_value_is_a_move() {
    let site = Site::start().await;
    let client = site.shop(0).await;
    let lines = site
        .review(&json!([flag("ui", "newer")]), async || read(&client, "ui"))
        .await;
    assert_eq!(
        lines,
        ["ui by shop: 25% keep on, whose value changes (4 reads, 1 client)"]
    );
    site.0.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_application_gets_the_inputs_that_its_dependent_flag_would_need() {
    let site = Site::start().await;
    let dependent = json!({"enabled": true, "prerequisites": [{"flag": "ui", "variants": ["on"]}], "default": {"variant": "on"}});
    site.write(json!([
        flag("cart", "new"),
        change("policy", "cart", dependent),
        change("segment", "beta", json!({"included": ["ada"]})),
        change("application", "till", json!({"tags": ["cart"]})),
    ]))
    .await;
    let client = site
        .builder(&api(0), "till", 0)
        .application("till")
        .connect()
        .await
        .unwrap();
    let changes = json!([policy(
        "ui",
        json!({"when": [{"op": "in_segment", "values": ["beta"]}], "serve": {"variant": "on"}})
    )]);
    let lines = site.review(&changes, async || read(&client, "cart")).await;
    assert_eq!(
        lines,
        ["cart by till: 75% go from off to on (4 reads, 1 client)"]
    );
    site.0.stop().await;
}

#[tokio::test(start_paused = true)]
async fn fifty_processes_of_a_large_service_take_part() {
    let site = Site::start().await;
    let mut clients = Vec::new();
    for number in 0..70 {
        clients.push(site.shop(number).await);
    }
    pause(10).await;
    let lines = site
        .review(&mistyped(), async || {
            clients.iter().for_each(|client| read(client, "ui"))
        })
        .await;
    assert!(lines[0].contains("(200 reads, 50 clients)"), "{lines:?}");
    site.0.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_review_goes_on_without_a_node_and_names_it() {
    let mut site = Site::start().await;
    let client = site.shop(1).await;
    site.poll(2, &mistyped()).await;
    site.0.nodes[2].take().unwrap().shutdown().await;
    let lines = site.review(&mistyped(), async || read(&client, "ui")).await;
    assert!(lines[0].contains("(4 reads"), "{lines:?}");
    assert_eq!(
        site.poll(0, &mistyped()).await["missing_members"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    site.0.stop().await;
}
