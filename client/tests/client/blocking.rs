//! The client without a runtime of the caller's, and a client that starts from another's snapshot.

use std::time::Duration;

use pennon_client::{Client, Freshness, Subject};
use pennon_evaluator::wire::Intent;

use crate::common::net::{Net, hello};
use crate::common::states::{delta_message, snapshot_message, version};

#[test]
fn a_blocking_client_connects_waits_and_closes() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"));
    let listener = listener.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let node = runtime.spawn(async move {
        let (net, mut requests) = Net::new();
        net.serve("n1", listener.accept().await.unwrap().0);
        let stream = requests.recv().await.unwrap().stream();
        stream.send(&hello("A", Intent::Full, 4));
        stream.send(&snapshot_message(0, 4));
        stream.send(&delta_message(0, 4, 5));
        stream.closed().await;
    });
    let builder = |environment| Client::builder([&url]).environment(environment);
    let flags = builder("production").connect_blocking().unwrap();
    assert_eq!(
        flags.wait_for(version(5), crate::DEADLINE).unwrap(),
        version(5)
    );
    assert!(flags.is_enabled("dark", &Subject::new("u")));
    // Also from inside another runtime.
    let late = runtime.block_on(async { flags.wait_for(version(6), Duration::from_millis(1)) });
    assert!(late.unwrap_err().is_timeout());
    flags.close();
    runtime.block_on(node).unwrap();
    assert!(
        !flags
            .wait_for(version(6), crate::DEADLINE)
            .unwrap_err()
            .is_timeout()
    );

    let heir = builder("production").inherit(&flags).start_blocking();
    let inherited = heir.unwrap().evaluate("dark", &Subject::new("u"));
    assert_eq!(inherited.snapshot_version(), Some(version(5)));
    assert_eq!(inherited.freshness(), Freshness::Stale);
    let other = builder("staging").inherit(&flags).start_blocking();
    assert!(other.unwrap_err().is_settings());
}
