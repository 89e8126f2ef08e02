//! A client with several URLs that starts during an outage. Time is tokio's and paused.

use std::time::Duration;

use pennon_client::{Client, Polling};
use pennon_evaluator::wire::{Ages, Intent};
use tokio::time::Instant;

use crate::common::net::{Door, Net, Requests, TokioClock, heartbeat, hello};
use crate::common::states::snapshot_message;

const NODES: [&str; 3] = ["n1:1", "n2:2", "n3:3"];
const LONG: Duration = Duration::from_secs(3_600);
/// Enough for each node to be the first choice.
const SEEDS: u64 = 12;

fn start(doors: [Door; 3], polling: Polling, seed: u64) -> (Client, Net, Requests) {
    let (net, requests) = Net::new();
    for (node, door) in NODES.into_iter().zip(doors) {
        net.door(node, door);
    }
    let builder = Client::builder(NODES.map(|node| format!("http://{node}")))
        .environment("production")
        .connector(net.clone())
        .clock(TokioClock::default())
        .polling(polling)
        .seed(seed);
    (builder.start().unwrap(), net, requests)
}

#[tokio::test(start_paused = true)]
async fn silent_nodes_do_not_delay_the_first_stream_or_poll() {
    for polling in [Polling::Auto, Polling::Never, Polling::Only] {
        for seed in 0..SEEDS {
            let began = Instant::now();
            let doors = [Door::Swallows, Door::Hangs, Door::Stale];
            let (_client, _, mut requests) = start(doors, polling, seed);
            assert_eq!(requests.recv().await.unwrap().node, "n3:3");
            let waited = began.elapsed();
            assert!(waited <= Duration::from_millis(1_100), "{waited:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_fresh_node_gets_a_stream() {
    for seed in 0..SEEDS {
        let doors = [Door::Stale, Door::Open, Door::Stale];
        let (_client, _, mut requests) = start(doors, Polling::Auto, seed);
        let request = requests.recv().await.unwrap();
        assert_eq!(request.node, "n2:2");
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(requests.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_started_on_a_stale_node_moves_to_a_fresh_one() {
    let doors = [Door::Swallows, Door::Swallows, Door::Stale];
    let (client, net, mut requests) = start(doors, Polling::Auto, 3);
    let stale = requests.recv().await.unwrap().stream();
    let unknown_age = Ages {
        open_ms: 0,
        fresh_age_ms: u64::MAX,
    };
    stale.send_aged(&hello("A", Intent::Full, 4), unknown_age);
    stale.send_aged(&snapshot_message(0, 4), unknown_age);
    client.ready(LONG).await.unwrap();
    assert!(!client.status().is_fresh());

    net.door("n1:1", Door::Open);
    net.door("n2:2", Door::Open);
    let request = loop {
        tokio::select! {
            request = requests.recv() => break request.unwrap(),
            () = tokio::time::sleep(Duration::from_secs(1)) => stale.send_aged(&heartbeat(4), unknown_age),
        }
    };
    assert_ne!(request.node, "n3:3");
    let fresh = request.stream();
    fresh.send(&hello("A", Intent::None, 4));
    client.fresh(LONG).await.unwrap();
}
