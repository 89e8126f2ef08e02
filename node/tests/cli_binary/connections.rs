//! Which clients a node admits, and how they hear of a refusal.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use pennon_client::{Client, Polling};

use crate::support::{Single, eventually, free_address};

fn open_page_stream(node: &Single) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(&node.url["http://".len()..]).unwrap();
    stream
        .set_read_timeout(Some(jepsen_like_tests::DEADLINE))
        .unwrap();
    let request = "GET /v1/environments/prod/ofrep/v1/stream HTTP/1.1\r\nhost: localhost\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    (status == *b"HTTP/1.1 200").then_some(stream)
}

#[test]
fn at_the_limit_a_server_displaces_a_page_and_a_page_does_not() {
    let node = Single::start_with(&[("PENNON_MAX_CONNECTIONS", "128")]);
    node.run("env create prod").exits(0);
    let mut pages =
        Vec::from_iter((0..128).map(|_| eventually("a stream", || open_page_stream(&node))));
    assert!(open_page_stream(&node).is_none());
    let server = Client::builder([&node.url])
        .environment("prod")
        .polling(Polling::Never);
    let server = server
        .connect_deadline(jepsen_like_tests::DEADLINE)
        .connect_blocking()
        .unwrap();
    assert!(server.is_ready());
    let mut rest = String::new();
    pages.pop().unwrap().read_to_string(&mut rest).unwrap();
    assert!(rest.ends_with("0\r\n\r\n"), "{rest}");
    node.run("doctor").prints("of 128 connections are in use");
}

#[test]
fn connect_fails_on_a_refusal_before_its_deadline_unless_another_url_works() {
    let empty = Single::start();
    let right = Single::with_flag();
    let connect = |urls: &[&String], seed| {
        let builder = Client::builder(urls.iter().copied())
            .environment("prod")
            .seed(seed);
        builder
            .connect_deadline(Duration::from_secs(60))
            .connect_blocking()
    };
    let absent = format!("http://{}", free_address());
    for seed in 0..4 {
        assert!(connect(&[&empty.url, &right.url], seed).is_ok());
        let refusal = connect(&[&empty.url, &absent], seed).unwrap_err();
        assert_eq!(refusal.status(), Some(404));
        assert!(
            !refusal.to_string().contains("no snapshot after"),
            "{refusal}"
        );
    }
    right.run("token create --kind admin").exits(0);
    let refusal = connect(&[&right.url], 0).unwrap_err();
    assert!(
        refusal.is_denied() && !refusal.to_string().contains("no snapshot after"),
        "{refusal}"
    );
}
