//! Tunnels through an HTTP proxy.

use std::time::Duration;

use pennon_client::Client;
use pennon_evaluator::wire::Intent;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::common::net::{Net, hello};
use crate::common::states::snapshot_message;

/// Starts a client behind a proxy that gives this response. Returns the request that the proxy got.
async fn tunnel(response: &str) -> (Client, String, TcpStream) {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::builder(["http://node.invalid"])
        .environment("production")
        .proxy(format!("http://ada:p%40ss@{}", proxy.local_addr().unwrap()));
    let client = client.start().unwrap();
    let (mut socket, mut request) = (proxy.accept().await.unwrap().0, String::new());
    while !request.ends_with("\r\n\r\n") {
        request.push(socket.read_u8().await.unwrap().into());
    }
    socket.write_all(response.as_bytes()).await.unwrap();
    (client, request, socket)
}

#[tokio::test]
async fn a_stream_goes_through_a_tunnel() {
    let (client, request, socket) = tunnel("HTTP/1.1 200 OK\r\nVia: 1.1 test\r\n\r\n").await;
    assert!(request.starts_with("CONNECT node.invalid:7400 HTTP/1.1\r\n"));
    assert!(request.contains("Proxy-Authorization: Basic YWRhOnBAc3M=\r\n"));
    let (net, mut requests) = Net::new();
    net.serve("n1", socket);
    let stream = requests.recv().await.unwrap().stream();
    stream.send(&hello("A", Intent::Full, 5));
    stream.send(&snapshot_message(0, 5));
    client.fresh(Duration::from_secs(30)).await.unwrap();
}

#[tokio::test]
async fn a_refusal_names_the_proxy_and_its_status() {
    let (client, _, _socket) = tunnel("HTTP/1.1 407 No\r\n\r\n").await;
    let mut statuses = client.status_watch();
    let mut status = client.status();
    while status.last_error.is_none() {
        status = statuses.next().await.unwrap();
    }
    let error = status.last_error.unwrap().to_string();
    assert!(error.contains("proxy http://127.0.0.1"), "{error}");
    assert!(error.contains("407") && !error.contains("ada"), "{error}");
}
