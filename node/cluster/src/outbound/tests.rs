use pennon_client::Io;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";
/// `ada:hunter2`
const CREDENTIALS: &str = "YWRhOmh1bnRlcjI=";

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Reads the head of a request, responds, and returns the head.
async fn respond(io: &mut impl Io, response: &str) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(io.read_u8().await.unwrap());
    }
    io.write_all(response.as_bytes()).await.unwrap();
    io.flush().await.unwrap();
    String::from_utf8(head).unwrap()
}

async fn respond_once(listener: &TcpListener, response: &str) -> String {
    respond(&mut listener.accept().await.unwrap().0, response).await
}

fn sender(environment: &str, authorities: Vec<CertificateDer<'static>>) -> Sender {
    let proxies = proxy::tests::read(environment).unwrap();
    let network = Network {
        proxies,
        authorities,
    };
    Sender::on(Arc::new(network), None).unwrap()
}

fn get(url: &str) -> Request<Bytes> {
    Request::get(url).body(Bytes::new()).unwrap()
}

fn certified(host: &str) -> (CertificateDer<'static>, TlsAcceptor) {
    let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key);
    (made.cert.der().clone(), Arc::new(config.unwrap()).into())
}

#[test]
fn an_excerpt_is_one_short_printable_line() {
    assert_eq!(excerpt(b""), "");
    assert_eq!(excerpt(b" no\r\n\x1b[2Jway\0\xff"), "no [2Jway \u{fffd}");
    assert_eq!(excerpt("a\u{202e}b\u{2028}c".as_bytes()), "a b c");
    assert_eq!(excerpt("é".repeat(300).as_bytes()), "é".repeat(300));
    assert_eq!(excerpt("é".repeat(9000).as_bytes()), "é".repeat(300) + "…");
}

#[tokio::test]
async fn a_long_response_fails_or_is_truncated() {
    let (listener, address) = listen().await;
    let sender = sender("", vec![]);
    let url = format!("http://{address}/");
    let (whole, head) = tokio::join!(sender.send(get(&url), 4), respond_once(&listener, OK));
    assert!(whole.is_err());
    assert!(head.contains("user-agent: pennon/0."), "{head}");
    let endless = "HTTP/1.1 200 OK\r\ncontent-length: 99999\r\n\r\nhello";
    let sending = sender.send_truncated(get(&url), 4);
    let (start, _) = tokio::join!(sending, respond_once(&listener, endless));
    assert_eq!(start.unwrap().body(), "hell");
    let sending = sender.send_truncated(get(&url), 9);
    let (broken, _) = tokio::join!(sending, respond_once(&listener, endless));
    assert_eq!(broken.unwrap().body(), "hello");
}

#[tokio::test]
async fn http_is_forwarded_and_a_redirect_is_not_followed() {
    let (listener, address) = listen().await;
    let sender = sender(&format!("HTTP_PROXY=ada:hunter%32@{address}"), vec![]);
    let moved = "HTTP/1.1 307 Moved\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n";
    let sending = sender.send(get("http://hooks.test/a?b"), 99);
    let (response, head) = tokio::join!(sending, respond_once(&listener, moved));
    assert_eq!(response.unwrap().status(), 307);
    assert!(head.starts_with("GET http://hooks.test/a?b HTTP/1.1\r\n"));
    assert!(head.contains("host: hooks.test\r\n"), "{head}");
    assert!(head.contains(&format!("proxy-authorization: Basic {CREDENTIALS}")));
}

#[tokio::test]
async fn https_is_tunnelled_and_verified_with_the_nodes_ca() {
    for (host, is_trusted, error) in [
        ("hooks.test", true, None),
        ("hooks.test", false, Some("UnknownIssuer")),
        ("other.test", true, Some("not valid for name")),
    ] {
        let (listener, address) = listen().await;
        let (certificate, acceptor) = certified(host);
        let environment = format!("HTTPS_PROXY=http://ada:hunter2@{address}");
        let sender = sender(
            &environment,
            Vec::from_iter(is_trusted.then_some(certificate)),
        );
        let serving = async {
            let mut io = listener.accept().await.unwrap().0;
            let outer = respond(&mut io, "HTTP/1.1 200 OK\r\n\r\n").await;
            assert!(outer.starts_with("CONNECT hooks.test:443 ") && outer.contains(CREDENTIALS));
            Some(respond(&mut acceptor.accept(io).await.ok()?, OK).await)
        };
        let (response, inner) = tokio::join!(sender.send(get("https://hooks.test?a"), 9), serving);
        if let Some(error) = error {
            let why = response.unwrap_err().to_string();
            assert!(why.contains(error), "{why}");
            continue;
        }
        assert_eq!(response.unwrap().body(), "hello");
        let inner = inner.unwrap();
        assert!(inner.starts_with("GET /?a ") && !inner.contains(CREDENTIALS));
    }
}

#[tokio::test]
async fn a_refusal_names_the_proxy_but_not_its_password() {
    let (listener, address) = listen().await;
    let sender = sender(&format!("ALL_PROXY=ada:hunter2@{address}"), vec![]);
    for (url, reason) in [
        ("http://hooks.test", "407 Proxy Authentication Required"),
        ("https://hooks.test", "proxy authorization required"),
    ] {
        let refusal = respond_once(&listener, "HTTP/1.1 407 No\r\ncontent-length: 0\r\n\r\n");
        let (response, _) = tokio::join!(sender.send(get(url), 9), refusal);
        let why = response.unwrap_err().to_string();
        assert!(why.contains(&format!("{address} (ALL_PROXY)")), "{why}");
        assert!(why.contains(reason) && !why.contains("hunter2"), "{why}");
    }
}

#[tokio::test]
async fn an_error_does_not_repeat_the_url() {
    let (listener, address) = listen().await;
    for (environment, host) in [
        (String::new(), address.as_str()),
        (format!("HTTP_PROXY={address}"), "hooks.test"),
    ] {
        let sender = sender(&environment, vec![]);
        let sending = sender.send(get(&format!("http://{host}/s3cret?s3cret")), 9);
        let (response, _) = tokio::join!(sending, respond_once(&listener, "not HTTP\r\n\r\n"));
        let error = explained(&*response.unwrap_err());
        assert!(error.contains("invalid HTTP"), "{error}");
        assert!(!error.contains("s3cret"), "{error}");
    }
}

#[tokio::test]
async fn an_error_body_does_not_repeat_credentials() {
    let (listener, address) = listen().await;
    let sender = sender(&format!("ALL_PROXY=ada:hunter2@{address}"), vec![]);
    let request = Request::get("http://metrics.test").header(AUTHORIZATION, "Bearer t0ken-t0ken");
    let page = format!("HTTP/1.1 403 No\r\n\r\nt0ken-t0ken and {CREDENTIALS}");
    let sending = sender.send(request.body(Bytes::new()).unwrap(), 99);
    let (response, _) = tokio::join!(sending, respond_once(&listener, &page));
    assert_eq!(response.unwrap().body(), "[redacted] and [redacted]");
}

#[test]
fn a_bundle_of_files_with_byte_order_marks_has_all_their_certificates() {
    let saved = |name: &str| {
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        format!("\u{feff}{}", made.cert.pem().replace('\n', "\r\n"))
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, saved("a") + &saved("b")).unwrap();
    assert_eq!(certificates(file.path()).unwrap().len(), 2);
}
