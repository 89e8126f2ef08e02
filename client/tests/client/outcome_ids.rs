//! The ids under which outcomes are uploaded.

use pennon_client::{Client, Subject};
use serde_json::{Value, json};

use crate::DEADLINE;
use crate::common::net::{Net, Requests, TokioClock};

/// It has no seed, so its generated ids come from the operating system.
fn start(net: Net) -> Client {
    let builder = Client::builder(["http://n1:1"]).environment("production");
    let builder = builder.connector(net).clock(TokioClock::default());
    builder.start().unwrap()
}

/// Flushes one outcome, gives it this result, and returns its id. The client must report no loss.
async fn flush(client: &Client, requests: &mut Requests, result: &str) -> String {
    let node = async {
        loop {
            let request = requests.recv().await.unwrap();
            if !request.path.ends_with("/events") {
                request.problem(503, "not-fresh-enough", "later");
                continue;
            }
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            let id = body["events"][0]["id"].as_str().unwrap().to_owned();
            let response = json!({"results": [{"id": id, "outcome": result}]});
            request.json(200, &[], &response.to_string());
            return id;
        }
    };
    let (flushed, id) = tokio::join!(client.flush(DEADLINE), node);
    assert_eq!(flushed.unwrap().lost, 0);
    id
}

#[tokio::test(start_paused = true)]
async fn an_id_is_sent_as_the_kit_says() {
    let kit = include_str!("../../conformance/outcome-ids.json");
    let kit: Value = serde_json::from_str(kit).unwrap();
    let (net, mut requests) = Net::new();
    let client = start(net);
    let ada = Subject::new("ada");
    for case in kit["cases"].as_array().unwrap() {
        match case["id"].as_f64() {
            Some(number) => client.track_once("purchase", &ada, number, None),
            None => client.track_once("purchase", &ada, case["id"].as_str().unwrap(), None),
        }
        let sent = flush(&client, &mut requests, "duplicate").await;
        match case["sent"].as_str() {
            Some(expected) => assert_eq!(sent, expected, "{case}"),
            None => assert_eq!(sent.find('-'), Some(32), "{sent} has no random prefix"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_batch_has_its_own_prefix() {
    let (net, mut requests) = Net::new();
    let client = start(net);
    client.track("purchase", &Subject::new("ada"), None);
    let first = flush(&client, &mut requests, "accepted").await;
    client.track("purchase", &Subject::new("ada"), None);
    let second = flush(&client, &mut requests, "accepted").await;
    assert_ne!(first[..32], second[..32]);
}
