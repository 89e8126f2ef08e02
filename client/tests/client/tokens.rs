//! A token file is read again when any request is denied.

use std::time::Duration;

use pennon_client::{Client, Polling, Subject};
use pennon_evaluator::wire::{Intent, MEDIA_TYPE_FRAMES};
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};

use crate::common::net::{Net, Request, Requests, Stream, heartbeat, hello};
use crate::common::states::snapshot_message;

const LONG: Duration = Duration::from_secs(3_600);

fn start(net: &Net, polling: Polling) -> (Client, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, "old\n").unwrap();
    let builder = net.client().polling(polling).token_file(&file);
    (builder.start().unwrap(), file)
}

/// Writes the token `new` as a Windows editor does.
fn rotate(file: &NamedTempFile) {
    std::fs::write(file, "\u{feff}new\r\n").unwrap();
}

/// The next request, which must be for this resource and carry this token.
async fn expect(requests: &mut Requests, resource: &str, token: &str) -> Request {
    let request = requests.recv().await.unwrap();
    assert!(request.path.ends_with(resource), "{}", request.path);
    assert_eq!(request.headers["authorization"], format!("Bearer {token}"));
    request
}

fn deny(request: Request) {
    request.problem(401, "unauthenticated", "the token was revoked");
}

async fn serve(client: &Client, request: Request) -> Stream {
    let headers = [("content-type", MEDIA_TYPE_FRAMES), ("pennon-usage", "2")];
    let stream = request.stream_with(http::StatusCode::OK, &headers);
    stream.send(&hello("A", Intent::Full, 5));
    stream.send(&snapshot_message(0, 5));
    client.ready(LONG).await.unwrap();
    stream
}

#[tokio::test(start_paused = true)]
async fn a_token_that_was_rotated_before_it_is_revoked_causes_no_error() {
    for (polling, resource) in [(Polling::Auto, "/stream"), (Polling::Only, "/snapshot")] {
        let (net, mut requests) = Net::new();
        let (client, file) = start(&net, polling);
        let request = expect(&mut requests, resource, "old").await;
        rotate(&file);
        deny(request);
        let _retry = expect(&mut requests, resource, "new").await;
        let status = client.status();
        assert!(!status.token_rejected && status.last_error.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_token_is_reported_until_its_file_has_a_valid_one() {
    let (net, mut requests) = Net::new();
    let (client, file) = start(&net, Polling::Auto);
    let request = expect(&mut requests, "/stream", "old").await;
    // A file that is being rewritten does not replace the token.
    std::fs::write(&file, "").unwrap();
    deny(request);
    deny(expect(&mut requests, "/stream", "old").await);
    sleep(Duration::from_millis(100)).await;
    assert!(client.status().token_rejected);

    // The clock is simulated. The backoff after a 401 is five seconds.
    let rotated = Instant::now();
    rotate(&file);
    let request = expect(&mut requests, "/stream", "new").await;
    assert!(rotated.elapsed() < Duration::from_secs(2));
    let _stream = serve(&client, request).await;
    assert!(!client.status().token_rejected);
}

#[tokio::test(start_paused = true)]
async fn receipts_uploads_and_usage_reports_pick_up_a_new_token() {
    for resource in ["/receipts", "/events", "/usage"] {
        let (net, mut requests) = Net::new();
        let receipts = (resource == "/receipts").then(|| net.receipts());
        let (client, file) = start(&net, Polling::Auto);
        let stream = serve(&client, expect(&mut requests, "/stream", "old").await).await;
        let heartbeats = tokio::spawn(async move {
            loop {
                stream.send(&heartbeat(5));
                sleep(Duration::from_millis(500)).await;
            }
        });
        rotate(&file);
        match resource {
            "/events" => client.track("purchase", &Subject::new("ada"), None),
            "/usage" => assert!(client.is_enabled("dark", &Subject::new("ada"))),
            _ => {}
        }
        let mut requests = receipts.unwrap_or(requests);
        deny(expect(&mut requests, resource, "old").await);
        expect(&mut requests, resource, "new").await;
        heartbeats.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_upload_of_a_dropped_client_picks_up_a_new_token() {
    let (net, mut requests) = Net::new();
    let (client, file) = start(&net, Polling::Auto);
    let _stream = serve(&client, expect(&mut requests, "/stream", "old").await).await;
    client.track("purchase", &Subject::new("ada"), None);
    rotate(&file);
    drop(client);
    let mut next_upload = async || loop {
        let request = requests.recv().await.unwrap();
        if request.path.ends_with("/events") {
            return request;
        }
        // The goodbye goes out beside the upload.
        request.json(204, &[], "");
    };
    let first = next_upload().await;
    assert_eq!(first.headers["authorization"], "Bearer old");
    deny(first);
    assert_eq!(next_upload().await.headers["authorization"], "Bearer new");
}

#[cfg(feature = "openfeature")]
#[tokio::test(start_paused = true)]
async fn a_provider_reports_a_revoked_token_as_an_error() {
    use open_feature::provider::{FeatureProvider, ProviderStatus};

    let (net, mut requests) = Net::new();
    let (client, _file) = start(&net, Polling::Auto);
    let mut provider = pennon_client::openfeature::Provider::new(client.clone());
    let began = Instant::now();
    deny(expect(&mut requests, "/stream", "old").await);
    provider.initialize(&Default::default()).await;
    assert!(began.elapsed() < pennon_client::CONNECT_DEADLINE_DEFAULT);
    assert_eq!(provider.status(), ProviderStatus::Error);

    let stream = serve(&client, expect(&mut requests, "/stream", "old").await).await;
    assert_eq!(provider.status(), ProviderStatus::Ready);
    stream.cut();
    deny(expect(&mut requests, "/stream", "old").await);
    sleep(Duration::from_millis(100)).await;
    assert!(client.status().is_fresh());
    assert_eq!(provider.status(), ProviderStatus::Error);
}
